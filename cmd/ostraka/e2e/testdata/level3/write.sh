#!/usr/bin/env bash
# Writes data.tar.bz2, the data directory that TestOpensLevel3Data opens, with a build of commit 2d456dc:
#
#	write.sh PATH-TO-THAT-BUILD PORT
#
# The archive stands for what users have on their disks. Never rewrite it to make a later build pass.
set -euo pipefail
ostraka=$(realpath "$1") archive=$(realpath "$(dirname "$0")")/data.tar.bz2
export OSTRAKA_ENDPOINTS=127.0.0.1:$2 OSTRAKA_TIMEOUT=60s
work=$(mktemp -d) node=
trap '[ -z "$node" ] || kill -KILL $node; rm -rf "$work"' EXIT
cd "$work"

start() { "$ostraka" server --id n1 --data-dir n1 --listen "$OSTRAKA_ENDPOINTS" "$@" 2>>log & node=$!; }
stop() { kill "-$1" $node; wait $node || true; node=; }
o() { "$ostraka" "$@" >/dev/null; }
await() { for _ in $(seq 600); do "$@" 2>/dev/null && return; sleep 0.1; done; echo "timed out: $*" >&2; exit 1; }
snapshots() { [ "$("$ostraka" cluster status --json | grep -o '"snapshot_index":[1-9]' | wc -l)" -ge 2 ]; }

# Each part has a plain key, a key with a TTL, a lease with a key attached, a counter and a deleted key.
part() {
	o set "$1/plain" "value of $1"
	o set "$1/ttl" expiring --ttl 10m
	o set "{$1}lease" held --ttl 10m
	o set "{$1}attached" attached --lease "{$1}lease"
	o incr counter 21
	o set "$1/deleted" gone
	o del "$1/deleted"
}

start --snapshot-log-bytes 2000
await o cluster bootstrap --nodes "n1=$OSTRAKA_ENDPOINTS" --shards 2
part snapshot
for i in $(seq 100); do echo "set key-$i value-$i"; done | o repl
await snapshots
stop TERM

# The rest is only in the log, and the node ends as in a crash.
start
await o get counter
"$ostraka" watch tail/ --json --limit 1 >first 2>watching &
await test -s watching
o set tail/first first
wait $!
part tail
sed -E 's/.*"token":"([^"]*)".*/\1/' first >watch-token
"$ostraka" set last last --json | sed -E 's/.*"token":"([^"]*)".*/\1/' >read-token
stop KILL

tar --create --bzip2 --owner 0 --group 0 --numeric-owner --sort name --file "$archive" n1 watch-token read-token
