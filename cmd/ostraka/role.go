package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) roleCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "role",
		Short:   "Manage roles, which grant access to keys and other rights",
		Example: "  ostraka role add shop --read shop/ --write shop/\n  ostraka role list",
		Args:    noSuchCommand,
		RunE:    help,
	}
	cmd.AddCommand(a.roleAddCommand(), a.roleGrantCommand(), a.roleRevokeCommand(), a.roleRemoveCommand(),
		a.roleListCommand())
	return cmd
}

func (a *app) roleAddCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a role",
		Long: `Creates a role. A prefix covers every key that begins with exactly those bytes, so '' covers all keys,
and * is no wildcard. Writing does not include reading.

Repeating the command succeeds. If the role exists with other grants, it is refused.`,
		Example: `  ostraka role add shop --read shop/ --write shop/ --read config/
  ostraka role add reader --read ''
  ostraka role add operators --admin --backup`,
	}
	return a.grantsCommand(cmd, true, "role %s added", "role %s exists already", (*client.Admin).AddRole)
}

func (a *app) roleGrantCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "grant NAME",
		Short:   "Add prefixes or rights to a role",
		Example: "  ostraka role grant shop --read prices/\n  ostraka role grant shop --monitor",
	}
	return a.grantsCommand(cmd, false, "granted to role %s", "role %s has that already", (*client.Admin).GrantToRole)
}

func (a *app) roleRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Take prefixes or rights from a role",
		Long: `Takes prefixes or rights from a role, on open connections and watches too. Give a prefix as
"ostraka role list" shows it: a part of one cannot be revoked.`,
		Example: "  ostraka role revoke shop --write shop/",
	}
	return a.grantsCommand(cmd, false, "revoked from role %s", "role %s does not have that; see `ostraka role list`",
		(*client.Admin).RevokeFromRole)
}

// grantsCommand completes a command that takes a role's name and grants.
func (a *app) grantsCommand(cmd *cobra.Command, mayBeEmpty bool, done, already string,
	change func(*client.Admin, context.Context, client.Role) (client.AuthChange, error)) *cobra.Command {
	var role client.Role
	flags := cmd.Flags()
	flags.StringArrayVar(&role.Read, "read", nil, "reading the keys with this `prefix`; may be repeated")
	flags.StringArrayVar(&role.Write, "write", nil, "writing the keys with this `prefix`; may be repeated")
	flags.BoolVar(&role.Monitor, "monitor", false, "reading status and metrics")
	flags.BoolVar(&role.Admin, "admin", false, "changing the cluster, its users and its roles")
	flags.BoolVar(&role.Backup, "backup", false, "reading everything, password hashes too, for a backup")
	cmd.Args = cobra.ExactArgs(1)
	return a.authChangeCommand(cmd, func(args []string) (authChange, error) {
		role.Name = args[0]
		prefixes := slices.Concat(role.Read, role.Write)
		if !mayBeEmpty && len(prefixes) == 0 && !role.Monitor && !role.Admin && !role.Backup {
			return authChange{}, usagef("give at least one of --read, --write, --monitor, --admin and --backup")
		}
		if at := slices.IndexFunc(prefixes, func(p string) bool { return strings.ContainsAny(p, "*,") }); at >= 0 {
			a.say("ostraka: %q is taken literally, as one prefix without wildcards", prefixes[at])
		}
		return authChange{fmt.Sprintf(done, role.Name), fmt.Sprintf(already, role.Name),
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return change(admin, ctx, role)
			}}, nil
	})
}

func (a *app) roleRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"delete", "rm"},
		Short:   "Delete a role that no user has",
		Example: "  ostraka role remove shop",
		Args:    cobra.ExactArgs(1),
	}
	return a.authChangeCommand(cmd, func(args []string) (authChange, error) {
		return authChange{"role " + args[0] + " removed", "there is no role " + args[0],
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return admin.RemoveRole(ctx, args[0])
			}}, nil
	})
}

func (a *app) roleListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List roles and their grants",
		Example: "  ostraka role list\n  ostraka role list --json",
		Args:    cobra.NoArgs,
	}
	return a.authQueryCommand(cmd, func(ctx context.Context, admin *client.Admin, asJSON bool) error {
		list, err := admin.ListAuth(ctx)
		if err != nil {
			return err
		}
		lines, rows := []roleLine{}, [][]string{{"ROLE", "READ", "WRITE", "RIGHTS"}}
		for _, r := range list.Roles {
			lines = append(lines, newRoleLine(r))
			rows = append(rows, []string{r.Name, prefixList(r.Read), prefixList(r.Write), rightList(r)})
		}
		if asJSON {
			return a.printJSON(map[string][]roleLine{"roles": lines})
		}
		return a.printTable(rows)
	})
}

// roleLine is a role in JSON. Prefixes that are not UTF-8 are in the base64 lists.
type roleLine struct {
	Name        string   `json:"name,omitempty"`
	Read        []string `json:"read"`
	ReadBase64  [][]byte `json:"read_base64,omitempty"`
	Write       []string `json:"write"`
	WriteBase64 [][]byte `json:"write_base64,omitempty"`
	Monitor     bool     `json:"monitor"`
	Admin       bool     `json:"admin"`
	Backup      bool     `json:"backup"`
}

func newRoleLine(r client.Role) roleLine {
	line := roleLine{Name: r.Name, Monitor: r.Monitor, Admin: r.Admin, Backup: r.Backup}
	line.Read, line.ReadBase64 = splitText(r.Read)
	line.Write, line.WriteBase64 = splitText(r.Write)
	return line
}

func splitText(prefixes []string) (text []string, binary [][]byte) {
	text = []string{}
	for _, prefix := range prefixes {
		if utf8.ValidString(prefix) {
			text = append(text, prefix)
		} else {
			binary = append(binary, []byte(prefix))
		}
	}
	return text, binary
}

// prefixList quotes every prefix, since one may be empty or have spaces and commas.
func prefixList(prefixes []string) string {
	var quoted []string
	for _, prefix := range prefixes {
		if prefix == "" {
			quoted = append(quoted, `"" (all keys)`)
		} else {
			quoted = append(quoted, strconv.Quote(prefix))
		}
	}
	return listOrDash(quoted)
}

func rightList(r client.Role) string {
	var rights []string
	if r.Monitor {
		rights = append(rights, "monitor")
	}
	if r.Admin {
		rights = append(rights, "admin")
	}
	if r.Backup {
		rights = append(rights, "backup")
	}
	return listOrDash(rights)
}
