package redis

var clusterCommands = group("cluster",
	row("asking", 1, Local, "Follow an ASK redirection", fast, in("connection")),
	container("cluster", "Inspect the cluster"),
	row("cluster|countkeysinslot", 3, 0, "Count a slot's keys", slotAt(2), allKeys, stale),
	row("cluster|getkeysinslot", 4, 0, "List a slot's keys", slotAt(2), allKeys, stale|random, Ranged),
	row("cluster|info", 2, Local, "Get the cluster's state", stale|random),
	row("cluster|keyslot", 3, Local, "Get a key's slot", stale),
	row("cluster|myid", 2, Local, "Get the node's ID", stale),
	row("cluster|nodes", 2, Local, "List the nodes and their slots", stale|random),
	row("cluster|shards", 2, Local, "List the shards and their nodes", anytime|random),
	row("cluster|slots", 2, Local, "List the slot ranges and their nodes", anytime|random),
	help("cluster"),
	row("readonly", 1, Local, "Allow reads at a node that does not lead the shard", anytime|fast, in("connection")),
	row("readwrite", 1, Local, "Undo READONLY", anytime|fast, in("connection")),
)
