import { expect } from "chai";
import * as fc from "fast-check";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { isRemovedByExpiry } from "../../../../../node/core/version/kind.ts";
import { NO_EXPIRY, mergeLifetimes } from "../../../../../node/core/version/lifetime.ts";
import {
  recordVisibleUntil,
  emptyRecord,
  removableAt,
  keepSiblings,
  type KeyRecord,
  merge,
  put,
  renewRecord,
} from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  covers,
  emptyVectorClock,
  join,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { CLIENTS, faultySchedules, REPLICAS, schedulesWithRetries } from "./arbitrary-schedule.ts";
import { EXPIRY_RULES, runExpiry, EXPIRY_MUTANTS } from "./expiry-model.ts";
import { Schedule, productionRules, type Step, visibleIds } from "./schedule.ts";

const RUNS = { numRuns: scaled(100) };

function runSchedule(steps: readonly Step[]): Schedule {
  return new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: productionRules }).run(steps);
}

/** The encoding is canonical, so equal records have equal bytes. */
function bytesOf(record: KeyRecord): string {
  return Buffer.from(encodeRecord(record)).toString("hex");
}

/** Three records from one schedule, each of which a replica stored or a client read at some point. */
const reachableTriples = fc
  .tuple(schedulesWithRetries, fc.nat(), fc.nat(), fc.nat())
  .map(([steps, ...picks]) => {
    const { records } = runSchedule(steps);
    const [a, b, c] = picks.map((pick) => records[pick % records.length]!);
    return { a: a!, b: b!, c: c! };
  });

describe("merge of reachable records, including after faults and retries", () => {
  it("is commutative", async () => {
    await fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        expect(bytesOf(merge(a, b))).to.equal(bytesOf(merge(b, a)));
      }),
      RUNS,
    );
  });

  it("is associative", async () => {
    await fc.assert(
      fc.property(reachableTriples, ({ a, b, c }) => {
        expect(bytesOf(merge(merge(a, b), c))).to.equal(bytesOf(merge(a, merge(b, c))));
      }),
      RUNS,
    );
  });

  it("is idempotent, and absorbs a record that it has already merged", async () => {
    await fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        expect(bytesOf(merge(a, a))).to.equal(bytesOf(a));
        expect(bytesOf(merge(merge(a, b), b))).to.equal(bytesOf(merge(a, b)));
      }),
      RUNS,
    );
  });

  it("keeps siblings sorted, with unique dots that the vector clock covers", async () => {
    await fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        const merged = merge(a, b);
        expect(bytesOf(decodeRecord(encodeRecord(merged)))).to.equal(bytesOf(merged));
      }),
      RUNS,
    );
  });
});

describe("a key under random schedules with lost rows, rolled-back disks and failed commits", () => {
  it("drops a write only for one that has seen it, and never returns false siblings", async () => {
    await fc.assert(
      fc.property(faultySchedules, (steps) => {
        const { lost, falseSiblings } = runSchedule(steps);
        expect({ lost, falseSiblings }).to.deep.equal({ lost: 0, falseSiblings: 0 });
      }),
      RUNS,
    );
  });

  it("loses no write if clients retry on other coordinators", async () => {
    await fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        expect(runSchedule(steps).lost).to.equal(0);
      }),
      RUNS,
    );
  });

  it("never allocates a dot twice", async () => {
    await fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        expect(runSchedule(steps).repeatedDots).to.equal(0);
      }),
      RUNS,
    );
  });

  it("returns a put's context as the client's context plus exactly the new dot", async () => {
    await fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        const { putContexts, writes } = runSchedule(steps);
        for (const { seen, dot, context } of putContexts) {
          for (const write of writes) {
            const isOwnDot = write.dot.actor === dot.actor && write.dot.n === dot.n;
            expect(covers(context, write.dot)).to.equal(isOwnDot || covers(seen, write.dot));
          }
        }
      }),
      RUNS,
    );
  });

  it("never lets a record or a get's context cover a write that none of its values' writers had seen", async () => {
    await fc.assert(
      fc.property(faultySchedules, (steps) => {
        const schedule = runSchedule(steps);
        for (const record of schedule.records) expect(schedule.findOverclaimedDots(record)).to.deep.equal([]);
      }),
      RUNS,
    );
  });

  it("converges once every replica has merged every other", async () => {
    await fc.assert(
      fc.property(
        schedulesWithRetries,
        fc.shuffledSubarray([0, 1, 2, 3], { minLength: REPLICAS }),
        (steps, order) => {
          const { replicas } = runSchedule(steps);
          const inOrder = replicas.map(({ record }) => record).reduce(merge);
          const shuffled = order.map((i) => replicas[i]!.record).reduceRight(merge);
          expect(bytesOf(shuffled)).to.equal(bytesOf(inOrder));
        },
      ),
      RUNS,
    );
  });

  it("returns each request once", async () => {
    await fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        for (const record of runSchedule(steps).records) {
          const ids = visibleIds(record);
          expect(ids).to.deep.equal([...new Set(ids)]);
        }
      }),
      RUNS,
    );
  });

  it("joins the vector clocks on merge, so that the context of a merged read covers every dot of its inputs", async () => {
    await fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        const merged = merge(a, b);
        for (const { dot } of [...a.siblings, ...b.siblings])
          expect(covers(merged.vectorClock, dot)).to.equal(true);
        const joined: VectorClock = join(a.vectorClock, b.vectorClock);
        for (const { dot } of merged.siblings) expect(withDot(joined, dot)).to.deep.equal(joined);
      }),
      RUNS,
    );
  });
});

const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };
const NOW_MS = 1_000_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

interface WriteOptions {
  readonly seen?: KeyRecord;
  readonly ttlMs?: number;
  readonly maxAgeMs?: number;
  readonly tombstone?: boolean;
  readonly expiredBeforeMs?: number;
}

/** The n-th write, at NOW_MS + n. */
function withWrite(
  record: KeyRecord,
  n: number,
  { seen, ttlMs, maxAgeMs, tombstone = false, expiredBeforeMs }: WriteOptions,
) {
  const atMs = NOW_MS + n;
  const expiresAtMs = atMs + (ttlMs ?? 0);
  const expiry =
    ttlMs === undefined
      ? undefined
      : { expiresAtMs, renewableUntilMs: maxAgeMs === undefined ? 0 : atMs + maxAgeMs };
  const value = {
    tombstone,
    value: tombstone ? new Uint8Array(0) : key.key,
    contentType: "",
    modifiedMs: atMs,
    requestHash: "",
    expiry,
  };
  return put(record, {
    seen: seen?.vectorClock ?? emptyVectorClock,
    seenUntilMs: seen === undefined ? 0 : recordVisibleUntil(seen),
    dot: { actor: `${n.toString(16).padStart(16, "0")}#1` as ActorId, n: 1 },
    value,
    expiredBeforeMs,
  });
}

const empty = emptyRecord(key);
const session = withWrite(empty, 1, { ttlMs: HOUR_MS, maxAgeMs: 12 * HOUR_MS });
const nonExpiring = withWrite(empty, 2, {});

describe("the lifetime of a record", () => {
  it("ends when its value expires if that value superseded nothing", () => {
    expect(removableAt(session)).to.equal(NOW_MS + 1 + HOUR_MS);
    expect(recordVisibleUntil(session)).to.equal(NOW_MS + 1 + 12 * HOUR_MS);
    expect(removableAt(nonExpiring)).to.equal(Infinity);
    expect(removableAt({ ...session, siblings: [] })).to.equal(Infinity);
  });

  it("lasts until no replica can return a superseded value, even if only the client had read that value", () => {
    const changed = withWrite(empty, 3, { seen: session, ttlMs: HOUR_MS });
    expect(removableAt(changed)).to.equal(NOW_MS + 1 + 12 * HOUR_MS);
    const short = withWrite(empty, 4, { seen: nonExpiring, ttlMs: 10 });
    expect(removableAt(short)).to.equal(Infinity);
    const again = withWrite(short, 5, { seen: short, ttlMs: 10 });
    expect(removableAt(again)).to.equal(Infinity);
  });

  it("lasts at least until the delete for a tombstone, and forever if the deleted value had no expiry", () => {
    expect(removableAt(withWrite(empty, 3, { tombstone: true }))).to.equal(NOW_MS + 3);
    expect(removableAt(withWrite(session, 3, { seen: session, tombstone: true }))).to.equal(
      recordVisibleUntil(session),
    );
    expect(removableAt(withWrite(nonExpiring, 3, { seen: nonExpiring, tombstone: true }))).to.equal(Infinity);
  });

  it("needs no GC round if it ends within a day after its last value expires", () => {
    expect(isRemovedByExpiry(withWrite(session, 3, { seen: session, tombstone: true }))).to.equal(true);
    expect(isRemovedByExpiry(withWrite(nonExpiring, 3, { seen: nonExpiring, tombstone: true }))).to.equal(
      false,
    );
    const long = withWrite(empty, 4, { ttlMs: HOUR_MS, maxAgeMs: 30 * DAY_MS });
    expect(isRemovedByExpiry(long)).to.equal(true);
    expect(isRemovedByExpiry(withWrite(long, 5, { seen: long, tombstone: true }))).to.equal(false);
  });

  it("still covers the concurrent tombstones that a put drops", () => {
    const deletes = [
      withWrite(empty, 3, { seen: nonExpiring, tombstone: true }),
      withWrite(empty, 4, { tombstone: true }),
    ];
    const after = withWrite(deletes.reduce(merge), 5, { ttlMs: 10 });
    expect(after.siblings.map(({ modifiedMs }) => modifiedMs - NOW_MS)).to.deep.equal([5]);
    expect(removableAt(after)).to.equal(Infinity);
  });

  it("is not extended by expired siblings, because a put drops them", () => {
    const old = withWrite(empty, 1, { ttlMs: 10 });
    expect(withWrite(old, 2, { ttlMs: HOUR_MS }).siblings).to.have.length(2);
    const after = withWrite(old, 2, { ttlMs: HOUR_MS, expiredBeforeMs: NOW_MS + 11 });
    expect(after.siblings.map(({ modifiedMs }) => modifiedMs)).to.deep.equal([NOW_MS + 2]);
  });
});

describe("a renewal", () => {
  it("extends the visible values up to the put's maximum age, without allocating a dot", () => {
    const both = withWrite(session, 2, { ttlMs: 10 });
    const later = renewRecord(both, NOW_MS + 100, NOW_MS + 2 * HOUR_MS);
    expect(later.vectorClock).to.equal(both.vectorClock);
    expect(later.siblings.map(({ lifetime }) => lifetime.expiresAtMs)).to.deep.equal([
      NOW_MS + 2 * HOUR_MS,
      NOW_MS + 12,
    ]);
    const atMaxAge = renewRecord(session, NOW_MS + 100, NOW_MS + DAY_MS);
    expect(removableAt(atMaxAge)).to.equal(recordVisibleUntil(session));
    expect(renewRecord(atMaxAge, NOW_MS + 100, NOW_MS + HOUR_MS).siblings).to.deep.equal(atMaxAge.siblings);
  });

  it("never resurrects a value that a delete has seen, in either merge order", () => {
    const deleted = withWrite(session, 3, { seen: session, tombstone: true });
    const renewedRecord = renewRecord(session, NOW_MS + 100, NOW_MS + 10 * HOUR_MS);
    for (const merged of [merge(deleted, renewedRecord), merge(renewedRecord, deleted)]) {
      expect(keepSiblings.visible(merged, NOW_MS)).to.deep.equal([]);
      expect(removableAt(merged)).to.be.at.least(removableAt(renewedRecord));
    }
  });
});

describe("a merge of equal dots", () => {
  it("keeps the maximum of each lifetime field, in either order", () => {
    const renewedRecord = renewRecord(session, NOW_MS + 100, NOW_MS + 2 * HOUR_MS);
    expect(merge(session, renewedRecord)).to.deep.equal(renewedRecord);
    expect(merge(renewedRecord, session)).to.deep.equal(renewedRecord);
    const [one, other] = [
      { expiresAtMs: 1, renewableUntilMs: 9, retainUntilMs: 3 },
      { expiresAtMs: 2, renewableUntilMs: 5, retainUntilMs: 2 },
    ];
    const both = { expiresAtMs: 2, renewableUntilMs: 9, retainUntilMs: 3 };
    expect(mergeLifetimes(one, other)).to.deep.equal(both);
    expect(mergeLifetimes(other, one)).to.deep.equal(both);
    expect(mergeLifetimes(one, NO_EXPIRY)).to.equal(NO_EXPIRY);
  });
});

describe("removal by expiry", () => {
  const SEEDS = 1_000;
  /** Two mutants fail in few schedules, so their search starts near the first failing seed. */
  const firstSeed: Readonly<Record<string, number>> = {
    "the bound ignores renewals": 1_500,
    "GC trusts a single wrong clock": 1_850,
  };

  it("resurrects nothing and loses nothing", () => {
    for (let seed = 1; seed <= SEEDS; seed++) expect(runExpiry(seed), `seed ${seed}`).to.equal(undefined);
  });

  for (const [name, mutant] of Object.entries(EXPIRY_MUTANTS)) {
    it(`catches the mutant: ${name}`, () => {
      const from = firstSeed[name] ?? 1;
      let seed = from;
      while (seed < from + SEEDS && runExpiry(seed, { ...EXPIRY_RULES, ...mutant }) === undefined) seed++;
      expect(seed).to.be.lessThan(from + SEEDS);
      expect(runExpiry(seed)).to.equal(undefined);
    });
  }
});
