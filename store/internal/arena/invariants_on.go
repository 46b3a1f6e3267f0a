//go:build race || invariants

package arena

// Invariants are checked in this build, whatever it costs.
const Invariants = true
