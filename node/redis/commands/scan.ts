import { setImmediate as turn } from "node:timers/promises";
import { BUCKETS, busy, type KeyPage, type Keys, LongAnswer, type WalkScope } from "../keyspace.ts";
import { BUFFER_BYTES, RedisError, type Reply } from "../resp.ts";
import { type Command, forEachOf, integerOf, syntaxError, wordOf } from "./command.ts";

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
const STEP_MS = 5_000;
/** Concurrent deletes share a group commit. */
const DELETES_AT_ONCE = 256;
const POSITION_BYTES = 16;
const CURSORS = 2n ** 53n;

/**
 * A cursor is the first 53 bits of a position, because some clients store it as a double. The next page
 * starts after all positions with that prefix.
 */
function cursorOf(position: Uint8Array): bigint {
  return Buffer.from(position).readBigUInt64BE() >> 11n;
}

function positionAfter(cursor: bigint): Uint8Array {
  const position = Buffer.alloc(POSITION_BYTES, 0xff);
  position.writeBigUInt64BE((cursor << 11n) | 0x7ffn);
  return position;
}

async function scan(keys: Keys, [start, ...options]: readonly Buffer[]): Promise<Reply> {
  const text = start!.toString("latin1");
  if (!/^\d{1,16}$/.test(text) || BigInt(text) >= CURSORS) throw new RedisError("ERR", "invalid cursor");
  const { pattern, count, isOtherType } = scanOptions(options);
  const untilMs = performance.now() + keys.node.maxWalkMs;
  const limit = Math.max(MIN_PAGE_KEYS, Math.min(count, PAGE_KEYS));
  const cursor = BigInt(text);
  const page = await keys.page(cursor === 0n ? undefined : positionAfter(cursor), limit, untilMs);
  const { found, next } = await endedBetweenCursors(keys, page, untilMs);
  const shown = isOtherType ? [] : await matchingOf(found, pattern);
  return [Buffer.from(next === undefined ? "0" : String(cursorOf(next))), shown];
}

/**
 * Extends a page so that it ends neither between two keys with the same cursor nor at cursor 0, which marks
 * the end of the scan.
 */
async function endedBetweenCursors(
  keys: Keys,
  { keys: first, next: end }: KeyPage,
  untilMs: number,
): Promise<{ found: readonly Uint8Array[]; next: Uint8Array | undefined }> {
  const found = [...first];
  let next = end;
  while (next !== undefined) {
    const more = await keys.page(next, 1, untilMs);
    const isClean = more.next !== undefined && cursorOf(more.next) !== cursorOf(next) && cursorOf(next) > 0n;
    if (isClean) break;
    found.push(...more.keys);
    ({ next } = more);
  }
  return { found, next };
}

function scanOptions(options: readonly Buffer[]): {
  pattern: Buffer | undefined;
  count: number;
  isOtherType: boolean;
} {
  let pattern: Buffer | undefined;
  let count = MIN_PAGE_KEYS;
  let isOtherType = false;
  if (options.length % 2 === 1) throw syntaxError();
  for (let at = 0; at < options.length; at += 2) {
    const argument = options[at + 1]!;
    const word = wordOf(options[at]);
    if (word === "MATCH") pattern = argument;
    else if (word === "COUNT") count = integerOf(argument);
    else if (word === "TYPE") isOtherType = wordOf(argument) !== "STRING";
    else throw syntaxError();
  }
  if (count < 1) throw syntaxError();
  return { pattern, count, isOtherType };
}

/** Calls `visit` for every page of a database. `advice` supplies the remedy for the timeout error. */
async function walk(
  keys: Keys,
  advice: () => string,
  visit: (page: KeyPage) => Promise<void>,
  scope: WalkScope = {},
): Promise<void> {
  const untilMs = performance.now() + keys.node.maxWalkMs;
  const read = (after: Uint8Array | undefined): Promise<KeyPage> =>
    keys.briefly((own) => own.page(after, PAGE_KEYS, performance.now() + STEP_MS, scope));
  let page = await read(undefined);
  while (page.next !== undefined) {
    // Prefetch the next page. Page reads are throttled, and a flush can delete in the meantime.
    const coming = read(page.next);
    // Its error is raised only after `visit` has finished, so that no delete continues after the reply.
    coming.catch(() => undefined);
    await visit(page);
    if (performance.now() >= untilMs)
      throw busy(`${keys.node.maxWalkMs} ms are not enough for this database: ${advice()}`);
    page = await coming;
  }
  await visit(page);
}

async function listKeys(keys: Keys, [pattern]: readonly Buffer[]): Promise<Reply> {
  const found: Uint8Array[] = [];
  const answer = new LongAnswer();
  await walk(
    keys,
    () => "use SCAN",
    async ({ keys: some }) => {
      const matching = await matchingOf(some, pattern);
      const bytes = matching.reduce((sum, { length }) => sum + length, 0);
      answer.grow(bytes);
      keys.hold(bytes + matching.length * BUFFER_BYTES);
      // Copy the keys, because a view would keep its entire page in memory.
      found.push(...matching.map((key) => Buffer.from(key)));
    },
  );
  return found;
}

async function countKeys(keys: Keys): Promise<Reply> {
  let count = 0;
  await walk(
    keys,
    () => "use `dynamokv count`",
    async ({ keys: some }) => void (count += some.length),
  );
  return count;
}

/**
 * Deletes only from the buckets that back Redis databases. Keys that are written concurrently may survive.
 */
function flush(scope: WalkScope): Command["run"] {
  return async (keys, args) => {
    if (args.length > 1 || (args.length === 1 && !["ASYNC", "SYNC"].includes(wordOf(args[0]))))
      throw syntaxError();
    let deleted = 0;
    // The page includes each record's context, so the delete needs no additional read.
    const remove = async (record: KeyPage["records"][number]): Promise<void> => {
      const database = BUCKETS.findIndex((each) => each.equals(record.bucket));
      if (database === -1) return;
      await keys.briefly((own) => own.remove(record.key, record, STEP_MS), database);
      deleted += 1;
    };
    await walk(
      keys,
      () => `${deleted} keys are deleted, send it again for the rest`,
      async ({ records }) => void (await forEachOf(records, remove, DELETES_AT_ONCE)),
      { ...scope, shows: "outlines" },
    );
    return "OK";
  };
}

export const WALK_COMMANDS: Readonly<Record<string, Command>> = {
  SCAN: { arity: -2, keys: "all", rights: ["read"], run: scan },
  KEYS: { arity: 2, keys: "all", rights: ["read"], run: listKeys },
  DBSIZE: { arity: 1, keys: "all", rights: ["read"], run: countKeys },
  FLUSHDB: { arity: -1, keys: "all", rights: ["write"], run: flush({ isOfAllBuckets: false }) },
  FLUSHALL: {
    arity: -1,
    keys: "all",
    isForAllDatabases: true,
    rights: ["write"],
    run: flush({ isOfAllBuckets: true }),
  },
};

/** The same as the maximum key length. */
const MAX_PATTERN_BYTES = 1_024;
const MAX_TURN_MS = 2;

/**
 * Filters `names` by a glob pattern, or returns all of them if it is undefined. Yields to the event loop
 * periodically, because the longest patterns take a millisecond per name.
 */
export async function matchingOf(
  names: readonly Uint8Array[],
  pattern: Uint8Array | undefined,
): Promise<readonly Uint8Array[]> {
  if (pattern === undefined) return names;
  if (pattern.length > MAX_PATTERN_BYTES)
    throw new RedisError("TOOLARGE", `a pattern has at most ${MAX_PATTERN_BYTES} bytes`);
  const found: Uint8Array[] = [];
  let sinceMs = performance.now();
  for (const name of names) {
    if (matches(pattern, name)) found.push(name);
    if (performance.now() - sinceMs < MAX_TURN_MS) continue;
    await turn();
    sinceMs = performance.now();
  }
  return found;
}

/**
 * Matches a name against a Redis glob pattern: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape a character. It
 * backtracks only to the most recent star, so the time is bounded by the product of the two lengths.
 * Unbounded backtracking could hang Redis itself (CVE-2022-36021).
 */
export function matches(pattern: Uint8Array, name: Uint8Array): boolean {
  let [at, inName] = [0, 0];
  let star: { readonly after: number; inName: number } | undefined;
  while (inName < name.length || at < pattern.length) {
    if (pattern[at] === STAR) {
      at += 1;
      star = { after: at, inName };
      continue;
    }
    const next = inName < name.length ? afterMatch(pattern, at, name[inName]!) : undefined;
    if (next !== undefined) {
      at = next;
      inName += 1;
    } else if (star !== undefined && star.inName < name.length) {
      star.inName += 1;
      ({ after: at, inName } = star);
    } else {
      return false;
    }
  }
  return true;
}

/**
 * Returns the offset after the pattern element at `offset` if that element matches `byte`, and otherwise
 * undefined.
 */
function afterMatch(pattern: Uint8Array, at: number, byte: number): number | undefined {
  switch (pattern[at]) {
    case undefined:
      return undefined;
    case QUESTION_MARK:
      return at + 1;
    case BACKSLASH:
      if (at + 1 === pattern.length) return byte === BACKSLASH ? at + 1 : undefined;
      return pattern[at + 1] === byte ? at + 2 : undefined;
    case OPENING:
      return afterSet(pattern, at + 1, byte);
    default:
      return pattern[at] === byte ? at + 1 : undefined;
  }
}

/**
 * `offset` points just after the opening bracket. An unclosed set extends to the end of the pattern, as in
 * Redis.
 */
function afterSet(pattern: Uint8Array, at: number, byte: number): number | undefined {
  const isNegated = pattern[at] === CARET;
  let isIn = false;
  let next = isNegated ? at + 1 : at;
  for (; next < pattern.length && pattern[next] !== CLOSING; next += 1) {
    if (pattern[next] === BACKSLASH && next + 1 < pattern.length) next += 1;
    const first = pattern[next]!;
    let last = first;
    if (pattern[next + 1] === HYPHEN && next + 2 < pattern.length) {
      next += 2;
      last = pattern[next]!;
    }
    if (byte >= Math.min(first, last) && byte <= Math.max(first, last)) isIn = true;
  }
  return isIn === isNegated ? undefined : Math.min(next + 1, pattern.length);
}

const STAR = 42;
const QUESTION_MARK = 63;
const BACKSLASH = 92;
const OPENING = 91;
const CLOSING = 93;
const CARET = 94;
const HYPHEN = 45;
