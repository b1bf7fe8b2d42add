// Reads a bucket through Riak's HTTP API, and prints it as lines for `dynamokv import` (docs/moving-data.md).
import { once } from "node:events";
import { gunzipSync } from "node:zlib";

const bucketUrl = process.argv[2];
if (!URL.canParse(bucketUrl)) {
  console.error("usage: node from-riak.mjs http://HOST:8098[/types/TYPE]/buckets/BUCKET >LINES");
  process.exit(2);
}

async function get(path, accept, statuses) {
  const signal = AbortSignal.timeout(600_000);
  const response = await fetch(`${bucketUrl}/${path}`, { headers: { accept }, signal });
  if (statuses.includes(response.status)) return response;
  throw new Error(`${response.url} responded with ${response.status}: ${await response.text()}`);
}

/** Returns the headers and the body of each part. Latin-1 keeps every byte. */
function splitMultipart({ headers, body }) {
  const [, boundary] = /boundary="?([^";]+)/.exec(headers.get("content-type"));
  const parts = `\r\n${body.toString("latin1")}`.split(`\r\n--${boundary}`).slice(1, -1);
  return parts.map((part) => {
    const end = part.indexOf("\r\n\r\n");
    const lines = part.slice(0, end).matchAll(/^([\w-]+): (.*)/gm);
    const own = new Headers(Array.from(lines, ([, name, value]) => [name, value]));
    const bytes = Buffer.from(part.slice(end + 4), "latin1");
    // fetch does the same for a single value.
    return { headers: own, body: own.get("content-encoding") === "gzip" ? gunzipSync(bytes) : bytes };
  });
}

function toSibling({ headers, body }) {
  const contentType = headers.get("content-type");
  if (contentType.startsWith("application/riak_"))
    throw new Error(`${contentType} is a Riak data type: read it from /datatypes, and import its JSON`);
  return { value: body.toString("base64"), contentType, modified: new Date(headers.get("last-modified")) };
}

/** Omits tombstones. Riak lists a deleted key for a while, and keeps a concurrent delete as a sibling. */
async function readSiblings(key) {
  if (key === "." || key === "..") throw new Error("a URL cannot name this key: copy it by hand");
  const response = await get(`keys/${key}?notfound_ok=false`, "multipart/mixed, */*;q=0.9", [200, 300, 404]);
  const whole = { headers: response.headers, body: Buffer.from(await response.arrayBuffer()) };
  if (response.status === 404) return [];
  const parts = response.status === 300 ? splitMultipart(whole) : [whole];
  const tombstones = parts.filter(({ headers }) => headers.has("x-riak-deleted"));
  const siblings = parts.filter((part) => !tombstones.includes(part)).map(toSibling);
  const deletedMs = Math.max(...tombstones.map(({ headers }) => Date.parse(headers.get("last-modified"))));
  // Only the application knows whether such a key counts as deleted.
  if (siblings.length > 0 && siblings.every(({ modified }) => modified <= deletedMs))
    throw new Error("its latest sibling is a tombstone: in Riak, delete it again or resolve its siblings");
  return siblings;
}

const { keys } = await (await get("keys?keys=true", "application/json", [200])).json();
const counts = { converted: 0, deleted: 0, failed: 0 };
for (const [i, key] of keys.map(encodeURIComponent).entries()) {
  if (i % 10_000 === 0) console.error(`reading key ${i + 1} of ${keys.length}`);
  try {
    const siblings = await readSiblings(key);
    counts[siblings.length > 0 ? "converted" : "deleted"] += 1;
    // Without `converted`, the import would take the line for an export, whose values keep their lack of a TTL.
    const line = `${JSON.stringify({ key, converted: true, siblings })}\n`;
    if (siblings.length > 0 && !process.stdout.write(line)) await once(process.stdout, "drain");
  } catch (error) {
    counts.failed += 1;
    console.error(`${key} was not converted: ${error.message}`);
  }
}
console.error(
  `${counts.converted} keys converted, ${counts.deleted} deleted in Riak, ${counts.failed} failed`,
);
process.exitCode = counts.failed === 0 ? 0 : 1;
