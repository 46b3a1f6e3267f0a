package redisport_test

import "testing"

// Torture found this as a history that was not serializable.
func TestWatchSeesAKeyComeAndGo(t *testing.T) {
	address := startNodes(t, 1, 4, nil).nodes[0].plain
	watcher, other := dialPort(t, address), dialPort(t, address)
	for _, db := range []string{"0", "1"} {
		watcher.expect("select "+db+";watch a b", "OK", "OK")
		other.expect("select "+db+";set b 1", "OK", "OK")
		watcher.expect("get b", `"1"`)
		other.expect("del b", "1")
		watcher.expect("multi;set c 1;exec;exists c", "OK", "QUEUED", "nil", "0")
		watcher.expect("watch a b;multi;incr c;exec", "OK", "OK", "QUEUED", "[1]")
	}
}
