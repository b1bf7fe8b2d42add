// Copies the strings, hashes and sets of one Redis database, with their TTLs. Needs the package ioredis.
// Usage: node copy-from-redis.mjs SOURCE_URL TARGET_URL
import { Redis } from "ioredis";

if (process.argv.length !== 4) {
  console.error("usage: node copy-from-redis.mjs redis://SOURCE:6379/0 redis://TARGET:6379/0");
  process.exit(2);
}
const [source, target] = process.argv.slice(2).map((url) =>
  new Redis(url).on("error", (error) => {
    console.error(`${new URL(url).host}: ${error.message}`);
    process.exit(1);
  }),
);

/** The commands that read and write each type. With HGETALL, ioredis would turn binary field names into text. */
const TYPES = {
  string: { reads: ["GET"], write: "SET" },
  hash: { reads: ["HKEYS", "HVALS"], write: "HSET" },
  set: { reads: ["SMEMBERS"], write: "SADD" },
};

/** Runs the commands on one key as a transaction, and returns their replies with strings as bytes. */
async function transaction(client, commands) {
  const send = ([name, ...args]) => client.callBuffer(name, args);
  const replies = (await Promise.all([["MULTI"], ...commands, ["EXEC"]].map(send))).at(-1);
  const error = replies.find((reply) => reply instanceof Error);
  if (error) throw error;
  return replies;
}

/** Returns false if the key no longer exists. */
async function copy(key) {
  const type = await source.type(key);
  if (type === "none") return false;
  if (!(type in TYPES)) throw new Error(`the type ${type} is not supported`);
  const { reads, write } = TYPES[type];
  const commands = ["PTTL", ...reads].map((name) => [name, key]);
  const [ttlMs, content, values] = await transaction(source, commands);
  if (ttlMs === -2) return false;
  const args = type === "hash" ? content.flatMap((field, i) => [field, values[i]]) : [content].flat();
  // A node closes the connection at a command that is too large to read, which would fail the other keys too.
  if (args.length > 10_000 || args.reduce((sum, { length }) => sum + length, 0) > 15 * 2 ** 20)
    throw new Error("it is too large for one command: split it, or keep it in Redis");
  const expire = ttlMs === -1 ? [] : [["PEXPIRE", key, ttlMs]];
  await transaction(target, [["DEL", key], [write, key, ...args], ...expire]);
  return true;
}

let [copied, failed] = [0, 0];
for await (const keys of source.scanBufferStream({ count: 100 })) {
  const results = await Promise.allSettled(keys.map(copy));
  for (const [i, { status, value, reason }] of results.entries()) {
    if (value) copied += 1;
    if (status === "fulfilled") continue;
    failed += 1;
    console.error(`${JSON.stringify(String(keys[i]))} was not copied: ${reason.message}`);
  }
}
const missed = (await source.dbsize()) - copied - failed;
if (missed > 0) {
  failed += missed;
  console.error(
    `the source has ${missed} more keys than the scan found: stop its writers, and run this again`,
  );
}
console.log(`${copied} keys copied, ${failed} not copied`);
process.exitCode = failed === 0 ? 0 : 1;
source.disconnect();
target.disconnect();
