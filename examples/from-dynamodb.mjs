// Converts a full export in the format "DynamoDB JSON" to lines for `dynamokv import` (docs/moving-data.md).
// Needs Node.js 26 or later.
import { isUtf8 } from "node:buffer";
import { pipeline } from "node:stream/promises";
import { parseArgs } from "node:util";

const attributeName = { type: "string" };
const options = { key: attributeName, sort: attributeName, ttl: attributeName, help: { type: "boolean" } };
const names = parseArgs({ options }).values;
if (names.key === undefined || JSON.rawJSON === undefined) {
  console.error("usage: node from-dynamodb.mjs --key NAME [--sort NAME] [--ttl NAME] <EXPORT >LINES");
  console.error("Each NAME is that of an attribute. Needs Node.js 26 or later.");
  process.exit(2);
}

/** Enough for any 64-bit number. */
const SORT_DIGITS = 20;
const YEAR_MS = 365 * 86_400_000;

/** Removes the type descriptors. Numbers keep all their digits, and binary values stay in base64. */
function toJson(attribute) {
  const [[type, value]] = Object.entries(attribute);
  if (["S", "SS", "B", "BS", "BOOL"].includes(type)) return value;
  if (type === "NULL") return null;
  if (type === "N") return JSON.rawJSON(value);
  if (type === "NS") return value.map(JSON.rawJSON);
  if (type === "L") return value.map(toJson);
  if (type !== "M") throw new Error(`${type} is not a type of DynamoDB`);
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, toJson(each)]));
}

/** Unlike base64, hex sorts as its bytes do. */
function toKey(item, name) {
  const { S, N, B } = item[name] ?? {};
  if ((S ?? N ?? B) === undefined) throw new Error(`the item has no key attribute "${name}"`);
  return S ?? N ?? Buffer.from(B, "base64").toString("hex");
}

/** Sort keys are compared as bytes, so without padding, 10 would come before 2. */
function toSortKey(item, name) {
  const key = toKey(item, name);
  if (item[name].N === undefined) return key;
  const [, whole, fraction = ""] = /^(\d+)(\.\d+)?$/.exec(key) ?? [];
  if (whole === undefined || whole.length > SORT_DIGITS)
    throw new Error(`padding cannot keep the sort key ${key} in order: adapt toSortKey to your numbers`);
  return whole.padStart(SORT_DIGITS, "0") + fraction;
}

/** DynamoDB keeps an item whose TTL is not a number, is over five years ago (such as 0), or is in milliseconds. */
function toExpiry(attribute) {
  const ms = 1_000 * attribute?.N;
  return ms > Date.now() - 5 * YEAR_MS && ms < Date.UTC(9999, 0) ? new Date(ms) : undefined;
}

let lineNumber = 0;
let hasSeenTtl = false;

/** Drops a byte order mark, which an export that was joined from several files can have on any line. */
const utf8 = new TextDecoder();

function convert(latin1) {
  lineNumber += 1;
  const bytes = Buffer.from(latin1, "latin1");
  if (!isUtf8(bytes) || bytes.includes(0))
    throw new Error("not UTF-8: decompress the export with gunzip, or convert it with iconv");
  const line = utf8.decode(bytes);
  if (line.trim() === "") return "";
  if (/\}\r+\{/.test(line)) throw new Error("the lines end with CR: convert them with tr");
  const { Item: item } = JSON.parse(line);
  if (item === undefined) throw new Error('"Item" is missing: pass the data files of a full export');
  const key = toKey(item, names.key);
  const sort = names.sort && toSortKey(item, names.sort);
  hasSeenTtl ||= item[names.ttl]?.N !== undefined;
  const expires = names.ttl && toExpiry(item[names.ttl]);
  return `${JSON.stringify({ key, sort, value: toJson({ M: item }), expires })}\n`;
}

/** node:readline would also end a line at U+2028, which a JSON string may contain. */
async function* convertLines(chunks) {
  let rest = "";
  for await (const chunk of chunks) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop();
    yield lines.map(convert).join("");
  }
  yield convert(rest);
  // After a typo, no item would expire, and those that have expired would be back.
  if (names.ttl !== undefined && !hasSeenTtl)
    throw new Error(
      `the export has ended, and no item had a number in "${String(names.ttl)}": correct --ttl, or omit it`,
    );
}

// Latin-1 keeps every byte until its line is decoded.
await pipeline(process.stdin.setEncoding("latin1"), convertLines, process.stdout).catch((error) => {
  console.error(`line ${lineNumber}: ${error.message}`);
  process.exitCode = 1;
});
