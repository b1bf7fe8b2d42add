import { setImmediate as turn } from "node:timers/promises";
import { type CollectionType, parseValue } from "../../core/coordinator/conditional/key-operations.ts";
import { longSteps } from "../../server/steps.ts";
import {
  BUCKETS,
  countValueBytes,
  retryableError,
  type KeyPage,
  type Keyspace,
  ReplySizeLimit,
  type ScanScope,
} from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import { type Command, mapConcurrently, parseInteger, syntaxError, toKeyword } from "./command.ts";

/**
 * The Redis commands that iterate over a database (SCAN, KEYS, DBSIZE, FLUSHDB and FLUSHALL), and glob
 * matching.
 */

/** Every page queries other nodes, so pages have a minimum size regardless of COUNT. */
const MIN_PAGE_KEYS = 100;
const PAGE_KEYS = 1_000;
/**
 * The timeout for one page or one delete of a full scan. It is generous, so that a brief stall does not abort
 * the scan.
 */
const STEP_TIMEOUT_MS = 5_000;
/** Concurrent deletes share a group commit. */
const MAX_CONCURRENT_DELETES = 256;
const POSITION_BYTES = 16;
const CURSOR_LIMIT = 2n ** 53n;
/** Set in a cursor once the iteration has passed a lost key. The iteration still returns all other keys, then fails. */
const GAP_FLAG = 2n ** 52n;

function keysLost(consequence: string): RedisError {
  return new RedisError(
    "LOST",
    `${consequence}, because the cluster has keys without an intact copy: run \`dynamokv doctor\``,
  );
}

/**
 * A cursor is the first 52 bits of a position, because some clients store it as a double. The next page
 * starts after all positions with that prefix.
 */
function toCursor(position: Uint8Array): bigint {
  return Buffer.from(position).readBigUInt64BE() >> 12n;
}

function positionAfter(cursor: bigint): Uint8Array {
  const position = Buffer.alloc(POSITION_BYTES, 0xff);
  position.writeBigUInt64BE((cursor << 12n) | 0xfffn);
  return position;
}

async function scan(keyspace: Keyspace, [start, ...options]: readonly Buffer[]): Promise<Reply> {
  const text = start!.toString("latin1");
  if (!/^\d{1,16}$/.test(text) || BigInt(text) >= CURSOR_LIMIT) throw new RedisError("ERR", "invalid cursor");
  const { pattern, count, type } = parseScanOptions(options, "database");
  const deadlineMs = performance.now() + keyspace.node.scanTimeoutMs;
  const limit = Math.max(MIN_PAGE_KEYS, Math.min(count, PAGE_KEYS));
  if (BigInt(text) === GAP_FLAG) throw keysLost("the scan has ended, but may have missed keys");
  const cursor = BigInt(text) % GAP_FLAG;
  // Only its value shows the type of a document.
  const scope: ScanScope = { prefix: prefixOf(pattern), projection: type === undefined ? "keys" : "records" };
  const readPage = (after: Uint8Array | undefined, pageLimit: number): Promise<KeyPage> =>
    keyspace.scanPage(after, pageLimit, deadlineMs, scope);
  const page = await readPage(cursor === 0n ? undefined : positionAfter(cursor), limit);
  const { found, next, hasGap } = await extendToCursorBoundary(page, readPage);
  const bytes = found.reduce((sum, { siblings }) => sum + (siblings[0]?.value.length ?? 0), 0);
  const hasType = await longSteps.map(
    bytes,
    found,
    ({ siblings }) => type === undefined || parseValue(siblings[0]!).type === type,
  );
  const ofType = found.filter((_, i) => hasType[i]);
  const matching = await filterByPattern(
    ofType.map(({ key }) => key),
    pattern,
  );
  const flag = hasGap ? GAP_FLAG : BigInt(text) & GAP_FLAG;
  return [Buffer.from(String(flag | (next === undefined ? 0n : toCursor(next)))), matching];
}

/**
 * Extends a page so that it ends neither between two keys with the same cursor nor at cursor 0, which marks
 * the end of the scan.
 */
async function extendToCursorBoundary(
  first: KeyPage,
  readPage: (after: Uint8Array, limit: number) => Promise<KeyPage>,
): Promise<{ found: KeyPage["records"]; next: Uint8Array | undefined; hasGap: boolean }> {
  const found = [...first.records];
  let { next, hasGap } = first;
  while (next !== undefined) {
    const more = await readPage(next, 1);
    const isAtBoundary =
      more.next !== undefined && toCursor(more.next) !== toCursor(next) && toCursor(next) > 0n;
    if (isAtBoundary) break;
    found.push(...more.records);
    ({ next } = more);
    hasGap ||= more.hasGap;
  }
  return { found, next, hasGap };
}

/** Parses the options of SCAN, HSCAN or SSCAN. */
export function parseScanOptions(
  options: readonly Buffer[],
  target: "database" | CollectionType,
): { pattern: Buffer | undefined; count: number; type: string | undefined; hasValues: boolean } {
  let pattern: Buffer | undefined;
  let count = MIN_PAGE_KEYS;
  let type: string | undefined;
  let hasValues = target === "hash";
  for (let i = 0; i < options.length; i++) {
    const option = toKeyword(options[i]);
    if (option === "NOVALUES") {
      if (target !== "hash") throw new RedisError("ERR", "NOVALUES option can only be used in HSCAN");
      hasValues = false;
      continue;
    }
    const argument = options[++i];
    if (argument === undefined) throw syntaxError();
    if (option === "MATCH") pattern = argument;
    else if (option === "COUNT") count = Number(parseInteger(argument));
    else if (option === "TYPE" && target === "database") type = toKeyword(argument).toLowerCase();
    else throw syntaxError();
    if (count < 1) throw syntaxError();
  }
  return { pattern, count, type, hasValues };
}

/**
 * Calls `visit` for every page of a database, by default the selected one. Only each page has a timeout, so the scan
 * continues for as long as it makes progress.
 */
export async function scanAll(
  keyspace: Keyspace,
  visit: (page: KeyPage) => Promise<void>,
  scope: ScanScope & { readonly database?: number | undefined } = {},
): Promise<Pick<KeyPage, "hasGap">> {
  const read = (after: Uint8Array | undefined): Promise<KeyPage> =>
    keyspace.withScope(
      (scoped) =>
        scoped.scanPage(
          after,
          PAGE_KEYS,
          performance.now() + STEP_TIMEOUT_MS * keyspace.node.timeoutScale,
          scope,
        ),
      scope.database,
    );
  let page = await read(undefined);
  let { hasGap } = page;
  while (page.next !== undefined) {
    // Prefetch the next page. Page reads are throttled, and a flush can delete in the meantime.
    const nextPage = read(page.next);
    // Its error is raised only after `visit` has finished, so that no delete continues after the reply.
    nextPage.catch(() => undefined);
    await visit(page);
    page = await nextPage;
    hasGap ||= page.hasGap;
  }
  await visit(page);
  return { hasGap };
}

/** Like `scanAll`, but fails at a lost key, and at the scan timeout with `advice` as the remedy. */
async function scanKeys(
  keyspace: Keyspace,
  { advice, prefix }: { readonly advice: string; readonly prefix: Uint8Array },
  visit: (keys: readonly Uint8Array[]) => Promise<void>,
): Promise<void> {
  const { scanTimeoutMs } = keyspace.node;
  const deadlineMs = performance.now() + scanTimeoutMs;
  await scanAll(
    keyspace,
    async ({ keys, next, hasGap }) => {
      if (hasGap) throw keysLost("the result could lack keys");
      await visit(keys);
      if (next !== undefined && performance.now() >= deadlineMs)
        throw retryableError(`scan of this database timed out after ${scanTimeoutMs} ms: ${advice}`);
    },
    { prefix },
  );
}

async function listKeys(keyspace: Keyspace, [pattern]: readonly Buffer[]): Promise<Reply> {
  const found: Uint8Array[] = [];
  const replySize = new ReplySizeLimit();
  await scanKeys(keyspace, { advice: "use SCAN", prefix: prefixOf(pattern) }, async (pageKeys) => {
    const matching = await filterByPattern(pageKeys, pattern);
    const bytes = countValueBytes(matching);
    replySize.grow(bytes);
    if (!keyspace.reserve(bytes))
      throw retryableError("node overloaded: not enough memory for a reply of this size");
    // Copy the keys, because a view would keep its entire page in memory.
    found.push(...matching.map((key) => Buffer.from(key)));
  });
  return found;
}

async function countKeys(keyspace: Keyspace): Promise<Reply> {
  let count = 0;
  await scanKeys(
    keyspace,
    { advice: "use `dynamokv bucket stats`", prefix: prefixOf(undefined) },
    async (pageKeys) => void (count += pageKeys.length),
  );
  return count;
}

/**
 * Keys that are written concurrently may survive.
 * @param databases Undefined stands for the selected one.
 */
function flush(
  databases: readonly (number | undefined)[],
): (keyspace: Keyspace, args: readonly Buffer[]) => Promise<Reply> {
  return async (keyspace, args) => {
    if (args.length > 1 || (args.length === 1 && !["ASYNC", "SYNC"].includes(toKeyword(args[0]))))
      throw syntaxError();
    let hasGap = false;
    for (const database of databases) {
      const remove = (key: Uint8Array): Promise<unknown> =>
        keyspace.withScope(
          (scoped) => scoped.remove(key, STEP_TIMEOUT_MS * keyspace.node.timeoutScale),
          database,
        );
      const scanned = await scanAll(
        keyspace,
        async ({ keys }) => void (await mapConcurrently(keys, remove, MAX_CONCURRENT_DELETES)),
        { database },
      );
      hasGap ||= scanned.hasGap;
    }
    if (hasGap) throw keysLost("all readable keys were deleted, but others may remain");
    return "OK";
  };
}

export const SCAN_COMMANDS: Readonly<Record<string, Command>> = {
  SCAN: { arity: -2, keys: "all", permissions: ["read"], run: scan },
  KEYS: { arity: 2, keys: "all", permissions: ["read"], run: listKeys },
  DBSIZE: { arity: 1, keys: "all", permissions: ["read"], run: countKeys },
  FLUSHDB: { arity: -1, keys: "all", permissions: ["write"], run: flush([undefined]) },
  FLUSHALL: {
    arity: -1,
    keys: "all",
    appliesToAllDatabases: true,
    permissions: ["write"],
    run: flush([...BUCKETS.keys()]),
  },
};

/** The same as the maximum key length. */
const MAX_PATTERN_BYTES = 1_024;
const TIME_SLICE_MS = 2;

/** The bytes with which all matches of a glob pattern begin. The nodes skip other keys without reading them. */
function prefixOf(pattern: Uint8Array = new Uint8Array(0)): Uint8Array {
  const prefix: number[] = [];
  for (let at = 0; at < Math.min(pattern.length, MAX_PATTERN_BYTES);) {
    if ([STAR, QUESTION_MARK, OPEN_BRACKET].includes(pattern[at]!)) break;
    at = readElement(pattern, at).end;
    prefix.push(pattern[at - 1]!);
  }
  return Uint8Array.from(prefix);
}

/**
 * Filters `names` by a glob pattern, or returns all of them if it is undefined. Yields to the event loop
 * periodically, because a page can have a megabyte of names.
 */
export async function filterByPattern(
  names: readonly Uint8Array[],
  pattern: Uint8Array | undefined,
): Promise<readonly Uint8Array[]> {
  if (pattern === undefined) return names;
  if (pattern.length > MAX_PATTERN_BYTES)
    throw new RedisError("TOOLARGE", `pattern exceeds the limit of ${MAX_PATTERN_BYTES} bytes`);
  const found: Uint8Array[] = [];
  let sliceStartMs = performance.now();
  const matches = toMatcher(pattern);
  for (const name of names) {
    if (matches(name)) found.push(name);
    if (performance.now() - sliceStartMs < TIME_SLICE_MS) continue;
    await turn();
    sliceStartMs = performance.now();
  }
  return found;
}

/**
 * Compiles a Redis glob pattern: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape a character. Backtracking would take
 * at least the product of the two lengths, and could hang Redis itself (CVE-2022-36021). This is the Shift-And
 * algorithm instead: bit i of the state says that the name so far matches the first i elements other than stars.
 */
export function toMatcher(pattern: Uint8Array): (name: Uint8Array) => boolean {
  const words = (pattern.length >> 5) + 1;
  /** For each byte, the elements that match it. */
  const masks = new Int32Array(256 * words);
  /** The states that are followed by a star. They stay active on any byte. */
  const stars = new Int32Array(words);
  let elements = 0;
  for (let offset = 0; offset < pattern.length;) {
    const [word, bit] = [elements >> 5, 1 << (elements & 31)];
    if (pattern[offset] === STAR) {
      stars[word]! |= bit;
      offset += 1;
      continue;
    }
    const { ranges, isNegated, end } = readElement(pattern, offset);
    for (const [first, last] of ranges)
      for (let byte = first; byte <= last; byte++) masks[byte * words + word]! |= bit;
    if (isNegated) for (let byte = 0; byte < 256; byte++) masks[byte * words + word]! ^= bit;
    elements += 1;
    offset = end;
  }
  const state = new Int32Array(words);
  return (name) => {
    state.fill(0)[0] = 1;
    for (let at = 0; at < name.length; at++) {
      for (let word = 0, mask = name[at]! * words, carry = 0; word < words; word++) {
        const matched = state[word]! & masks[mask + word]!;
        state[word] = (matched << 1) | carry | (state[word]! & stars[word]!);
        carry = matched >>> 31;
      }
    }
    return (state[elements >> 5]! & (1 << (elements & 31))) !== 0;
  };
}

/** The part of a pattern that matches one byte. `end` is the offset after it. */
interface Element {
  readonly ranges: readonly (readonly [first: number, last: number])[];
  readonly isNegated: boolean;
  readonly end: number;
}

function readElement(pattern: Uint8Array, offset: number): Element {
  if (pattern[offset] === OPEN_BRACKET) return readSet(pattern, offset + 1);
  if (pattern[offset] === QUESTION_MARK) return { ranges: [], isNegated: true, end: offset + 1 };
  const at = pattern[offset] === BACKSLASH && offset + 1 < pattern.length ? offset + 1 : offset;
  return { ranges: [[pattern[at]!, pattern[at]!]], isNegated: false, end: at + 1 };
}

/**
 * `offset` points just after the opening bracket. An unclosed set extends to the end of the pattern, as in
 * Redis.
 */
function readSet(pattern: Uint8Array, offset: number): Element {
  const isNegated = pattern[offset] === CARET;
  const ranges: [number, number][] = [];
  let next = isNegated ? offset + 1 : offset;
  for (; next < pattern.length && pattern[next] !== CLOSE_BRACKET; next += 1) {
    if (pattern[next] === BACKSLASH && next + 1 < pattern.length) next += 1;
    const first = pattern[next]!;
    let last = first;
    if (pattern[next + 1] === HYPHEN && next + 2 < pattern.length) {
      next += 2;
      last = pattern[next]!;
    }
    ranges.push([Math.min(first, last), Math.max(first, last)]);
  }
  return { ranges, isNegated, end: next + 1 };
}

const STAR = 42;
const QUESTION_MARK = 63;
const BACKSLASH = 92;
const OPEN_BRACKET = 91;
const CLOSE_BRACKET = 93;
const CARET = 94;
const HYPHEN = 45;
