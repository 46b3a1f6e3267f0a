package redis

var listCommands = group("list",
	row("blmove", 6, Write|Grows|Blocking, "LMOVE, waiting for an element", at(1, rw), at(2, w)),
	row("blmpop", -5, Write|Blocking, "LMPOP, waiting for an element", counted(2, rw)),
	row("blpop", -3, Write|Blocking, "Pop the first element, waiting for one", between(1, -2, 1, rw)).
		differs("As for all blocking commands, waiters are served in order only within one node, "+
			"and a new command can overtake them."),
	row("brpop", -3, Write|Blocking, "Pop the last element, waiting for one", between(1, -2, 1, rw)),
	row("brpoplpush", 4, Write|Grows|Blocking, "RPOPLPUSH, waiting for an element", at(1, rw), at(2, w)),
	row("lindex", 3, 0, "Get an element by position", at(1, r)),
	row("linsert", 5, Write|Grows, "Insert an element beside another", at(1, w)),
	row("llen", 2, 0, "Count the elements", at(1, r)),
	row("lmove", 5, Write|Grows, "Pop from one list and push to another", at(1, rw), at(2, w)),
	row("lmpop", -4, Write, "Pop from the first list that has elements", counted(1, rw)),
	row("lpop", -2, Write, "Pop the first elements", at(1, rw)),
	row("lpos", -3, 0, "Find the positions of an element", at(1, r)),
	row("lpush", -3, Write|Grows, "Prepend elements", at(1, w)),
	row("lpushx", -3, Write|Grows, "Prepend elements if the list exists", at(1, w)),
	row("lrange", 4, 0, "Get a range of elements", at(1, r)),
	row("lrem", 4, Write, "Remove elements by value", at(1, w)),
	row("lset", 4, Write|Grows, "Replace an element by position", at(1, w)),
	row("ltrim", 4, Write, "Keep only a range of elements", at(1, w)),
	row("rpop", -2, Write, "Pop the last elements", at(1, rw)),
	row("rpoplpush", 3, Write|Grows, "Move the last element to the front of a list", at(1, rw), at(2, w)),
	row("rpush", -3, Write|Grows, "Append elements", at(1, w)),
	row("rpushx", -3, Write|Grows, "Append elements if the list exists", at(1, w)),
)
