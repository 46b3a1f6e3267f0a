package redis

var bitmapCommands = group("bitmap",
	row("bitcount", -2, 0, "Count the bits that are set", at(1, r), Ranged),
	row("bitfield", -2, Write|Grows, "Get, set and increment integers within a string",
		usedIf(r|dirty, rw, 2, "set", "incrby")).
		differs("A SET near -2^63 saturates at the minimum, where Redis overflows to the maximum."),
	row("bitfield_ro", -2, 0, "Get integers within a string", at(1, r), fast),
	row("bitop", -4, Write|Grows, "Combine strings bit by bit", at(2, replace), from(3, r), Linear).
		differs("The result may take 200 MiB, not counting runs of zeros."),
	row("bitpos", -3, 0, "Find the first bit with a value", at(1, r), Ranged),
	row("getbit", 3, 0, "Get a bit", at(1, r), fast),
	row("setbit", 4, Write|Grows, "Set a bit and get the old one", at(1, rw)),
)
