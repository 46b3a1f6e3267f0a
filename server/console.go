package server

import (
	"net/http"

	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/console"
)

// withConsole adds the console to the other pages of the HTTP port. The gRPC services must exist.
func (n *Node) withConsole(pages http.Handler) http.Handler {
	c := console.New(console.Config{
		Node: n.NodeID(), Admin: n.admin, KV: n.kv, Commands: n.kv.Commands(), Guard: n.access.guard,
		Status:   explainer{n}.status,
		Identify: func(r *http.Request) (*auth.Identity, error) { return n.access.admitHTTP(r, auth.User) },
		Hosts: func() []string {
			advertised, _ := n.Address(n.NodeID())
			return append([]string{n.cfg.HTTPListen, n.cfg.Listen, advertised}, n.cfg.ConsoleHosts...)
		},
	})
	mux := http.NewServeMux()
	mux.Handle("/{$}", c)
	mux.Handle("/console/", c)
	mux.Handle("/", pages)
	return mux
}
