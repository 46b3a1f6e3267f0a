"""Checks redis-py: check.py plain|cluster HOST:PORT"""
import sys
import threading

import redis

kind, (host, port) = sys.argv[1], sys.argv[2].split(":")
client = redis.RedisCluster if kind == "cluster" else redis.Redis
r = client(host=host, port=int(port), decode_responses=True)
prefix = f"redis-py:{kind}:"
keys = [f"{prefix}{i}" for i in range(100)]

pipe = r.pipeline(transaction=False)
for i, key in enumerate(keys):
    pipe.set(key, i, ex=3600)
assert all(pipe.execute())
assert [r.get(key) for key in keys] == [str(i) for i in range(100)]
assert set(r.scan_iter(match=prefix + "*")) == set(keys)

r.hset(prefix + "hash", mapping={"a": 1, "b": 2})
assert r.hgetall(prefix + "hash") == {"a": "1", "b": "2"}
r.zadd(prefix + "zset", {"a": 1.5})
assert r.zrange(prefix + "zset", 0, -1, withscores=True) == [("a", 1.5)]

r.xgroup_create(prefix + "stream", "group", mkstream=True)
threading.Timer(0.1, r.xadd, [prefix + "stream", {"n": 1}]).start()
[[_, [(entry, fields)]]] = r.xreadgroup("group", "consumer", {prefix + "stream": ">"}, block=60_000)
assert fields == {"n": "1"} and r.xack(prefix + "stream", "group", entry) == 1

with r.lock(prefix + "lock", timeout=60):
    assert not r.lock(prefix + "lock").acquire(blocking=False)
assert not r.exists(prefix + "lock")

if kind == "plain":
    assert r.pipeline().incr(keys[1]).incr(keys[1]).execute() == [2, 3]
    assert r.mget(keys[2:5]) == ["2", "3", "4"]
    assert r.info()["redis_version"].startswith("7.2")
