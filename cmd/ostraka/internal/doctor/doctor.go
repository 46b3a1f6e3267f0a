// Package doctor finds what is wrong with a cluster. Its checks are pure functions of the cluster's status: cluster.go
// has those of groups and of the whole, node.go those of one node.
package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// Severity says how urgent a finding is.
type Severity string

const (
	Critical Severity = "critical" // requests fail, or data is at risk now
	Warning  Severity = "warning"  // the cluster serves, but needs attention
	Note     Severity = "note"     // may be intended; does not count as a problem
)

// Finding is one thing that is wrong.
type Finding struct {
	Severity Severity `json:"severity"`
	// Check is a stable name for scripts.
	Check   string `json:"check"`
	Node    string `json:"node,omitempty"`
	Problem string `json:"problem"`
	Action  string `json:"action"`
}

// Reports is what the checks go by. An election, or a replica that trails under load, shows in any one status of a
// healthy cluster. So they count only if they last from Earlier to Latest.
type Reports struct {
	Earlier, Latest *client.Status
	Now             time.Time
}

// Examine returns all findings, the most urgent first.
func Examine(r Reports) []Finding {
	findings := []Finding{}
	for _, check := range clusterChecks {
		findings = append(findings, check(r)...)
	}
	for _, n := range r.Latest.Nodes {
		for _, check := range nodeChecks {
			if f := check(r, n); f.Check != "" {
				f.Node = n.ID
				findings = append(findings, f)
			}
		}
	}
	order := []Severity{Critical, Warning, Note}
	slices.SortStableFunc(findings, func(a, b Finding) int {
		return cmp.Compare(slices.Index(order, a.Severity), slices.Index(order, b.Severity))
	})
	return findings
}

// Problems counts the findings that are more than notes.
func Problems(findings []Finding) (n int) {
	for _, f := range findings {
		if f.Severity != Note {
			n++
		}
	}
	return n
}

// Settled reports whether a status shows nothing that a second one is needed to judge.
func Settled(s *client.Status) bool { return Problems(Examine(Reports{s, s, time.Time{}})) == 0 }

// list joins names, and counts those that would make a line too long.
func list(names []string) string {
	const namesMax = 8
	if len(names) > namesMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesMax], ", "), len(names)-namesMax)
	}
	return strings.Join(names, ", ")
}

// shardsWhere names the shards that match, as in "shards 1, 2"; empty if none does.
func shardsWhere(s *client.Status, matches func(client.ShardStatus) bool) string {
	var ids []string
	for _, sh := range s.Shards {
		if matches(sh) {
			ids = append(ids, fmt.Sprint(sh.ID))
		}
	}
	switch len(ids) {
	case 0:
		return ""
	case 1:
		return "shard " + ids[0]
	}
	return "shards " + list(ids)
}

// earlier returns a shard's earlier status; zero if it is new.
func (r Reports) earlier(sh client.ShardStatus) client.ShardStatus {
	if i := slices.IndexFunc(r.Earlier.Shards, func(e client.ShardStatus) bool { return e.ID == sh.ID }); i >= 0 {
		return r.Earlier.Shards[i]
	}
	return client.ShardStatus{}
}

func mebibytes(bytes uint64) string { return fmt.Sprintf("%d MiB", bytes>>20) }
