package main

import (
	"cmp"

	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/server"
)

const (
	flagCertsDir = "certs-dir"
	flagCACert   = "ca-cert"
	flagUser     = "user"
	defaultUser  = "root"
)

// security is how a client command secures its connections, and who it acts as. The zero value is plaintext.
type security struct {
	certsDir, caCert, cert, key string
	// user is empty unless it was given.
	user string
	// password is set by applyPassword, and only for a user without a certificate.
	password string
}

// values returns the fields by the names of their flags.
func (s *security) values() map[string]*string {
	return map[string]*string{flagCertsDir: &s.certsDir, flagCACert: &s.caCert, "client-cert": &s.cert,
		"client-key": &s.key, flagUser: &s.user}
}

// addFlags adds the flags, and returns their names.
func (s *security) addFlags(flags *pflag.FlagSet) (names []string) {
	usage := map[string]string{
		flagCertsDir:  "connect over TLS, with ca.crt and the pair of --user from this `directory`",
		flagCACert:    "connect over TLS, and trust the CAs in this `file`",
		"client-cert": "`file` with the user's certificate",
		"client-key":  "`file` with the key of --client-cert",
		flagUser:      "`name` of the user to act as (default root); without a certificate, set OSTRAKA_PASSWORD",
	}
	for name, value := range s.values() {
		flags.StringVar(value, name, "", usage[name])
		names = append(names, name)
	}
	flags.Lookup(flagUser).Value = userFlag{flags.Lookup(flagUser).Value, s}
	return names
}

// files returns the certificates to connect with; none: plaintext. A single file takes the place of the directory's.
func (s *security) files() certs.Files {
	var dir certs.Files
	if s.certsDir != "" {
		dir = certs.Dir(s.certsDir).Client(cmp.Or(s.user, defaultUser))
	}
	if s.password != "" {
		dir.Cert, dir.Key = "", ""
	}
	return certs.Files{CA: cmp.Or(s.caCert, dir.CA), Cert: cmp.Or(s.cert, dir.Cert), Key: cmp.Or(s.key, dir.Key)}
}

// checkUser refuses a --user that the certificate does not name: the command would act as somebody else.
func (s *security) checkUser() error {
	files := s.files()
	pair, err := certs.ReadPair(files.Cert, files.Key)
	if err != nil || s.user == "" { // connecting reports the error
		return nil
	}
	if subject, err := certs.SubjectOf(pair.Leaf()); err == nil && subject.User != s.user {
		return usagef("--user is %.80q, but %s is the certificate of %s", s.user, files.Cert, subject)
	}
	return nil
}

func (s *security) options() (options []client.Option) {
	if files := s.files(); files != (certs.Files{}) {
		options = append(options, client.WithTLSFiles(files.CA, files.Cert, files.Key))
	}
	if s.password != "" {
		options = append(options, client.WithPassword(cmp.Or(s.user, defaultUser), s.password))
	}
	return options
}

func serverTLSFlags(flags *pflag.FlagSet, cfg *server.TLSConfig) {
	flags.StringVar(&cfg.CertsDir, flagCertsDir, "",
		"turn on TLS, with ca.crt, node.ID.crt and node.ID.key from this `directory`")
	flags.StringVar(&cfg.CACert, flagCACert, "", "`file` with the CAs that sign nodes and users")
	flags.StringVar(&cfg.NodeCert, "node-cert", "", "`file` with the node's certificate and any intermediate CAs")
	flags.StringVar(&cfg.NodeKey, "node-key", "", "`file` with the key of --node-cert")
	flags.StringVar(&cfg.Mode, "tls-mode", "", "`step` of a move to TLS: off; allow, to accept it too; prefer, "+
		"to dial it too; or require (default require with certificates)")
}
