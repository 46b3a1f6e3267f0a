package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/doctor"
)

// doctorPause outlasts an election, and the time that a follower of a quiet shard takes to learn of a commit.
const doctorPause = 2 * time.Second

// diagnosis is what doctor prints with --json.
type diagnosis struct {
	Healthy  bool             `json:"healthy"`
	Findings []doctor.Finding `json:"findings"`
}

func (a *app) doctorCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find what is wrong with a cluster, and say what to do",
		Long: `Checks quorum and leaders, lagging and damaged replicas, disks, clocks, limits of memory and open files,
certificates, plaintext beyond loopback, builds, zones and unfinished restores. It changes nothing, and works without
quorum: one node that answers is enough. What it reports is that node's view.

Exits with 1 if a finding is critical or a warning, and with 5 if no node answers. Notes do not count.`,
		Example: `  ostraka doctor
  ostraka doctor --endpoints 10.0.0.1,10.0.0.2,10.0.0.3 --json | jq -r '.findings[].problem'`,
		Args: cobra.NoArgs,
	}
	c.flags(cmd, "each response")
	addJSON(cmd, &asJSON)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var findings []doctor.Finding
		code := exitError
		switch reports, err := a.gatherReports(cmd.Context(), c); {
		case err == nil:
			findings = doctor.Examine(reports)
		case cmd.Context().Err() == nil &&
			(errors.Is(err, client.ErrNoEndpoint) || errors.Is(err, client.ErrUnavailable)):
			code = exitUnavailable
			action := "start the nodes, or name other nodes of the cluster with --endpoints"
			if errors.Is(err, client.ErrTLS) {
				code, action = exitError, "check --certs-dir or --ca-cert, and the dates in `ostraka cert list`"
			}
			findings = []doctor.Finding{{Severity: doctor.Critical, Check: "endpoints", Action: action,
				Problem: strings.TrimPrefix(oneLine(err), "status: ")}}
		default:
			return err
		}
		result := diagnosis{Healthy: doctor.Problems(findings) == 0, Findings: findings}
		var err error
		if asJSON {
			err = a.printJSON(result)
		} else {
			err = a.print(describeFindings(findings))
		}
		if err == nil && !result.Healthy {
			return toldError(code)
		}
		return err
	}
	return cmd
}

// gatherReports asks for the status, and for a second one if the first shows what may pass by itself.
func (a *app) gatherReports(ctx context.Context, c connection) (r doctor.Reports, err error) {
	status := func() (*client.Status, error) {
		ctx, admin, end, err := a.admin(ctx, c)
		if err != nil {
			return nil, err
		}
		defer end()
		return admin.Status(ctx)
	}
	if r.Earlier, err = status(); err != nil {
		return r, err
	}
	if r.Latest = r.Earlier; !doctor.Settled(r.Earlier) {
		select {
		case <-time.After(doctorPause):
		case <-ctx.Done():
			return r, ctx.Err()
		}
		r.Latest, err = status()
	}
	r.Now = time.Now()
	return r, err
}

func describeFindings(findings []doctor.Finding) string {
	var text strings.Builder
	for _, f := range findings {
		fmt.Fprintf(&text, "%s: %s\n  → %s\n", strings.ToUpper(string(f.Severity)), printable([]byte(f.Problem)),
			printable([]byte(f.Action)))
	}
	if problems := doctor.Problems(findings); problems > 0 {
		return text.String() + counted(problems, "problem") + " found"
	}
	return text.String() + "no problems found"
}
