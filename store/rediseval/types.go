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
	// dump returns a key's payload for DUMP.
	dump func(c *call, k *key) []byte
}

// valueTypes has a row for each store.Type.
var valueTypes = [...]valueType{
	store.TypeString:    {"raw", func(_ *call, k *key) []byte { return rdb.DumpString(k.wholeString()) }},
	store.TypeList:      {"quicklist", dumpElements(rdb.DumpList)},
	store.TypeSet:       {"hashtable", dumpElements(rdb.DumpSet)},
	store.TypeSortedSet: {"skiplist", dumpSortedSet},
	store.TypeHash:      {"hashtable", dumpElements(rdb.DumpHash)},
	store.TypeStream:    {"stream", dumpStream},
}
