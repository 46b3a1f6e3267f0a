package redis

var clusterCommands = group("cluster",
	row("asking", 1, Local, "Follow an ASK redirection"),
	container("cluster", "Inspect the cluster"),
	row("cluster|countkeysinslot", 3, 0, "Count a slot's keys"),
	row("cluster|getkeysinslot", 4, 0, "List a slot's keys"),
	row("cluster|info", 2, Local, "Get the cluster's state"),
	row("cluster|keyslot", 3, Local, "Get a key's slot"),
	row("cluster|myid", 2, Local, "Get the node's ID"),
	row("cluster|nodes", 2, Local, "List the nodes and their slots"),
	row("cluster|shards", 2, Local, "List the shards and their nodes"),
	row("cluster|slots", 2, Local, "List the slot ranges and their nodes"),
	help("cluster"),
	row("readonly", 1, Local, "Allow reads at a node that does not lead the shard"),
	row("readwrite", 1, Local, "Undo READONLY"),
)
