package main

import (
	"os"
	"path/filepath"
	"testing"
)

// Whatever a server's configuration file holds: it is taken, or refused as a mistake of whoever wrote it.
func FuzzServerConfiguration(f *testing.F) {
	f.Add("id = 'n1'\ndata-dir = '/var/lib/ostraka'\npeers = ['a:1', 'b:2']\nmax-memory = '4GiB'\npprof = true\nvalue_bytes_max = 1_000\nelection-timeout = '500ms'\n")
	f.Add("max-memory = 1e300\nverify-share = -1\ndrain-timeout = 0x7fffffffffffffff")
	f.Add("peers = ['\"', 'a,b', '']")
	f.Add("[server]\nid.x = 2026-01-01")
	path := filepath.Join(f.TempDir(), "server.toml")
	f.Fuzz(func(t *testing.T, file string) {
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := (&app{}).serverCommand()
		flags := cmd.Flags()
		checkNumbers(flags)
		if err := flags.Set(flagConfig, path); err != nil {
			t.Fatal(err)
		}
		if _, err := applySettings(flags, fileKeys(cmd), noEnv); err != nil && !isUsage(err) {
			t.Errorf("no mistake of the user: %v", err)
		}
	})
}
