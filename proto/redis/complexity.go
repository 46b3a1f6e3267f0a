package redis

// Complexity says how a command's cost grows with N, the elements of its keys, the bytes of its strings, or the keys of
// its database. It leaves out the number and the size of the arguments.
type Complexity uint8

const (
	// Logarithmic is the default. It includes what takes O(1) in Redis, because a collection is a tree.
	Logarithmic Complexity = iota
	// Ranged commands also pay for each of the M elements that a range or a count selects.
	Ranged
	// Linear commands may go through all elements.
	Linear
	// Linearithmic commands may sort all elements, or look each up in another key.
	Linearithmic
	// Quadratic commands compare each element with each of another key.
	Quadratic
)

func (x Complexity) addTo(c *Command) { c.Complexity = x }

// String returns the term within O(…).
func (x Complexity) String() string {
	return [...]string{"log N", "log N + M", "N", "N log N", "N²"}[x]
}

// UsesData reports whether a client's command reads or writes keys by itself, and not through a script or a channel.
func (c *Command) UsesData() bool {
	return !c.Is(Local|Internal) && c.Group != "scripting" && c.Group != "pubsub"
}
