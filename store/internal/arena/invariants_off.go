//go:build !(race || invariants)

package arena

// Invariants are not checked in this build.
const Invariants = false
