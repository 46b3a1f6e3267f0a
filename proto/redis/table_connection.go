package redis

var connectionCommands = group("connection",
	row("auth", -2, Local|NoScript, "Log in"),
	container("client", "Inspect and set up connections"),
	row("client|caching", 3, Local|NoScript, "Say whether the next command's keys are tracked"),
	row("client|getname", 2, Local|NoScript, "Get the connection's name"),
	row("client|getredir", 2, Local|NoScript, "Get the ID of the connection that receives invalidations"),
	row("client|id", 2, Local|NoScript, "Get the connection's ID"),
	row("client|info", 2, Local|NoScript, "Describe the connection"),
	row("client|kill", -3, Local|NoScript, "Close connections"),
	row("client|list", -2, Local|NoScript, "List connections").
		differs("On the plain port and without a filter, it adds the named connections of other nodes and proxies."),
	row("client|no-evict", 3, Local|NoScript, "Set the connection's no-evict flag"),
	row("client|no-touch", 3, Local|NoScript, "Set the connection's no-touch flag"),
	row("client|reply", 3, Local|NoScript, "Turn replies on or off"),
	row("client|setinfo", 4, Local|NoScript, "Record the client library's name or version"),
	row("client|setname", 3, Local|NoScript, "Name the connection"),
	row("client|tracking", -3, Local|NoScript, "Turn invalidations for client-side caching on or off").
		differs("REDIRECT needs a connection of the same user to the same node. "+
			"NOLOOP may hide another client's write that coincides with one that changes nothing."),
	row("client|trackinginfo", 2, Local|NoScript, "Describe the connection's tracking"),
	row("client|unblock", -3, Local|NoScript, "End another connection's blocking command").
		differs("A pop that is under way still returns its element."),
	help("client"),
	row("echo", 2, Local|Evaluated, "Return the argument"),
	row("hello", -1, Local|NoScript, "Choose the protocol, and log in"),
	row("ping", -1, Local|Evaluated, "Test the connection"),
	row("quit", -1, Local|NoScript, "Close the connection"),
	row("reset", 1, Local|NoScript, "Return the connection to its initial state"),
	row("select", 2, Local|Evaluated, "Choose the database"),
)
