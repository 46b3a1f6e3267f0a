// Sets, gets, scans and watches keys through one node of an Ostraka cluster. Any node will do.
//
//   npm ci && node example.js [ADDRESS [KEYS]]
//
// For TLS set OSTRAKA_CA_CERT, and to log in also OSTRAKA_USER and OSTRAKA_PASSWORD.
import { on } from "node:events";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import protoLoader from "@grpc/proto-loader";

const [address = "127.0.0.1:7410", count = "3"] = process.argv.slice(2);

const includeDirs = [fileURLToPath(new URL("../../../proto", import.meta.url))];
const definition = protoLoader.loadSync("ostraka/v1/kv.proto", {
  includeDirs, longs: String, enums: String, defaults: true,
});
const { KV } = grpc.loadPackageDefinition(definition).ostraka.v1;
const kv = new KV(address, credentials(process.env));
const call = (method, request) => promisify(kv[method]).call(kv, request);

// Keys and values are bytes. A prefix is the range up to the prefix with its last byte increased.
const range = { start: Buffer.from("example/"), end: Buffer.from("example0") };

// The watch's first message has no changes, and says that it has started. Keep the last token to resume from.
const stream = kv.watch();
stream.write({ create: [range] });
const messages = watchMessages(stream);
await messages.next();

for (let i = 1; i <= Number(count); i++) {
  const key = Buffer.from(`example/${i}`);
  const { version } = await call("set", { key, value: Buffer.from(`value ${i}`), ttlMs: 600_000 });
  const { value } = await call("get", { key });
  console.log(`get ${key} = ${value} (version ${version})`);
}

let cursor;
do {
  const page = await call("scan", { ...range, cursor, limit: 100 });
  for (const { key, value } of page.items) console.log(`scan ${key} = ${value}`);
  cursor = page.cursor;
} while (cursor.length > 0);

for (let seen = 0; seen < Number(count); ) {
  const { value: { changes } } = await messages.next();
  for (const { kind, key, value } of changes) console.log(`watch ${kind} ${key} = ${value}`);
  seen += changes.length;
}

stream.end({ cancel: [0] });
kv.close();

// Every call carries the password, which a node checks once per connection. It is never sent without TLS.
function credentials({ OSTRAKA_CA_CERT: ca, OSTRAKA_USER: user = "root", OSTRAKA_PASSWORD: password }) {
  if (!ca) return grpc.credentials.createInsecure();
  const tls = grpc.credentials.createSsl(readFileSync(ca));
  if (!password) return tls;
  const metadata = new grpc.Metadata();
  metadata.set("authorization", `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}`);
  const login = grpc.credentials.createFromMetadataGenerator((_, done) => done(null, metadata));
  return grpc.credentials.combineChannelCredentials(tls, login);
}

// Yields the messages of a stream's only watch, each with changes and a token.
async function* watchMessages(stream) {
  for await (const [response] of on(stream, "data")) {
    yield* response.changes;
    for (const { error } of response.ends) throw new Error(`${error.reason}: ${error.message}`);
  }
}
