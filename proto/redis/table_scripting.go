package redis

var scriptingCommands = group("scripting",
	row("eval", -3, Write|Grows|Script|NoScript, "Run a Lua script", counted(2, rw)),
	row("eval_ro", -3, Script|NoScript, "Run a Lua script that only reads", counted(2, r)),
	row("evalsha", -3, Write|Grows|Script|NoScript, "Run a stored script", counted(2, rw)),
	row("evalsha_ro", -3, Script|NoScript, "Run a stored script that only reads", counted(2, r)),
	container("script", "Manage stored scripts"),
	row("script|exists", -3, NoScript, "Test for stored scripts"),
	row("script|flush", -2, Write|NoScript, "Delete all stored scripts"),
	row("script|kill", 2, Local|NoScript, "Stop a running script"),
	row("script|load", 3, Write|Grows|NoScript, "Store a script"),
	help("script"),
)
