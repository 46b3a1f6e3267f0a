package local

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/certs"
)

// The users of a cluster with Options.Secure.
const (
	// Root is the administrator.
	Root = "root"
	// LoadUser may read and write every key through a role, so that its requests are checked like anybody's.
	LoadUser = "load"
)

// security is what a cluster with Options.Secure shares with its processes. A nil one is plaintext.
type security struct {
	dir certs.Dir
	// hosts are those of all nodes: a client that is pinned to one node reaches it under every address.
	hosts []string
	// http is a client of the HTTP ports, as Root.
	http *http.Client
}

func newSecurity(dir string, addresses []string) (*security, error) {
	s := &security{dir: certs.Dir(filepath.Join(dir, "certs"))}
	for _, address := range addresses {
		host, _, _ := net.SplitHostPort(address)
		s.hosts = append(s.hosts, host)
	}
	s.hosts = slices.Compact(s.hosts)
	if err := s.dir.Ensure(nil, nil, []string{Root, LoadUser}); err != nil {
		return nil, err
	}
	root, err := certs.OpenClient(s.dir.Client(Root))
	if err != nil {
		return nil, err
	}
	s.http = &http.Client{Transport: &http.Transport{TLSClientConfig: root.Bundle().ClientConfig()}}
	return s, nil
}

// serverArgs issues a node's pair if it has none, and returns the flags that use it.
func (s *security) serverArgs(id string) ([]string, error) {
	if s == nil {
		return nil, nil
	}
	return []string{"--certs-dir", string(s.dir)}, s.dir.Ensure(s.hosts, []string{id}, nil)
}

// ClientOptions returns what a client needs to connect as Root or LoadUser; nothing without Options.Secure.
func (c *Cluster) ClientOptions(user string) []client.Option {
	if c.security == nil {
		return nil
	}
	return []client.Option{client.WithCertsDir(string(c.security.dir), user)}
}

// ClientTLS is ClientOptions for other protocols: it presents the user's certificate. It is nil without Options.Secure.
func (c *Cluster) ClientTLS(user string) (*tls.Config, error) {
	if c.security == nil {
		return nil, nil
	}
	pair, err := certs.OpenClient(c.security.dir.Client(user))
	if err != nil {
		return nil, err
	}
	return pair.Bundle().ClientConfig(), nil
}

// ClientArgs is ClientOptions for the command line.
func (c *Cluster) ClientArgs(user string) []string {
	if c.security == nil {
		return nil
	}
	return []string{"--certs-dir", string(c.security.dir), "--user", user}
}

// enableUsers adds LoadUser and turns users on.
func enableUsers(ctx context.Context, admin *client.Admin) error {
	all := []string{""}
	if _, err := admin.AddRole(ctx, client.Role{Name: LoadUser, Read: all, Write: all}); err != nil {
		return err
	}
	if _, err := admin.AddUser(ctx, LoadUser, "", LoadUser); err != nil {
		return err
	}
	_, err := admin.EnableAuth(ctx)
	return err
}
