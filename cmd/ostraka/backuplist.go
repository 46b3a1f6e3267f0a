package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/backup"
)

func (a *app) backupListCommand() *cobra.Command {
	var f targetFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list TARGET",
		Short: "List the backups in a target",
		Long: `Lists backups, oldest first, without a cluster. One is complete, unfinished or damaged; of its files only
the sizes are checked.

A backup has every write that was acknowledged before TIME. One of "backup follow" can also be restored to any moment
between FROM and TIME. KEYS counts its base.`,
		Example: `  ostraka backup list /var/backups/ostraka
  ostraka backup list s3://backups/prod --json`,
		Args: cobra.ExactArgs(1),
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object for each backup")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		backups, err := a.listBackups(cmd.Context(), &f, args[0])
		if err != nil {
			return err
		}
		if len(backups) == 0 {
			a.say("%s has no backups", printable([]byte(args[0])))
			return nil
		}
		for _, b := range backups {
			if err := b.CheckSizes(cmd.Context()); err != nil {
				return err
			}
		}
		if asJSON {
			return a.printBackupsJSON(backups)
		}
		return a.printBackups(backups)
	}
	return cmd
}

func (a *app) listBackups(ctx context.Context, f *targetFlags, location string) ([]*backup.Backup, error) {
	t, err := a.openTarget(f, location)
	if err != nil {
		return nil, err
	}
	return backup.List(ctx, t)
}

func (a *app) printBackups(backups []*backup.Backup) error {
	t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "ID\tSTATE\tFROM\tTIME\tKEYS\tCHANGES\tSIZE\tCLUSTER")
	for _, b := range backups {
		if b.Time.IsZero() {
			fmt.Fprintf(t, "%s\t%s\t-\t-\t-\t-\t-\t-\n", b.ID, b.State)
			continue
		}
		from := "-"
		if b.From.Before(b.Time) {
			from = backupTime(b.From)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%d\t%d\t%s\t%s\n", b.ID, b.State, from, backupTime(b.Time), b.Keys, b.Changes,
			readableBytes(uint64(b.StoredBytes)), printable([]byte(b.ClusterID)))
	}
	err := t.Flush()
	for _, b := range backups {
		for _, problem := range problemsOf(b) {
			a.say("%s", problem)
		}
	}
	return err
}

func (a *app) printBackupsJSON(backups []*backup.Backup) error {
	for _, b := range backups {
		err := a.printJSON(struct {
			backup.Summary
			State    backup.State `json:"state"`
			Problems []string     `json:"problems,omitempty"`
		}{b.Summary, b.State, problemsOf(b)})
		if err != nil {
			return err
		}
	}
	return nil
}

// problemsOf has a line for each damaged file.
func problemsOf(b *backup.Backup) []string {
	if b.Err == nil {
		return nil
	}
	return strings.Split(b.Err.Error(), "\n")
}

func (a *app) backupVerifyCommand() *cobra.Command {
	var f targetFlags
	var id string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "verify TARGET",
		Short: "Check every byte of the backups in a target",
		Long: `Reads every file, checks its SHA-256 and decodes it, without a cluster. It names each file that is
missing, truncated or changed.

The exit code is 1 if a backup is damaged, or if none is complete. An unfinished backup beside a complete one is
reported and is no error, since it may still be being written.`,
		Example: `  ostraka backup verify /var/backups/ostraka
  ostraka backup verify s3://backups/prod --id 20270104T031500Z-9f86d081`,
		Args: cobra.ExactArgs(1),
	}
	f.add(cmd)
	cmd.Flags().StringVar(&id, "id", "", "check only the backup with this `ID`")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object for each backup")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		backups, err := a.listBackups(cmd.Context(), &f, args[0])
		if err != nil {
			return err
		}
		backups = slices.DeleteFunc(backups, func(b *backup.Backup) bool { return id != "" && b.ID != id })
		if id != "" && len(backups) == 0 {
			return fmt.Errorf("%s has %w with ID %q", args[0], backup.ErrNoBackup, id)
		}
		if err := a.verifyBackups(cmd.Context(), backups); err != nil {
			return err
		}
		if asJSON {
			err = a.printBackupsJSON(backups)
		} else {
			err = a.printVerifiedBackups(backups)
		}
		return errors.Join(err, verdictOn(args[0], backups))
	}
	return cmd
}

func (a *app) verifyBackups(ctx context.Context, backups []*backup.Backup) error {
	var total, done int64
	for _, b := range backups {
		total += b.StoredBytes
	}
	shown := a.newBackupProgress("verifying", total)
	defer shown.end()
	for _, b := range backups {
		err := b.Verify(ctx, func(bytes int64) {
			done += bytes
			shown.at(0, done)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *app) printVerifiedBackups(backups []*backup.Backup) (err error) {
	for _, b := range backups {
		text := fmt.Sprintf("%s: %s", b.ID, b.State)
		if b.State == backup.Complete {
			text = fmt.Sprintf("%s: ok, %s and %s, as of %s", b.ID, counted(int(b.Keys), "key"),
				counted(int(b.Changes), "change"), backupTime(b.Time))
		}
		for _, problem := range problemsOf(b) {
			text += "\n  " + strings.TrimPrefix(problem, backup.ErrDamaged.Error()+": ")
		}
		err = errors.Join(err, a.print(text))
	}
	return err
}

// verdictOn names the first damaged file.
func verdictOn(location string, backups []*backup.Backup) error {
	complete := false
	for _, b := range backups {
		if problems := problemsOf(b); len(problems) > 1 {
			return fmt.Errorf("%w: %s, and %d more", backup.ErrDamaged,
				strings.TrimPrefix(problems[0], backup.ErrDamaged.Error()+": "), len(problems)-1)
		} else if b.Err != nil {
			return b.Err
		}
		complete = complete || b.State == backup.Complete
	}
	switch {
	case complete:
		return nil
	case len(backups) > 0:
		return fmt.Errorf("%s has %w that is complete, only an unfinished one", location, backup.ErrNoBackup)
	}
	return fmt.Errorf("%s has %w", location, backup.ErrNoBackup)
}
