package redis

var transactionCommands = group("transactions",
	row("discard", 1, Local|NoScript, "Drop the queued commands"),
	row("exec", 1, Local|NoScript, "Run the queued commands atomically"),
	row("readkeys", 1, Internal, "List the keys that the transaction's scripts have read"),
	row("keyversion", 2, Internal, "Get a key's version, or 0", at(1, r)),
	row("multi", 1, Local|NoScript, "Begin to queue commands"),
	row("unwatch", 1, Local|NoScript, "Forget the watched keys"),
	row("watch", -2, Local|NoScript, "Make EXEC depend on keys staying unchanged", from(1, r)),
)
