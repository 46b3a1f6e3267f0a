package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) authCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "auth",
		Short:   "Turn authentication on or off, and show who you are",
		Example: "  ostraka auth enable --certs-dir certs\n  ostraka auth status --certs-dir certs",
		Args:    noSuchCommand,
		RunE:    help,
	}
	cmd.AddCommand(a.authEnableCommand(), a.authDisableCommand(), a.authStatusCommand())
	return cmd
}

func (a *app) authEnableCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "enable",
		Short: "Require a login, and enforce roles",
		Long: `From now on every caller must log in, and may do only what its roles grant. That holds for connections
that are open already, so add the users and roles of your applications first.

It is refused if no administrator could log in afterwards: run it with root's certificate, or first give root a
password. It is also refused unless every node requires TLS or listens only on loopback.`,
		Example: "  ostraka auth enable --certs-dir certs",
		Args:    cobra.NoArgs,
	}
	return a.authChangeCommand(cmd, func([]string) (authChange, error) {
		return authChange{"authentication is on", "authentication is on already",
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return admin.EnableAuth(ctx)
			}}, nil
	})
}

func (a *app) authDisableCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "disable",
		Short:   "Let anybody who can connect do anything",
		Long:    "Turns authentication off. Users and roles are kept for the next \"ostraka auth enable\".",
		Example: "  ostraka auth disable --certs-dir certs",
		Args:    cobra.NoArgs,
	}
	return a.authChangeCommand(cmd, func([]string) (authChange, error) {
		return authChange{"authentication is off", "authentication is off already",
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return admin.DisableAuth(ctx)
			}}, nil
	})
}

func (a *app) authStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether authentication is on, who you are, and what you may do",
		Long:  "Any user may run it, so it also tests a certificate or a password.",
		Example: `  ostraka auth status --certs-dir certs
  ostraka auth status --ca-cert certs/ca.crt --user alice --json    # with OSTRAKA_PASSWORD set`,
		Args: cobra.NoArgs,
	}
	return a.authQueryCommand(cmd, func(ctx context.Context, admin *client.Admin, asJSON bool) error {
		me, err := admin.WhoAmI(ctx)
		switch {
		case err != nil:
			return err
		case asJSON:
			return a.printJSON(struct {
				Enabled bool     `json:"enabled"`
				User    string   `json:"user"`
				Method  string   `json:"method"`
				Roles   []string `json:"roles"`
				Grants  roleLine `json:"grants"`
			}{me.AuthEnabled, me.User.Name, me.Method, me.User.Roles, newRoleLine(me.Grants)})
		}
		rows := [][]string{{"authentication", "off: anybody who can connect may do anything"}}
		if me.AuthEnabled {
			rows[0][1] = "on"
		}
		if me.User.Name == "" {
			return a.printTable(append(rows, []string{"user", "anonymous"}))
		}
		return a.printTable(append(rows,
			[]string{"user", fmt.Sprintf("%s, by %s", printable([]byte(me.User.Name)), me.Method)},
			[]string{"roles", listOrDash(me.User.Roles)},
			[]string{"read", prefixList(me.Grants.Read)},
			[]string{"write", prefixList(me.Grants.Write)},
			[]string{"rights", rightList(me.Grants)}))
	})
}

// authChange is a change of users or roles, with what to print if it changed something and if it did not.
type authChange struct {
	done, already string
	make          func(context.Context, *client.Admin) (client.AuthChange, error)
}

// authChangeCommand completes a command that makes one change. The timeout begins after understand, which may prompt.
func (a *app) authChangeCommand(cmd *cobra.Command, understand func(args []string) (authChange, error)) *cobra.Command {
	c := connection{timeout: authChangeTimeout}
	var asJSON bool
	c.flags(cmd, "the change")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		change, err := understand(args)
		if err != nil {
			return err
		}
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		result, err := change.make(ctx, admin)
		switch {
		case errors.Is(err, client.ErrRefused):
			return hintedError{err, "nothing was changed"}
		case errors.Is(err, client.ErrOutcomeUnknown):
			return hintedError{err, "the change may have been made; the command is safe to repeat"}
		case err != nil:
			return err
		}
		if pending := result.PendingNodes; len(pending) > 0 {
			a.say("ostraka: not confirmed by %s; a node applies the change once it hears from the cluster",
				strings.Join(pending, ", "))
		}
		switch {
		case asJSON:
			return a.printJSON(result)
		case result.Changed:
			return a.print(change.done)
		}
		return a.print(change.already)
	}
	return cmd
}

// authChangeTimeout leaves room for an election, and for the wait on a node that is down.
const authChangeTimeout = 15 * time.Second

// authQueryCommand completes a command that prints something about users or roles.
func (a *app) authQueryCommand(cmd *cobra.Command,
	show func(ctx context.Context, admin *client.Admin, asJSON bool) error) *cobra.Command {
	var c connection
	var asJSON bool
	c.flags(cmd, "the response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		return show(ctx, admin, asJSON)
	}
	return cmd
}

func (a *app) printTable(rows [][]string) error {
	t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	return t.Flush()
}

func listOrDash(items []string) string { return cmp.Or(strings.Join(items, ", "), "-") }
