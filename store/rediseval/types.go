package rediseval

import (
	"github.com/ostraka-db/ostraka/proto/rdb"
	"github.com/ostraka-db/ostraka/store"
)

// valueType is what the commands for keys of any type need to know about one. RESTORE needs no column: package rdb
// turns a payload into the commands that create the key.
type valueType struct {
	// encoding is the one in which Redis can keep any value of the type.
	encoding string
	// dump writes a key's payload for DUMP.
	dump func(c *call, k *key, w *rdb.PayloadWriter)
}

// valueTypes has a row for each store.Type.
var valueTypes = [...]valueType{
	store.TypeString:    {"raw", dumpString},
	store.TypeList:      {"quicklist", dumpList},
	store.TypeSet:       {"hashtable", dumpSet},
	store.TypeSortedSet: {"skiplist", dumpSortedSet},
	store.TypeHash:      {"hashtable", dumpHash},
	store.TypeStream:    {"stream", dumpStream},
}
