package redis

// This file has the words in which the rows of table_*.go are written. After its name, arity, flags and summary, a row
// lists its columns in any order: keys (keys.go), routing (routing.go), a timeout (wait.go), the complexity
// (complexity.go), and those below.
//
//	row("lpop", -2, Write, "Pop the first elements", at(1, pop), fast, Ranged)

// column is one fact about a command.
type column interface{ addTo(c *Command) }

// row makes a row. Blind follows from its keys.
func row(name string, arity int, flags Flags, summary string, columns ...column) *Command {
	c := &Command{Name: name, Arity: arity, Flags: flags, Summary: summary}
	since(4).addTo(c)
	if c.Is(Write) {
		c.Flags |= Blind
	}
	if c.Is(Keyspace) {
		c.Flags, c.traits = c.Flags|AllSlots, c.traits|allKeys
	}
	for _, column := range columns {
		column.addTo(c)
	}
	return c
}

func group(name string, rows ...*Command) []*Command {
	for _, c := range rows {
		c.Group = name
	}
	return rows
}

// container makes the row of a command that is only called with a subcommand.
func container(name, summary string) *Command { return row(name, -2, Local, summary, in()) }

// help makes the row of a container's HELP.
func help(name string, columns ...column) *Command {
	return row(name+"|help", 2, Local|Evaluated, "List the subcommands", append(columns, anytime)...)
}

func (c *Command) differs(sentences string) *Command {
	c.Differences = sentences
	return c
}

// since is the format level that a command needs. The default is the first one with Redis commands.
type since uint32

func (level since) addTo(c *Command) { c.Level = uint32(level) }

// trait is a set of facts that only this package reads.
type trait uint32

// Traits that decide rights and routing.
const (
	allKeys       trait = 1 << iota // it needs the right to read all keys, or for a write, to write them
	someKey                         // it needs the right to write at least one key
	countsLength                    // it replies with the key's length; see Rights.Conceals
	countsRemoved                   // it replies with a count of members that its arguments do not name
	publishes                       // its first argument is a channel, which counts as a written key
	allDatabases                    // it is about whole shards, whatever database is selected
	selects                         // it changes the selected database
	namesScript                     // its first argument is the SHA-1 of a stored script
	namesScripts                    // so are all arguments after its subcommand

	// The others are only reported, by COMMAND INFO. They have Redis's meaning.
	fast
	admin
	dangerous
	loading
	stale
	noAuth
	allowBusy
	skipSlowlog
	random    // tip: the reply is not determined by the data
	unordered // tip: the reply's order is not

	anytime = loading | stale
	login   = anytime | fast | noAuth | allowBusy
)

func (t trait) addTo(c *Command) { c.traits |= t }

func (c *Command) has(t trait) bool { return c.traits&t != 0 }

// categories are ACL categories, without "@", that replace the one of the row's group.
type categories []string

func in(names ...string) categories { return append(categories{}, names...) }

func (names categories) addTo(c *Command) { c.categories = names }
