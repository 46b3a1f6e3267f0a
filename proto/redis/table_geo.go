package redis

const storedDistance = "With STOREDIST, the last digit of a score can differ. In Redis it depends on the C library."

var geoCommands = group("geo",
	row("geoadd", -5, Write|Grows, "Add members with positions", peekIf(2, conditions, "ch")),
	row("geodist", -4, 0, "Get the distance between two members", at(1, r)),
	row("geohash", -2, 0, "Get members' geohashes", at(1, r)),
	row("geopos", -2, 0, "Get members' positions", at(1, r)),
	row("georadius", -6, Write|Grows, "Find or store the members around a position", at(1, r), stored(6), Ranged).
		differs(storedDistance),
	row("georadius_ro", -6, 0, "Find the members around a position", at(1, r), Ranged),
	row("georadiusbymember", -5, Write|Grows, "Find or store the members around a member", at(1, r), stored(5), Ranged).
		differs(storedDistance),
	row("georadiusbymember_ro", -5, 0, "Find the members around a member", at(1, r), Ranged),
	row("geosearch", -7, 0, "Find the members in a circle or box", at(1, r), Ranged),
	row("geosearchstore", -8, Write|Grows, "Store the members in a circle or box", at(1, replace), at(2, r), Ranged).
		differs(storedDistance),
)
