package redis

var hyperLogLogCommands = group("hyperloglog",
	row("pfadd", -2, Write|Grows, "Add elements", at(1, w)),
	row("pfcount", -2, 0, "Estimate the number of distinct elements", from(1, r)),
	row("pfmerge", -2, Write|Grows, "Merge estimates into one", at(1, rw), from(2, r)),
)
