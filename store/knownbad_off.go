//go:build !knownbad

package store

// skipHandOver is a known-bad switch, as in package raftfsm/knownbad, which the store may not import: Import leaves
// open views alone.
const skipHandOver = false
