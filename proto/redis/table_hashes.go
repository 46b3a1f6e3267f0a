package redis

// Differences that several commands of hashes, sets and sorted sets share.
const (
	hashOrder     = "Fields keep the order in which they were added up to 128 of them; in Redis, up to 512."
	scanCursor    = "An empty or signed cursor is refused."
	sampleBounded = "A negative count whose reply would exceed the limit on replies is an error."
)

var hashCommands = group("hash",
	row("hdel", -3, Write, "Delete fields", at(1, remove), fast),
	row("hexists", 3, 0, "Test for a field", at(1, peek), fast),
	row("hget", 3, 0, "Get a field's value", at(1, r), fast),
	row("hgetall", 2, 0, "Get all fields and values", at(1, r), unordered, Linear).differs(hashOrder),
	row("hincrby", 4, Write|Grows, "Add an integer to a field", at(1, rw), fast),
	row("hincrbyfloat", 4, Write|Grows, "Add a decimal number to a field", at(1, rw), fast),
	row("hkeys", 2, 0, "Get all fields", at(1, r), unordered, Linear).differs(hashOrder),
	row("hlen", 2, 0, "Count the fields", at(1, peek), fast),
	row("hmget", -3, 0, "Get several fields' values", at(1, r), fast),
	row("hmset", -4, Write|Grows, "Set fields", at(1, w), fast),
	row("hrandfield", -2, 0, "Get random fields", at(1, r), random, Ranged).differs(sampleBounded),
	row("hscan", -3, 0, "Iterate over the fields", at(1, r), random, Ranged).
		differs("A hash of more than 128 fields takes several calls; in Redis, one of more than 512. "+
			scanCursor),
	row("hset", -4, Write|Grows, "Set fields and count the new ones", at(1, w), fast),
	row("hsetnx", 4, Write|Grows, "Set a field unless it exists", at(1, insert), fast),
	row("hstrlen", 3, 0, "Get the length of a field's value", at(1, peek), fast),
	row("hvals", 2, 0, "Get all values", at(1, r), unordered, Linear).differs(hashOrder),
)
