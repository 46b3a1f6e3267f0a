package redis

var stringCommands = group("string",
	row("append", 3, Write|Grows, "Append to a string", at(1, peek|insert), fast),
	row("decr", 2, Write|Grows, "Subtract 1", at(1, rw), fast),
	row("decrby", 3, Write|Grows, "Subtract an integer", at(1, rw), fast),
	row("get", 2, 0, "Get a string", at(1, r), fast, Linear),
	row("getdel", 2, Write, "Get a string and delete it", at(1, pop), fast, Linear),
	row("getex", -2, Write, "Get a string and change its expiry", at(1, rw), fast, Linear),
	row("getrange", 4, 0, "Get part of a string", at(1, r), Ranged),
	row("getset", 3, Write|Grows, "Set a string and get the old one", at(1, rw), fast, Linear),
	row("incr", 2, Write|Grows, "Add 1", at(1, rw), fast),
	row("incrby", 3, Write|Grows, "Add an integer", at(1, rw), fast),
	row("incrbyfloat", 3, Write|Grows, "Add a decimal number", at(1, rw), fast).
		differs("The result is that of Redis on x86, on every processor."),
	row("lcs", -3, 0, "Find the longest common subsequence of two strings", between(1, 2, 1, r), Quadratic).
		differs("The product of the two lengths may be at most 16 million."),
	row("mget", -2, PerKey, "Get several strings", from(1, r), MergeByKey, fast, Linear),
	row("mset", -3, Write|Grows, "Set several strings atomically",
		between(1, -1, 2, replace), policy{"multi_shard", succeeded}),
	row("msetnx", -3, Write|Grows, "Set several strings if none exists", between(1, -1, 2, create)),
	row("psetex", 4, Write|Grows, "Set a string with a time to live in milliseconds", at(1, replace)),
	row("set", -3, Write|Grows, "Set a string", usedIf(replace, rw, 3, "get")),
	row("setex", 4, Write|Grows, "Set a string with a time to live in seconds", at(1, replace)),
	row("setnx", 3, Write|Grows, "Set a string unless the key exists", at(1, create), fast),
	row("setrange", 4, Write|Grows, "Overwrite part of a string", at(1, peek|w)),
	row("strlen", 2, 0, "Get a string's length", at(1, peek), fast),
	row("substr", 4, 0, "Get part of a string", at(1, r), Ranged),
)
