/**
 * A model of conditional writes, with three owners of one key and two other nodes. Links fail, and each end
 * detects the failure at a different time. Records arrive late, and two owners may execute the same delete. A
 * client holds the key as a lock from the OK reply to its SET NX until it sends its DEL.
 */
import { SeededRandom } from "../../../../simulator/world/seeded-random.ts";

/** Each of these mutations breaks the protocol. */
export type WrongRule = Partial<
  Record<
    "looksOnce" | "asksAnyOwner" | "looksForOthersAlone" | "withdrawsByDelete" | "readsItselfAlone",
    true
  >
>;

export interface Schedule {
  /** The number of link failures. */
  readonly breaks: number;
  /** If true, clients send INCR. Otherwise they send SET NX and DEL. */
  readonly counts: boolean;
}

interface Sibling {
  readonly name: number;
  readonly stamp: number;
  readonly value?: number;
  readonly tombstone?: boolean;
  readonly hasExpired?: boolean;
  /** Whether another owner may execute the same write. */
  readonly again?: boolean;
}

interface Row {
  readonly covered: Set<number>;
  /** Indexed by dot. */
  readonly siblings: Map<number, Sibling>;
  /** The IDs of superseded writes. */
  readonly replaced: Set<number>;
}

type Change = (value: number | undefined) => number | undefined;

const OWNERS = [0, 1, 2];
const NODES = 5;
const SILENT_MS = 100;

const emptyRecord = (): Row => ({ covered: new Set(), siblings: new Map(), replaced: new Set() });
function merge(a: Row, b: Row): Row {
  const replaced = new Set([...a.replaced, ...b.replaced]);
  const siblings = new Map<number, Sibling>();
  for (const [one, other] of [
    [a, b],
    [b, a],
  ] as const)
    for (const [dot, each] of one.siblings)
      if ((other.siblings.has(dot) || !other.covered.has(dot)) && !replaced.has(each.name))
        siblings.set(dot, each);
  return { covered: new Set([...a.covered, ...b.covered]), siblings, replaced };
}
const all = ({ siblings }: Row) => [...siblings.values()];
const newest = (siblings: Sibling[]) =>
  siblings.reduce<Sibling | undefined>(
    (best, each) => (best === undefined || each.stamp > best.stamp ? each : best),
    undefined,
  );
/** The value that a GET returns in a last-write-wins bucket. */
function shown(record: Row) {
  const value = all(record).some(({ tombstone }) => tombstone) ? undefined : newest(all(record));
  return value?.hasExpired ? undefined : value;
}

export async function runConditional(seed: number, rule: WrongRule, { breaks, counts }: Schedule) {
  const luck = SeededRandom.ofSeed(seed);
  const random = () => luck.below(2 ** 30) / 2 ** 30;
  const below = (n: number) => Math.floor(random() * n);
  const rows = OWNERS.map(emptyRecord);
  const events: { time: number; resolve: () => void }[] = [];
  let now = 0;
  let dots = 0;
  let names = 0;
  let unanswered = 0; // deletes without a response, which may take effect late (as in Redis)
  const sleep = (ms: number) => new Promise<void>((resolve) => events.push({ time: now + ms, resolve }));

  const broken = Array.from({ length: breaks }, () => {
    const from = random() * 600;
    const to = from + 50 + random() * 500;
    const late = () => [random() * 150, random() * 150];
    return {
      from,
      to,
      ends: [below(NODES), below(NODES)],
      down: late().map((ms) => from + ms),
      up: late().map((ms) => to + ms),
    };
  });
  const isCut = (a: number, b: number) =>
    a !== b &&
    broken.some(({ from, to, ends }) => ends.includes(a) && ends.includes(b) && now >= from && now < to);
  const believesUp = (self: number, other: number) =>
    self === other ||
    !broken.some(({ ends, down, up }) =>
      [0, 1].some((i) => ends[i] === self && ends[1 - i] === other && now >= down[i]! && now < up[i]!),
    );

  /** Runs `handler` on the other node and returns its result, or undefined if the call times out. */
  async function call<T>(from: number, to: number, act: () => T | Promise<T>): Promise<T | undefined> {
    if (from !== to) await sleep(1 + random() * 15);
    if (isCut(from, to)) return sleep(SILENT_MS).then(() => undefined);
    const answer = await act();
    if (from !== to) await sleep(1 + random() * 15);
    return isCut(from, to) ? sleep(SILENT_MS).then(() => undefined) : answer;
  }
  const firstOther = <T>(self: number, askOne: (owner: number) => Promise<T>) =>
    Promise.any(
      OWNERS.filter((each) => each !== self).map(async (each) => (await askOne(each)) ?? Promise.reject()),
    ).catch(() => undefined);
  /** Reads from this owner and one other, and merges their records. */
  async function read(self: number) {
    const other = await firstOther(self, (each) => call(self, each, () => rows[each]));
    return other && merge(rows[self]!, other);
  }
  /** Supersedes what `seen` covers. `isStored` is true once two owners have the write. */
  function write(self: number, seen: Row, sibling: Sibling) {
    const dot = ++dots;
    const gone = all(seen).filter(({ again }) => again);
    const replaced = new Set([...seen.replaced, ...gone.map(({ name }) => name)]);
    const record = merge(rows[self]!, {
      covered: new Set([...seen.covered, dot]),
      siblings: new Map([[dot, sibling]]),
      replaced,
    });
    const store = (each: number) => Boolean((rows[each] = merge(rows[each]!, record)));
    store(self);
    const stored = firstOther(self, async (each) => {
      const isStored = await call(self, each, () => store(each));
      if (!isStored) void sleep(1500).then(() => store(each)); // hinted handoff
      return isStored;
    });
    return stored.then((isStored) => ({ isStored, dot }));
  }

  /** Executes one request on one owner. */
  async function decide(self: number, change: Change) {
    const name = ++names;
    const seen = rule.readsItselfAlone ? rows[self] : await read(self);
    if (seen === undefined) return "again";
    const row = (rows[self] = merge(rows[self]!, seen));
    const value = change(shown(row)?.value);
    if (value === undefined) return "no";
    const stamp = Math.max(now, (newest(all(row))?.stamp ?? 0) + 1);
    const { isStored, dot } = await write(self, row, { name, value, stamp });
    if (!isStored) return "maybe";
    if (counts || rule.looksOnce) return "yes";
    const after = await read(self);
    if (after === undefined) return "maybe";
    const isThere = rule.looksForOthersAlone || shown(after)?.name === name;
    if (isThere && all(after).every((each) => each.name === name || each.tombstone || each.hasExpired))
      return "yes";
    const own = { ...emptyRecord(), covered: new Set([...row.covered, dot]) };
    const withdrawal = rule.withdrawsByDelete ? { tombstone: true, stamp } : { hasExpired: true, stamp: 0 };
    await write(self, own, { name: ++names, ...withdrawal });
    return "again";
  }
  /** Sends a request from a random node to the first owner that this node considers up, without failover. */
  function ask(change: Change) {
    const asked = below(NODES);
    const owner = rule.asksAnyOwner ? below(3) : OWNERS.find((each) => believesUp(asked, each));
    const isSlow = random() < 0.1;
    return owner === undefined
      ? Promise.resolve("again")
      : call(asked, owner, () => sleep(isSlow ? random() * 300 : 0).then(() => decide(owner, change)));
  }
  async function release() {
    const owner = below(3);
    const seen = await read(owner);
    if (seen === undefined) return;
    const tombstone = {
      name: ++names,
      tombstone: true,
      stamp: Math.max(now, (newest(all(seen))?.stamp ?? 0) + 1),
    };
    const isTwice = random() < 0.2;
    if (isTwice) void sleep(random() * 300).then(() => write(owner, seen, tombstone));
    unanswered += 1;
    const { isStored } = await write(isTwice ? (owner + 1) % 3 : owner, seen, {
      ...tombstone,
      again: isTwice,
    });
    if (isStored) unanswered -= 1;
  }

  let holders = 0;
  const result = { twoHolders: 0, afterOpenDelete: 0, yes: 0, maybe: 0 };
  const client = async () => {
    await sleep(random() * 300);
    for (let tries = 0; tries < 6; tries++) {
      const answer = await ask(
        counts ? (value = 0) => value + 1 : (value) => (value === undefined ? 1 : undefined),
      );
      if (answer === "yes") result.yes += 1;
      if (answer === "maybe" || answer === undefined) result.maybe += 1;
      if (answer === "yes" && !counts) {
        if (++holders > 1) result[unanswered > 0 ? "afterOpenDelete" : "twoHolders"] = 1;
        await sleep(random() * 100);
        holders -= 1;
        await release();
      }
      await sleep(random() * 60);
    }
  };
  for (let i = 0; i < 4; i++) void client();
  await new Promise((go) => setImmediate(go));
  while (events.length > 0) {
    let next = 0;
    for (let i = 1; i < events.length; i++) if (events[i]!.time < events[next]!.time) next = i;
    const { time, resolve } = events.splice(next, 1)[0]!;
    now = time;
    resolve();
    await new Promise((go) => setImmediate(go));
  }
  const total = shown(rows.reduce(merge))?.value ?? 0;
  return {
    ...result,
    lost: Math.max(0, result.yes - total),
    tooMany: Math.max(0, total - result.yes - result.maybe),
  };
}
