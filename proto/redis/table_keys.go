package redis

const betweenSlots = "Between slots it takes O(N), where Redis takes O(1), but no more memory."

var keyCommands = group("generic",
	row("copy", -3, Write|Grows, "Copy a key", at(1, r), at(2, replace), databaseAfter("db", 3), Linear),
	row("del", -2, Write|PerKey, "Delete keys", from(1, drop), MergeSum),
	row("dump", 2, 0, "Serialize a value", at(1, r), random, Linear),
	row("exists", -2, PerKey, "Count the keys that exist", from(1, peek), MergeSum, fast),
	row("expire", -3, Write, "Set a time to live in seconds", peekIf(3, conditions, "gt", "lt"), fast),
	row("expireat", -3, Write, "Set an expiry time in Unix seconds", peekIf(3, conditions, "gt", "lt"), fast),
	row("expiretime", 2, 0, "Get the expiry time in Unix seconds", at(1, r), fast),
	row("keys", 2, Keyspace, "List the keys that match a pattern", MergeConcat, dangerous|unordered, Linear),
	row("move", 3, Write, "Move a key to another database", at(1, rw), databaseAt(2), fast, Linear).
		differs(betweenSlots),
	container("object", "Inspect values"),
	row("object|encoding", 3, 0, "Name a value's encoding", at(2, peek), random).
		differs("It names the general encoding of the type, such as raw or hashtable, whatever the size."),
	row("object|freq", 3, 0, "Get a key's access frequency", at(2, peek), random).
		differs("It fails for a key that exists: access is not tracked."),
	row("object|idletime", 3, 0, "Get the seconds since a key was used", at(2, peek), random).
		differs("It fails for a key that exists: access is not tracked."),
	row("object|refcount", 3, 0, "Count the references to a value", at(2, peek), random).
		differs("It is always 1."),
	help("object"),
	row("persist", 2, Write, "Remove a time to live", at(1, w), fast),
	row("pexpire", -3, Write, "Set a time to live in milliseconds", peekIf(3, conditions, "gt", "lt"), fast),
	row("pexpireat", -3, Write, "Set an expiry time in Unix milliseconds", peekIf(3, conditions, "gt", "lt"), fast),
	row("pexpiretime", 2, 0, "Get the expiry time in Unix milliseconds", at(1, r), fast),
	row("pttl", 2, 0, "Get the time to live in milliseconds", at(1, r), fast|random),
	row("randomkey", 1, Keyspace, "Get a random key", MergeRandom, random),
	row("rename", 3, Write, "Rename a key", at(1, pop), at(2, replace), Linear).
		differs(betweenSlots),
	row("renamenx", 3, Write, "Rename a key unless the new name exists", at(1, pop), at(2, create), fast, Linear).
		differs(betweenSlots),
	row("restore", -4, Write|Grows, "Create a key from the output of DUMP", at(1, replace), dangerous, Linearithmic),
	row("scan", -2, 0, "Iterate over the keys", cursorAt(1), allKeys, random, policy{"special", "special"}, Ranged).
		differs("A call may return more than COUNT keys."),
	row("sort", -2, Write|Grows, "Sort a list, set or sorted set",
		at(1, r), sortPatterns, stored(2, sortOptions...), dangerous, sortable, Linearithmic).
		differs("ALPHA compares bytes, not by a locale. It goes through the log even without STORE."),
	row("sort_ro", -2, 0, "Sort without storing", at(1, r), sortPatterns, dangerous, sortable, Linearithmic).
		differs("ALPHA compares bytes, not by a locale."),
	row("touch", -2, PerKey, "Count the keys that exist", from(1, peek), MergeSum, fast),
	row("ttl", 2, 0, "Get the time to live in seconds", at(1, r), fast|random),
	row("type", 2, 0, "Get a value's type", at(1, peek), fast),
	row("unlink", -2, Write|PerKey, "Delete keys", from(1, drop), MergeSum, fast),
	row("wait", 3, Local, "Count the replicas that have the connection's writes",
		onShards("agg_min"), in("connection")),
	row("waitaof", 4, Local|NoScript, "Count the replicas that have the connection's writes on disk",
		onShards("agg_min"), in("connection")),
)

var (
	sortOptions  = []option{{"by", 1}, {"get", 1}, {"limit", 2}, {"store", 1}}
	sortPatterns = patterns(2, sortOptions, "by", "get")
	sortable     = in("set", "sortedset", "list")
)
