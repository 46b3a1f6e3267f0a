package main

import (
	"slices"
	"testing"

	"github.com/ostraka-db/ostraka/client"
)

func TestSurplusNodes(t *testing.T) {
	var nodes []client.NodeStatus
	for _, id := range []string{"db-0", "db-10", "db-2", "db-3", "db-04", "db-", "db-east-5", "7", "vm9"} {
		nodes = append(nodes, client.NodeStatus{ID: id})
	}
	got, err := surplusNodes(nodes, "db-", 3)
	if want := []client.RemoveNode{{ID: "db-10"}, {ID: "db-3"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if got, err := surplusNodes(nodes, "db", 3); err == nil {
		t.Errorf("a wrong prefix gave %v and no error", got)
	}
}
