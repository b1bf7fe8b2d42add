/**
 * A model of conditional writes, with three owners of one key and two other nodes. Links fail, and each end
 * detects the failure at a different time. Records arrive late, and two owners may execute the same delete. A
 * client holds the key as a lock from the OK reply to its SET NX until it sends its DEL.
 */
import { SeededRandom } from "../../../../simulator/world/seeded-random.ts";

/** Each of these mutations breaks the protocol. */
export type Mutation = Partial<
  Record<
    "skipsReadBack" | "usesAnyOwner" | "ignoresOwnValue" | "withdrawsByDelete" | "readsLocallyOnly",
    true
  >
>;

export interface Schedule {
  /** The number of link failures. */
  readonly linkFailures: number;
  /** If true, clients send INCR. Otherwise they send SET NX and DEL. */
  readonly increments: boolean;
}

interface Sibling {
  readonly writeId: number;
  readonly timestamp: number;
  readonly value?: number;
  readonly tombstone?: boolean;
  readonly hasExpired?: boolean;
  /** Whether another owner may execute the same write. */
  readonly mayRunTwice?: boolean;
}

interface Row {
  readonly covered: Set<number>;
  /** Indexed by dot. */
  readonly siblings: Map<number, Sibling>;
  /** The IDs of superseded writes. */
  readonly superseded: Set<number>;
}

type Change = (value: number | undefined) => number | undefined;

const OWNERS = [0, 1, 2];
const NODES = 5;
const TIMEOUT_MS = 100;

const emptyRecord = (): Row => ({ covered: new Set(), siblings: new Map(), superseded: new Set() });
function merge(a: Row, b: Row): Row {
  const superseded = new Set([...a.superseded, ...b.superseded]);
  const siblings = new Map<number, Sibling>();
  for (const [one, other] of [
    [a, b],
    [b, a],
  ] as const)
    for (const [dot, each] of one.siblings)
      if ((other.siblings.has(dot) || !other.covered.has(dot)) && !superseded.has(each.writeId))
        siblings.set(dot, each);
  return { covered: new Set([...a.covered, ...b.covered]), siblings, superseded };
}
const siblingsOf = ({ siblings }: Row) => [...siblings.values()];
const newest = (siblings: Sibling[]) =>
  siblings.reduce<Sibling | undefined>(
    (best, each) => (best === undefined || each.timestamp > best.timestamp ? each : best),
    undefined,
  );
/** The value that a GET returns in a last-write-wins bucket. */
function visibleValue(record: Row) {
  const value = siblingsOf(record).some(({ tombstone }) => tombstone)
    ? undefined
    : newest(siblingsOf(record));
  return value?.hasExpired ? undefined : value;
}

export async function runConditional(
  seed: number,
  mutation: Mutation,
  { linkFailures, increments }: Schedule,
) {
  const rng = SeededRandom.fromSeed(seed);
  const random = () => rng.below(2 ** 30) / 2 ** 30;
  const below = (n: number) => Math.floor(random() * n);
  const rows = OWNERS.map(emptyRecord);
  const events: { time: number; resolve: () => void }[] = [];
  let now = 0;
  let lastDot = 0;
  let lastWriteId = 0;
  let pendingDeletes = 0; // deletes without a response, which may take effect late (as in Redis)
  const sleep = (ms: number) => new Promise<void>((resolve) => events.push({ time: now + ms, resolve }));

  const failures = Array.from({ length: linkFailures }, () => {
    const from = random() * 600;
    const to = from + 50 + random() * 500;
    const detectionDelays = () => [random() * 150, random() * 150];
    return {
      from,
      to,
      ends: [below(NODES), below(NODES)],
      down: detectionDelays().map((ms) => from + ms),
      up: detectionDelays().map((ms) => to + ms),
    };
  });
  const isCut = (a: number, b: number) =>
    a !== b &&
    failures.some(({ from, to, ends }) => ends.includes(a) && ends.includes(b) && now >= from && now < to);
  const considersUp = (self: number, other: number) =>
    self === other ||
    !failures.some(({ ends, down, up }) =>
      [0, 1].some((i) => ends[i] === self && ends[1 - i] === other && now >= down[i]! && now < up[i]!),
    );

  /** Runs `handler` on the other node and returns its result, or undefined if the call times out. */
  async function call<T>(from: number, to: number, handler: () => T | Promise<T>): Promise<T | undefined> {
    if (from !== to) await sleep(1 + random() * 15);
    if (isCut(from, to)) return sleep(TIMEOUT_MS).then(() => undefined);
    const response = await handler();
    if (from !== to) await sleep(1 + random() * 15);
    return isCut(from, to) ? sleep(TIMEOUT_MS).then(() => undefined) : response;
  }
  const firstPeerResponse = <T>(self: number, send: (owner: number) => Promise<T>) =>
    Promise.any(
      OWNERS.filter((each) => each !== self).map(async (each) => (await send(each)) ?? Promise.reject()),
    ).catch(() => undefined);
  /** Reads from this owner and one other, and merges their records. */
  async function read(self: number) {
    const other = await firstPeerResponse(self, (each) => call(self, each, () => rows[each]));
    return other && merge(rows[self]!, other);
  }
  /** Supersedes what `seen` covers. `isStored` is true once two owners have the write. */
  function write(self: number, seen: Row, sibling: Sibling) {
    const dot = ++lastDot;
    const duplicates = siblingsOf(seen).filter(({ mayRunTwice }) => mayRunTwice);
    const superseded = new Set([...seen.superseded, ...duplicates.map(({ writeId }) => writeId)]);
    const record = merge(rows[self]!, {
      covered: new Set([...seen.covered, dot]),
      siblings: new Map([[dot, sibling]]),
      superseded,
    });
    const store = (each: number) => Boolean((rows[each] = merge(rows[each]!, record)));
    store(self);
    const stored = firstPeerResponse(self, async (each) => {
      const isStored = await call(self, each, () => store(each));
      if (!isStored) void sleep(1500).then(() => store(each)); // hinted handoff
      return isStored;
    });
    return stored.then((isStored) => ({ isStored, dot }));
  }

  /** Executes one request on one owner. */
  async function execute(self: number, change: Change) {
    const writeId = ++lastWriteId;
    const seen = mutation.readsLocallyOnly ? rows[self] : await read(self);
    if (seen === undefined) return "retry";
    const row = (rows[self] = merge(rows[self]!, seen));
    const value = change(visibleValue(row)?.value);
    if (value === undefined) return "no";
    const timestamp = Math.max(now, (newest(siblingsOf(row))?.timestamp ?? 0) + 1);
    const { isStored, dot } = await write(self, row, { writeId, value, timestamp });
    if (!isStored) return "maybe";
    if (increments || mutation.skipsReadBack) return "yes";
    const after = await read(self);
    if (after === undefined) return "maybe";
    const isOwnVisible = mutation.ignoresOwnValue || visibleValue(after)?.writeId === writeId;
    if (
      isOwnVisible &&
      siblingsOf(after).every((each) => each.writeId === writeId || each.tombstone || each.hasExpired)
    )
      return "yes";
    const ownWrite = { ...emptyRecord(), covered: new Set([...row.covered, dot]) };
    const withdrawal = mutation.withdrawsByDelete
      ? { tombstone: true, timestamp }
      : { hasExpired: true, timestamp: 0 };
    await write(self, ownWrite, { writeId: ++lastWriteId, ...withdrawal });
    return "retry";
  }
  /** Sends a request from a random node to the first owner that this node considers up, without failover. */
  function sendRequest(change: Change) {
    const receiver = below(NODES);
    const owner = mutation.usesAnyOwner ? below(3) : OWNERS.find((each) => considersUp(receiver, each));
    const isSlow = random() < 0.1;
    return owner === undefined
      ? Promise.resolve("retry")
      : call(receiver, owner, () => sleep(isSlow ? random() * 300 : 0).then(() => execute(owner, change)));
  }
  async function release() {
    const owner = below(3);
    const seen = await read(owner);
    if (seen === undefined) return;
    const tombstone = {
      writeId: ++lastWriteId,
      tombstone: true,
      timestamp: Math.max(now, (newest(siblingsOf(seen))?.timestamp ?? 0) + 1),
    };
    const isTwice = random() < 0.2;
    if (isTwice) void sleep(random() * 300).then(() => write(owner, seen, tombstone));
    pendingDeletes += 1;
    const { isStored } = await write(isTwice ? (owner + 1) % 3 : owner, seen, {
      ...tombstone,
      mayRunTwice: isTwice,
    });
    if (isStored) pendingDeletes -= 1;
  }

  let holders = 0;
  const result = { twoHolders: 0, afterPendingDelete: 0, yes: 0, maybe: 0 };
  const client = async () => {
    await sleep(random() * 300);
    for (let tries = 0; tries < 6; tries++) {
      const response = await sendRequest(
        increments ? (value = 0) => value + 1 : (value) => (value === undefined ? 1 : undefined),
      );
      if (response === "yes") result.yes += 1;
      if (response === "maybe" || response === undefined) result.maybe += 1;
      if (response === "yes" && !increments) {
        if (++holders > 1) result[pendingDeletes > 0 ? "afterPendingDelete" : "twoHolders"] = 1;
        await sleep(random() * 100);
        holders -= 1;
        await release();
      }
      await sleep(random() * 60);
    }
  };
  for (let i = 0; i < 4; i++) void client();
  await new Promise((done) => setImmediate(done));
  while (events.length > 0) {
    let next = 0;
    for (let i = 1; i < events.length; i++) if (events[i]!.time < events[next]!.time) next = i;
    const { time, resolve } = events.splice(next, 1)[0]!;
    now = time;
    resolve();
    await new Promise((done) => setImmediate(done));
  }
  const total = visibleValue(rows.reduce(merge))?.value ?? 0;
  return {
    ...result,
    lost: Math.max(0, result.yes - total),
    tooMany: Math.max(0, total - result.yes - result.maybe),
  };
}
