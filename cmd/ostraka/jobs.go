package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

// jobFlags are those of the commands that wait for a job.
type jobFlags struct {
	connection
	noWait, dryRun, json bool
	// timeoutTyped means that --timeout is on the command line. One from the environment or a file is meant for
	// single requests, and must not cut off a job that takes an hour.
	timeoutTyped bool
}

// jobTimeout is the default --timeout of these commands. It outlasts an attempt that a hung meta leader swallows.
const jobTimeout = 15 * time.Second

func addJobFlags(cmd *cobra.Command) *jobFlags {
	f := new(jobFlags)
	f.timeout = jobTimeout
	f.flags(cmd, "the cluster to accept the command; if given on the command line, also for the job")
	cmd.Flags().BoolVar(&f.noWait, "no-wait", false, "return as soon as the cluster has accepted the command")
	addJSON(cmd, &f.json)
	// PreRun comes before the settings are applied.
	cmd.PreRun = func(cmd *cobra.Command, _ []string) { f.timeoutTyped = cmd.Flags().Changed(flagTimeout) }
	return f
}

func (f *jobFlags) addDryRun(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "check the change and print its plan, but change nothing")
}

// waitContext chooses between the command's context and the one that ends at the timeout.
func (f *jobFlags) waitContext(command, timed context.Context) context.Context {
	if f.timeoutTyped {
		return timed
	}
	return command
}

func (a *app) jobsCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "List or cancel the jobs that change the cluster",
		Long: `Lists the unfinished jobs and the last finished ones, oldest first, with their progress. Jobs are
started by add-node, remove-node, reshard, move and "set replicas", and by the balancer.`,
		Example: "  ostraka cluster jobs\n  ostraka cluster jobs --json | jq '.jobs[] | select(.state == \"running\")'",
		Args:    noSuchCommand,
	}
	c.flags(cmd, "the response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, admin, end, err := a.admin(cmd.Context(), c)
		if err != nil {
			return err
		}
		defer end()
		jobs, err := admin.Jobs(ctx)
		switch {
		case err != nil:
			return err
		case asJSON:
			return a.printJSON(struct {
				Jobs []client.Job `json:"jobs"`
			}{jobs})
		case len(jobs) == 0:
			return a.print("no jobs")
		}
		t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
		printJobs(t, jobs)
		return t.Flush()
	}
	cmd.AddCommand(a.cancelJobCommand())
	return cmd
}

func (a *app) cancelJobCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel ID",
		Short: "Cancel a job",
		Long: `Cancels a job, and waits until the steps under way have been finished or undone. Slots and replicas that
have moved stay where they are. A job that has already ended is left as it is.

The balancer may start its own jobs again: "ostraka cluster set balancer off" prevents that.`,
		Example: "  ostraka cluster jobs cancel 7",
		Args:    cobra.ExactArgs(1),
	}
	f := addJobFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil || id == 0 {
			return usagef("%q is not a job's ID: `ostraka cluster jobs` lists them", args[0])
		}
		request, admin, end, err := a.admin(cmd.Context(), f.connection)
		if err != nil {
			return err
		}
		defer end()
		job, err := admin.CancelJob(request, client.JobID(id))
		if err != nil {
			return hintRepeat(err)
		}
		if !f.noWait {
			if job, err = a.waitJob(f.waitContext(cmd.Context(), request), admin, job); !job.Ended() {
				return err
			}
		}
		if f.json {
			return a.printJSON(struct {
				Job client.Job `json:"job"`
			}{job})
		}
		return a.print(jobSummary(job))
	}
	return cmd
}

// jobLogEvery is the time between lines of progress where stderr is not a terminal.
const jobLogEvery = 2 * time.Second

// waitJob waits for a job and shows its progress: in one line on a terminal, else in a line now and then.
func (a *app) waitJob(ctx context.Context, admin *client.Admin, job client.Job) (client.Job, error) {
	line := statusLine{out: a.err}
	said, saidAt := "", time.Now()
	job, err := admin.WaitJob(ctx, job, func(job client.Job) {
		text := fmt.Sprintf("job %d: %s", job.ID, jobProgress(job))
		if a.progress {
			line.show(text)
		} else if since := time.Since(saidAt); since >= jobLogEvery && text != said || since >= 15*jobLogEvery {
			a.say("%s", text)
			said, saidAt = text, time.Now()
		}
	})
	line.show("")
	if errors.Is(err, client.ErrOutcomeUnknown) {
		if job.Waiting != "" {
			err = fmt.Errorf("%w; waiting: %s", err, job.Waiting)
		}
		err = hintedError{err, fmt.Sprintf("repeat the command to wait again; `ostraka cluster jobs` shows the job, "+
			"and `ostraka cluster jobs cancel %d` stops it", job.ID)}
	}
	return job, err
}

// jobProgress is how far a job is, and then its speed or what holds it up.
func jobProgress(j client.Job) string {
	var parts []string
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(j.SlotsTotal > 0, "%d/%d slots", j.SlotsDone, j.SlotsTotal)
	add(j.ReplicasTotal > 0, "%d/%d replicas", j.ReplicasDone, j.ReplicasTotal)
	if j.Ended() {
		add(j.BytesDone > 0, "%s", readableBytes(j.BytesDone))
		add(true, "in %s", max(j.Finished.Sub(j.Started), 0).Round(100*time.Millisecond))
		add(j.Error != "", "error: %s", j.Error)
		return strings.Join(parts, ", ")
	}
	add(j.BytesTotal > 0, "%s of %s", readableBytes(j.BytesDone), readableBytes(j.BytesTotal))
	add(j.BytesPerSecond > 0, "%s/s", readableBytes(j.BytesPerSecond))
	if j.LeftMs != nil {
		add(true, "%s left", max(time.Duration(*j.LeftMs)*time.Millisecond, time.Second).Round(time.Second))
	}
	add(j.Waiting != "", "waiting: %s", oneLine(errors.New(j.Waiting)))
	add(len(parts) == 0, "%s", j.State)
	return strings.Join(parts, ", ")
}

// jobSummary is the line with which a command reports its job.
func jobSummary(j client.Job) string {
	summary := fmt.Sprintf("job %d %s: %s", j.ID, j.State, j.Description)
	if j.Ended() {
		summary += " (" + jobProgress(j) + ")"
	}
	return summary
}

// printJobs writes the rows of a table.
func printJobs(table io.Writer, jobs []client.Job) {
	fmt.Fprintln(table, "JOB\tSTATE\tSTARTED\tCHANGE\tPROGRESS")
	for _, j := range jobs {
		fmt.Fprintf(table, "%d\t%s\t%s\t%s\t%s\n", j.ID, j.State, j.Started.Local().Format(time.DateTime),
			j.Description, jobProgress(j))
	}
}
