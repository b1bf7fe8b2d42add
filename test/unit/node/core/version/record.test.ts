import { expect } from "chai";
import fc from "fast-check";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  boundOf,
  emptyRecord,
  ETERNAL,
  forgetAt,
  goesByItself,
  type KeyRecord,
  laterLifetime,
  merge,
  put,
  renewed,
  visibleSiblings,
} from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  covers,
  emptyVectorClock,
  join,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { scaled } from "../../../../property-defaults.ts";
import { CLIENTS, faultySchedules, REPLICAS, schedulesWithRetries } from "./arbitrary-schedule.ts";
import { EXPIRY_RULES, runExpiry, WRONG_RULES } from "./expiry-model.ts";
import { idOf, Schedule, shippedRules, type Step } from "./schedule.ts";

const RUNS = { numRuns: scaled(100) };

function ran(steps: readonly Step[]): Schedule {
  return new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: shippedRules }).run(steps);
}

/** The encoding is canonical, so equal records have equal bytes. */
function bytesOf(record: KeyRecord): string {
  return Buffer.from(encodeRecord(record)).toString("hex");
}

/** Three records from one schedule, each of which a replica stored or a client read at some point. */
const reachableTriples = fc
  .tuple(schedulesWithRetries, fc.nat(), fc.nat(), fc.nat())
  .map(([steps, ...picks]) => {
    const { records } = ran(steps);
    const [a, b, c] = picks.map((pick) => records[pick % records.length]!);
    return { a: a!, b: b!, c: c! };
  });

describe("merge of reachable records, also after faults and retries", () => {
  it("is commutative", () => {
    fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        expect(bytesOf(merge(a, b))).to.equal(bytesOf(merge(b, a)));
      }),
      RUNS,
    );
  });

  it("is associative", () => {
    fc.assert(
      fc.property(reachableTriples, ({ a, b, c }) => {
        expect(bytesOf(merge(merge(a, b), c))).to.equal(bytesOf(merge(a, merge(b, c))));
      }),
      RUNS,
    );
  });

  it("is idempotent, and absorbs what it has merged before", () => {
    fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        expect(bytesOf(merge(a, a))).to.equal(bytesOf(a));
        expect(bytesOf(merge(merge(a, b), b))).to.equal(bytesOf(merge(a, b)));
      }),
      RUNS,
    );
  });

  it("keeps siblings ascending, each dot once and covered", () => {
    fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        const merged = merge(a, b);
        expect(bytesOf(decodeRecord(encodeRecord(merged)))).to.equal(bytesOf(merged));
      }),
      RUNS,
    );
  });
});

describe("a key under random schedules with lost rows, old disks and failed commits", () => {
  it("loses no write but to one whose writer saw it, and shows no value beside one whose writer saw it", () => {
    fc.assert(
      fc.property(faultySchedules, (steps) => {
        const { lost, falseSiblings } = ran(steps);
        expect({ lost, falseSiblings }).to.deep.equal({ lost: 0, falseSiblings: 0 });
      }),
      RUNS,
    );
  });

  it("loses no write where clients retry at other coordinators", () => {
    fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        expect(ran(steps).lost).to.equal(0);
      }),
      RUNS,
    );
  });

  it("never mints a dot twice", () => {
    fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        expect(ran(steps).repeatedDots).to.equal(0);
      }),
      RUNS,
    );
  });

  it("answers a put with the client's context and exactly its own dot", () => {
    fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        const { putContexts, writes } = ran(steps);
        for (const { seen, dot, context } of putContexts) {
          for (const write of writes) {
            const own = write.dot.actor === dot.actor && write.dot.n === dot.n;
            expect(covers(context, write.dot)).to.equal(own || covers(seen, write.dot));
          }
        }
      }),
      RUNS,
    );
  });

  it("lets no record, and so no context of a get, cover a write that no writer of its values was shown", () => {
    fc.assert(
      fc.property(faultySchedules, (steps) => {
        const schedule = ran(steps);
        for (const record of schedule.records) expect(schedule.overclaimsOf(record)).to.deep.equal([]);
      }),
      RUNS,
    );
  });

  it("converges once every replica has merged every other", () => {
    fc.assert(
      fc.property(
        schedulesWithRetries,
        fc.shuffledSubarray([0, 1, 2, 3], { minLength: REPLICAS }),
        (steps, order) => {
          const { replicas } = ran(steps);
          const forwards = replicas.map(({ record }) => record).reduce(merge);
          const shuffled = order.map((i) => replicas[i]!.record).reduceRight(merge);
          expect(bytesOf(shuffled)).to.equal(bytesOf(forwards));
        },
      ),
      RUNS,
    );
  });

  it("shows each request id once", () => {
    fc.assert(
      fc.property(schedulesWithRetries, (steps) => {
        for (const record of ran(steps).records) {
          const shown = visibleSiblings(record, 0).map(idOf);
          expect(shown).to.deep.equal([...new Set(shown)]);
          expect(new Set(shown)).to.deep.equal(new Set(record.siblings.map(idOf)));
        }
      }),
      RUNS,
    );
  });

  it("joins the coverages of what it merges, so that a context of a merged read covers each dot it came from", () => {
    fc.assert(
      fc.property(reachableTriples, ({ a, b }) => {
        const merged = merge(a, b);
        for (const { dot } of [...a.siblings, ...b.siblings])
          expect(covers(merged.coverage, dot)).to.equal(true);
        const same: VectorClock = join(a.coverage, b.coverage);
        for (const { dot } of merged.siblings) expect(withDot(same, dot)).to.deep.equal(same);
      }),
      RUNS,
    );
  });
});

const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };
const NOW_MS = 1_000_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

interface Written {
  readonly seen?: KeyRecord;
  readonly ttlMs?: number;
  readonly maxAgeMs?: number;
  readonly tombstone?: boolean;
  readonly overMs?: number;
}

/** The n-th write, at NOW_MS + n. */
function written(
  record: KeyRecord,
  n: number,
  { seen, ttlMs, maxAgeMs, tombstone = false, overMs }: Written,
) {
  const atMs = NOW_MS + n;
  const expiresAtMs = atMs + (ttlMs ?? 0);
  const expiry =
    ttlMs === undefined ? undefined : { expiresAtMs, renewableUntilMs: atMs + (maxAgeMs ?? ttlMs) };
  const value = { tombstone, value: key.key, contentType: "", modifiedMs: atMs, requestId: `w${n}`, expiry };
  return put(record, {
    seen: seen?.coverage ?? emptyVectorClock,
    seenUntilMs: seen === undefined ? 0 : boundOf(seen),
    dot: { actor: `${n.toString(16).padStart(16, "0")}#1` as ActorId, n: 1 },
    value,
    overMs,
  });
}

const nothing = emptyRecord(key);
const session = written(nothing, 1, { ttlMs: HOUR_MS, maxAgeMs: 12 * HOUR_MS });
const eternal = written(nothing, 2, {});

describe("the life of a record", () => {
  it("ends with its value if that has replaced nothing", () => {
    expect(forgetAt(session)).to.equal(NOW_MS + 1 + HOUR_MS);
    expect(boundOf(session)).to.equal(NOW_MS + 1 + 12 * HOUR_MS);
    expect(forgetAt(eternal)).to.equal(Infinity);
    expect(forgetAt(nothing)).to.equal(Infinity);
  });

  it("lasts until no other copy can show what was replaced, also if only the client had read it", () => {
    const changed = written(nothing, 3, { seen: session, ttlMs: HOUR_MS });
    expect(forgetAt(changed)).to.equal(NOW_MS + 1 + 12 * HOUR_MS);
    const short = written(nothing, 4, { seen: eternal, ttlMs: 10 });
    expect(forgetAt(short)).to.equal(Infinity);
    const again = written(short, 5, { seen: short, ttlMs: 10 });
    expect(forgetAt(again)).to.equal(Infinity);
  });

  it("of a tombstone is at least until its delete, and for ever after a value without an expiry", () => {
    expect(forgetAt(written(nothing, 3, { tombstone: true }))).to.equal(NOW_MS + 3);
    expect(forgetAt(written(session, 3, { seen: session, tombstone: true }))).to.equal(boundOf(session));
    expect(forgetAt(written(eternal, 3, { seen: eternal, tombstone: true }))).to.equal(Infinity);
  });

  it("needs no seal round if it ends within a day after its last value", () => {
    expect(goesByItself(written(session, 3, { seen: session, tombstone: true }))).to.equal(true);
    expect(goesByItself(written(eternal, 3, { seen: eternal, tombstone: true }))).to.equal(false);
    const long = written(nothing, 4, { ttlMs: HOUR_MS, maxAgeMs: 30 * DAY_MS });
    expect(goesByItself(long)).to.equal(true);
    expect(goesByItself(written(long, 5, { seen: long, tombstone: true }))).to.equal(false);
  });

  it("is not longer because of siblings that are over: a put drops them", () => {
    const old = written(nothing, 1, { ttlMs: 10 });
    expect(written(old, 2, { ttlMs: HOUR_MS }).siblings).to.have.length(2);
    const after = written(old, 2, { ttlMs: HOUR_MS, overMs: NOW_MS + 11 });
    expect(after.siblings.map(({ requestId }) => requestId)).to.deep.equal(["w2"]);
  });
});

describe("a renewal", () => {
  it("raises what is shown, at most as far as the put allows, and makes no dot", () => {
    const both = written(session, 2, { ttlMs: 10 });
    const later = renewed(both, NOW_MS + 100, NOW_MS + 2 * HOUR_MS);
    expect(later.coverage).to.equal(both.coverage);
    expect(later.siblings.map(({ lifetime }) => lifetime.expiresAtMs)).to.deep.equal([
      NOW_MS + 2 * HOUR_MS,
      NOW_MS + 12,
    ]);
    const most = renewed(session, NOW_MS + 100, NOW_MS + DAY_MS);
    expect(forgetAt(most)).to.equal(boundOf(session));
    expect(renewed(most, NOW_MS + 100, NOW_MS + HOUR_MS).siblings).to.deep.equal(most.siblings);
  });

  it("never brings back what a delete has seen, in whatever order they meet", () => {
    const out = written(session, 3, { seen: session, tombstone: true });
    const touched = renewed(session, NOW_MS + 100, NOW_MS + 10 * HOUR_MS);
    for (const met of [merge(out, touched), merge(touched, out)]) {
      expect(visibleSiblings(met, NOW_MS)).to.deep.equal([]);
      expect(forgetAt(met)).to.be.at.least(forgetAt(touched));
    }
  });
});

describe("a merge of equal dots", () => {
  it("keeps the longer life in each respect, in any order", () => {
    const touched = renewed(session, NOW_MS + 100, NOW_MS + 2 * HOUR_MS);
    expect(merge(session, touched)).to.deep.equal(touched);
    expect(merge(touched, session)).to.deep.equal(touched);
    const [one, other] = [
      { expiresAtMs: 1, renewableUntilMs: 9, replacedUntilMs: 3 },
      { expiresAtMs: 2, renewableUntilMs: 5, replacedUntilMs: 2 },
    ];
    const both = { expiresAtMs: 2, renewableUntilMs: 9, replacedUntilMs: 3 };
    expect(laterLifetime(one, other)).to.deep.equal(both);
    expect(laterLifetime(other, one)).to.deep.equal(both);
    expect(laterLifetime(one, ETERNAL)).to.equal(ETERNAL);
  });
});

describe("forgetting by the clock", () => {
  const SEEDS = 1_000;
  /** Two mutants fail in few schedules, so their search starts near the first failing seed. */
  const firstSeed: Readonly<Record<string, number>> = {
    "the bound ignores renewals": 2_200,
    "no margin between clocks": 1_890,
  };

  it("brings nothing back and loses nothing", () => {
    for (let seed = 1; seed <= SEEDS; seed++) expect(runExpiry(seed), `seed ${seed}`).to.equal(undefined);
  });

  for (const [name, wrong] of Object.entries(WRONG_RULES)) {
    it(`needs each rule: ${name}`, () => {
      const from = firstSeed[name] ?? 1;
      let seed = from;
      while (seed < from + SEEDS && runExpiry(seed, { ...EXPIRY_RULES, ...wrong }) === undefined) seed++;
      expect(seed).to.be.lessThan(from + SEEDS);
      expect(runExpiry(seed)).to.equal(undefined);
    });
  }
});
