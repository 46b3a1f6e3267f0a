package redis

var listCommands = group("list",
	row("blmove", 6, Write|Grows|Blocking, "LMOVE, waiting for an element", at(1, pop), at(2, insert), timeoutAt(-1)),
	row("blmpop", -5, Write|Blocking, "LMPOP, waiting for an element", counted(2, pop), timeoutAt(1), Ranged),
	row("blpop", -3, Write|Blocking, "Pop the first element, waiting for one", between(1, -2, 1, pop), timeoutAt(-1)).
		differs("As for all blocking commands, waiters are served in order only within one node, "+
			"and a new command can overtake them."),
	row("brpop", -3, Write|Blocking, "Pop the last element, waiting for one", between(1, -2, 1, pop), timeoutAt(-1)),
	row("brpoplpush", 4, Write|Grows|Blocking, "RPOPLPUSH, waiting for an element",
		at(1, pop), at(2, insert), timeoutAt(-1)),
	row("lindex", 3, 0, "Get an element by position", at(1, r)),
	row("linsert", 5, Write|Grows, "Insert an element beside another", at(1, peek|insert), Linear),
	row("llen", 2, 0, "Count the elements", at(1, peek), fast),
	row("lmove", 5, Write|Grows, "Pop from one list and push to another", at(1, pop), at(2, insert)),
	row("lmpop", -4, Write, "Pop from the first list that has elements", counted(1, pop), Ranged),
	row("lpop", -2, Write, "Pop the first elements", at(1, pop), fast, Ranged),
	row("lpos", -3, 0, "Find the positions of an element", at(1, r), Linear),
	row("lpush", -3, Write|Grows, "Prepend elements", at(1, insert), countsLength, fast),
	row("lpushx", -3, Write|Grows, "Prepend elements if the list exists", at(1, insert), countsLength, fast),
	row("lrange", 4, 0, "Get a range of elements", at(1, r), Ranged),
	row("lrem", 4, Write, "Remove elements by value", at(1, remove), countsRemoved, Linear),
	row("lset", 4, Write|Grows, "Replace an element by position", at(1, peek|w)),
	row("ltrim", 4, Write, "Keep only a range of elements", at(1, remove)),
	row("rpop", -2, Write, "Pop the last elements", at(1, pop), fast, Ranged),
	row("rpoplpush", 3, Write|Grows, "Move the last element to the front of a list", at(1, pop), at(2, insert)),
	row("rpush", -3, Write|Grows, "Append elements", at(1, insert), countsLength, fast),
	row("rpushx", -3, Write|Grows, "Append elements if the list exists", at(1, insert), countsLength, fast),
)
