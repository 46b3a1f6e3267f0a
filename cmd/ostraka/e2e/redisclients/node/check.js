// Checks ioredis, node-redis, rate-limiter-flexible and redlock: check.js plain|cluster HOST:PORT
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Cluster, Redis } from "ioredis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createClient, createCluster } from "redis";
import Redlock from "redlock";

const [kind, address] = process.argv.slice(2);
const url = `redis://${address}`;
const numbers = Array.from({ length: 100 }, (_, i) => String(i));

function ioredis(t) {
  const client = kind === "cluster" ? new Cluster([url]) : new Redis(url);
  t.after(() => client.disconnect());
  return client;
}

test("ioredis", async (t) => {
  const [client, other] = [ioredis(t), ioredis(t)];
  const key = (name) => `ioredis:${kind}:${name}`;
  await Promise.all(numbers.map((n) => client.set(key(n), n, "EX", 3600)));
  assert.deepEqual(await Promise.all(numbers.map((n) => client.get(key(n)))), numbers);
  assert.deepEqual(await client.multi().incr(key(1)).incr(key(1)).exec(), [[null, 2], [null, 3]]);

  const popped = other.blpop(key("list"), 60);
  await client.rpush(key("list"), "job");
  assert.deepEqual(await popped, [key("list"), "job"]);

  await other.subscribe(key("channel"));
  const message = once(other, "message");
  await client.publish(key("channel"), "hello");
  assert.deepEqual(await message, [key("channel"), "hello"]);
});

for (const RESP of [2, 3]) {
  test(`node-redis, RESP${RESP}`, async (t) => {
    const client = kind === "cluster" ? createCluster({ rootNodes: [{ url }], RESP }) : createClient({ url, RESP });
    await client.connect();
    t.after(() => client.destroy());
    const key = (name) => `node-redis:${kind}:${RESP}:${name}`;
    await Promise.all(numbers.map((n) => client.set(key(n), n)));
    assert.deepEqual(await Promise.all(numbers.map((n) => client.get(key(n)))), numbers);
    assert.deepEqual(await client.multi().incr(key(1)).incr(key(1)).exec(), [2, 3]);
    await client.hSet(key("hash"), { a: "1", b: "2" });
    assert.deepEqual({ ...(await client.hGetAll(key("hash"))) }, { a: "1", b: "2" });
    await client.zAdd(key("zset"), { value: "a", score: 1.5 });
    assert.deepEqual(await client.zRangeWithScores(key("zset"), 0, -1), [{ value: "a", score: 1.5 }]);
  });
}

test("rate-limiter-flexible", async (t) => {
  const keyPrefix = `limit:${kind}`;
  const limiter = new RateLimiterRedis({ storeClient: ioredis(t), keyPrefix, points: 10, duration: 600 });
  const results = await Promise.allSettled(numbers.map(() => limiter.consume("alice")));
  assert.equal(results.filter((result) => result.reason instanceof RateLimiterRes).length, 90);
  assert.equal(results.filter((result) => result.status === "fulfilled").length, 10);
});

test("redlock", async (t) => {
  const counter = `redlock:${kind}:counter`;
  async function incrementUnderLock(client) {
    const redlock = new Redlock([client], { retryCount: -1, retryDelay: 10, retryJitter: 10 });
    for (let i = 0; i < 5; i++) {
      const lock = await redlock.lock(`redlock:${kind}:lock`, 60_000);
      await client.set(counter, Number(await client.get(counter)) + 1);
      await (await lock.extend(60_000)).unlock();
    }
  }
  const clients = [ioredis(t), ioredis(t), ioredis(t)];
  await Promise.all(clients.map(incrementUnderLock));
  assert.equal(await clients[0].get(counter), "15");
});
