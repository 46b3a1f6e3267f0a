package redis

const approximateTrim = "With ~, it estimates where Redis's nodes of 4096 bytes or stream-node-max-entries would " +
	"end, so the length can differ a little."

var streamCommands = group("stream",
	row("xack", -4, Write, "Acknowledge entries", at(1, w), fast),
	row("xadd", -5, Write|Grows, "Append an entry", at(1, w), fast|random).differs(approximateTrim),
	row("xautoclaim", -6, Write, "Take over idle pending entries", at(1, peek|remove), fast|random, Ranged),
	row("xclaim", -6, Write, "Take over pending entries by ID", at(1, peek|w), fast|random),
	row("xdel", -3, Write, "Delete entries", at(1, remove), fast),
	container("xgroup", "Manage consumer groups"),
	row("xgroup|create", -5, Write|Grows, "Create a group", at(2, insert)),
	row("xgroup|createconsumer", 5, Write|Grows, "Create a consumer", at(2, insert)),
	row("xgroup|delconsumer", 5, Write, "Delete a consumer", at(2, remove), countsRemoved, Ranged),
	row("xgroup|destroy", 4, Write, "Delete a group", at(2, remove)),
	row("xgroup|setid", -5, Write, "Set a group's last delivered ID", at(2, w)),
	help("xgroup"),
	container("xinfo", "Inspect streams"),
	row("xinfo|consumers", 4, 0, "List a group's consumers", at(2, r), random),
	row("xinfo|groups", 3, 0, "List a stream's groups", at(2, r)),
	row("xinfo|stream", -3, 0, "Describe a stream", at(2, r), Ranged).
		differs("There is no radix tree: radix-tree-keys and radix-tree-nodes are derived from the length."),
	help("xinfo"),
	row("xlastid", 2, Internal, "Get the ID that $ stands for", at(1, r)),
	row("xlen", 2, 0, "Count the entries", at(1, peek), fast),
	row("xpending", -3, 0, "List a group's pending entries", at(1, r), random, Ranged),
	row("xrange", -4, 0, "Get a range of entries", at(1, r), Ranged),
	row("xread", -4, Blocking, "Get the entries after an ID", streams(1, r), Ranged),
	row("xreadgroup", -7, Write|Blocking, "Get entries as a group's consumer", streams(4, r|dirty), Ranged).
		differs("A read that finds nothing still counts as a change of the key, for WATCH and tracking."),
	row("xretrygroup", -7, Write|Internal, "Try a blocked XREADGROUP again", streams(4, r|dirty)),
	row("xrevrange", -4, 0, "Get a range of entries, newest first", at(1, r), Ranged),
	row("xsetid", -3, Write|Grows, "Set a stream's last ID",
		peekIf(3, []option{{"maxdeletedid", 1}}, "entriesadded"), fast),
	row("xtrim", -4, Write, "Delete the oldest entries", at(1, remove), countsRemoved, random).differs(approximateTrim),
)
