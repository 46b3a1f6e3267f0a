package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) userCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "user",
		Short:   "Manage users and their passwords",
		Example: "  ostraka user add alice --role shop --password-stdin < password.txt\n  ostraka user list",
		Args:    noSuchCommand,
		RunE:    help,
	}
	cmd.AddCommand(a.userAddCommand(), a.userGrantCommand(), a.userRevokeCommand(), a.userPasswdCommand(),
		a.userRemoveCommand(), a.userListCommand())
	return cmd
}

const (
	flagPasswordStdin  = "password-stdin"
	passwordStdinUsage = "read the password from stdin, without its line end; on a terminal, ask for it without echo"
)

func (a *app) userAddCommand() *cobra.Command {
	var roles []string
	var fromStdin bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a user",
		Long: `Creates a user, who logs in with a client certificate of that name ("ostraka cert create-client NAME")
or, with --password-stdin, also with a password.

Repeating the command succeeds. If the user exists with other roles or another password, it is refused.`,
		Example: `  ostraka user add alice --role shop --password-stdin < password.txt
  ostraka user add billing --role shop --role reader    # certificate only`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().StringSliceVar(&roles, "role", nil, "`name` of a role to give the user; may be repeated")
	cmd.Flags().BoolVar(&fromStdin, flagPasswordStdin, false, passwordStdinUsage)
	return a.authChangeCommand(cmd, func(args []string) (_ authChange, err error) {
		name, password := args[0], ""
		done := "user " + name + " added, without a password: it logs in with a certificate"
		if fromStdin {
			done = "user " + name + " added"
			password, err = a.readNewPassword(name)
		}
		return authChange{done, "user " + name + " exists already",
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return admin.AddUser(ctx, name, password, roles...)
			}}, err
	})
}

func (a *app) userGrantCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "grant NAME --role ROLE",
		Short:   "Give roles to a user",
		Example: "  ostraka user grant alice --role reader",
	}
	return a.userRolesCommand(cmd, "granted to user %s", "user %s has that already", (*client.Admin).GrantToUser)
}

func (a *app) userRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "revoke NAME --role ROLE",
		Short:   "Take roles from a user",
		Long:    "Takes roles from a user, on open connections and watches too.",
		Example: "  ostraka user revoke alice --role reader",
	}
	return a.userRolesCommand(cmd, "revoked from user %s", "user %s does not have that", (*client.Admin).RevokeFromUser)
}

// userRolesCommand completes a command that takes a user's name and roles.
func (a *app) userRolesCommand(cmd *cobra.Command, done, already string,
	change func(*client.Admin, context.Context, string, ...string) (client.AuthChange, error)) *cobra.Command {
	var roles []string
	cmd.Flags().StringSliceVar(&roles, "role", nil, "`name` of a role; may be repeated")
	cmd.Args = cobra.ExactArgs(1)
	return a.authChangeCommand(cmd, func(args []string) (authChange, error) {
		if len(roles) == 0 {
			return authChange{}, usagef("give at least one --role")
		}
		return authChange{fmt.Sprintf(done, args[0]), fmt.Sprintf(already, args[0]),
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return change(admin, ctx, args[0], roles...)
			}}, nil
	})
}

func (a *app) userPasswdCommand() *cobra.Command {
	var fromStdin, remove bool
	cmd := &cobra.Command{
		Use:   "passwd NAME",
		Short: "Set or remove a user's password",
		Long: `Sets a user's password. Connections that logged in with the old one lose their access. A user who logs in
with a password may change it; anything else needs the admin right.`,
		Example: `  ostraka user passwd alice    # asks for it
  ostraka user passwd alice --password-stdin < password.txt
  ostraka user passwd alice --remove`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&fromStdin, flagPasswordStdin, false, passwordStdinUsage)
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the password, so that only a certificate logs the user in")
	return a.authChangeCommand(cmd, func(args []string) (authChange, error) {
		name := args[0]
		switch {
		case remove && fromStdin:
			return authChange{}, usagef("--remove and --%s exclude each other", flagPasswordStdin)
		case remove:
			return authChange{"password of " + name + " removed", name + " has no password",
				func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
					return admin.RemovePassword(ctx, name)
				}}, nil
		case !fromStdin && a.terminalInput() == nil:
			return authChange{}, usagef("stdin is not a terminal: give --%s to read the password from it",
				flagPasswordStdin)
		}
		password, err := a.readNewPassword(name)
		return authChange{"password of " + name + " set", name + " has that password already",
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				me, err := admin.WhoAmI(ctx)
				switch {
				case err != nil:
					return client.AuthChange{}, err
				case me.User.Name == name && me.Method == "password":
					return admin.ChangeOwnPassword(ctx, password)
				}
				return admin.SetPassword(ctx, name, password)
			}}, err
	})
}

func (a *app) userRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"delete", "rm"},
		Short:   "Delete a user",
		Long: `Deletes a user, and ends its access on open connections and watches too. Its certificates work again if a
user of that name is added before they expire.`,
		Example: "  ostraka user remove alice",
		Args:    cobra.ExactArgs(1),
	}
	return a.authChangeCommand(cmd, func(args []string) (authChange, error) {
		return authChange{"user " + args[0] + " removed", "there is no user " + args[0],
			func(ctx context.Context, admin *client.Admin) (client.AuthChange, error) {
				return admin.RemoveUser(ctx, args[0])
			}}, nil
	})
}

func (a *app) userListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List users and their roles",
		Example: "  ostraka user list\n  ostraka user list --json",
		Args:    cobra.NoArgs,
	}
	return a.authQueryCommand(cmd, func(ctx context.Context, admin *client.Admin, asJSON bool) error {
		list, err := admin.ListAuth(ctx)
		switch {
		case err != nil:
			return err
		case asJSON:
			return a.printJSON(map[string][]client.User{"users": list.Users})
		}
		rows := [][]string{{"USER", "PASSWORD", "ROLES"}}
		for _, u := range list.Users {
			row := []string{u.Name, "no", listOrDash(u.Roles)}
			if u.HasPassword {
				row[1] = "yes"
			}
			if u.Name == defaultUser {
				row[2] = "(every right)"
			}
			rows = append(rows, row)
		}
		return a.printTable(rows)
	})
}
