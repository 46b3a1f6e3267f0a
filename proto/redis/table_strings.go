package redis

var stringCommands = group("string",
	row("append", 3, Write|Grows, "Append to a string", at(1, w)).
		differs("It copies the string, so its cost grows with the length."),
	row("decr", 2, Write|Grows, "Subtract 1", at(1, rw)),
	row("decrby", 3, Write|Grows, "Subtract an integer", at(1, rw)),
	row("get", 2, 0, "Get a string", at(1, r)),
	row("getdel", 2, Write, "Get a string and delete it", at(1, rw)),
	row("getex", -2, Write, "Get a string and change its expiry", at(1, rw)),
	row("getrange", 4, 0, "Get part of a string", at(1, r)),
	row("getset", 3, Write|Grows, "Set a string and get the old one", at(1, rw)),
	row("incr", 2, Write|Grows, "Add 1", at(1, rw)),
	row("incrby", 3, Write|Grows, "Add an integer", at(1, rw)),
	row("incrbyfloat", 3, Write|Grows, "Add a decimal number", at(1, rw)).
		differs("The result is that of Redis on x86, on every processor."),
	row("lcs", -3, 0, "Find the longest common subsequence of two strings", between(1, 2, 1, r)).
		differs("The product of the two lengths may be at most 16 million."),
	row("mget", -2, PerKey, "Get several strings", from(1, r)),
	row("mset", -3, Write|Grows, "Set several strings atomically", between(1, -1, 2, w)),
	row("msetnx", -3, Write|Grows, "Set several strings if none exists", between(1, -1, 2, w)),
	row("psetex", 4, Write|Grows, "Set a string with a time to live in milliseconds", at(1, w)),
	row("set", -3, Write|Grows, "Set a string", readIf("get", 3)),
	row("setex", 4, Write|Grows, "Set a string with a time to live in seconds", at(1, w)),
	row("setnx", 3, Write|Grows, "Set a string unless the key exists", at(1, w)),
	row("setrange", 4, Write|Grows, "Overwrite part of a string", at(1, w)).
		differs("It copies the string, so its cost grows with the length."),
	row("strlen", 2, 0, "Get a string's length", at(1, r)),
	row("substr", 4, 0, "Get part of a string", at(1, r)),
)
