package redis

var serverCommands = group("server",
	container("acl", "Inspect users"),
	row("acl|whoami", 2, Local|NoScript, "Get the connection's user", anytime),
	help("acl"),
	row("command", -1, Local, "Describe all commands", anytime|unordered, in("connection")),
	row("command|count", 2, Local, "Count the commands", anytime, in("connection")),
	row("command|docs", -2, Local, "Get commands' summaries", anytime|unordered, in("connection")),
	row("command|getkeys", -3, Local, "Find the keys in a command", anytime, in("connection")),
	row("command|getkeysandflags", -3, Local, "Find the keys in a command, and how it uses them",
		anytime, in("connection")),
	row("command|info", -2, Local, "Describe commands", anytime|unordered, in("connection")).
		differs("Key specifications have no notes."),
	row("command|list", -2, Local, "List the commands' names", anytime|unordered, in("connection")),
	help("command", in("connection")),
	container("config", "Inspect settings"),
	row("config|get", -3, Local|NoScript, "Get settings", admin|anytime),
	row("config|resetstat", 2, Local|NoScript, "Reset the statistics", admin|anytime, onNodes(succeeded)),
	row("config|set", -4, Local|NoScript, "Change settings", admin|anytime, onNodes(succeeded)),
	help("config"),
	row("dbsize", 1, Keyspace, "Count the database's keys", MergeSum, fast),
	row("flushall", -1, Write|Keyspace, "Delete the keys of all databases", MergeSame, allDatabases, dangerous, Linear).
		differs("It deletes in steps, between which other commands run. In a transaction or script it is atomic."),
	row("flushdb", -1, Write|Keyspace, "Delete the database's keys", MergeSame, dangerous, Linear).
		differs("It deletes in steps, between which other commands run. In a transaction or script it is atomic."),
	row("flushstep", 3, Write|Keyspace|Internal, "Delete some of a shard's keys, from a cursor on", allDatabases),
	row("info", -1, Local, "Get facts and statistics", dangerous|anytime|random, onShards("special")).
		differs("number_of_cached_scripts is that of the shard with the most."),
	container("memory", "Inspect memory use"),
	row("memory|usage", -3, 0, "Get the bytes that a key takes", at(2, peek)).
		differs("It estimates the bytes in one replica. SAMPLES has no effect."),
	help("memory"),
	row("role", 1, Local|NoScript, "Get the replication role", dangerous|anytime|fast, in("admin")),
	container("slowlog", "Inspect slow commands"),
	row("slowlog|get", -2, Local, "List recent slow commands", admin|anytime|random, onNodes("")),
	row("slowlog|len", 2, Local, "Count recent slow commands", admin|anytime|random, onNodes("agg_sum")),
	row("slowlog|reset", 2, Local, "Forget recent slow commands", admin|anytime, onNodes(succeeded)),
	help("slowlog"),
	row("time", 1, Local|Evaluated, "Get the time", anytime|fast|random).
		differs("In a transaction or script it is the time of the log entry, in whole milliseconds."),
)
