import { decodeUtf8, encodeUtf8 } from "../../node/core/codec/bytes.ts";
import { Coordinator } from "../../node/core/coordinator/coordinator.ts";
import { DotAllocator } from "../../node/core/coordinator/quorum/dot-allocator.ts";
import { HedgeBudget } from "../../node/core/coordinator/quorum/hedge-budget.ts";
import type { BucketKey, ReadResult, RenewResult, WriteResult } from "../../node/core/coordinator/types.ts";
import type { StoredRow } from "../../node/core/ports/database.ts";
import type { CoordinatedWrite, IncomingRecord, ReplicaQuery } from "../../node/core/ports/replica-store.ts";
import { computeRoutes } from "../../node/core/ring/preference-list.ts";
import { REPLICATE } from "../../node/core/rpc/replica-endpoints.ts";
import { defaultSettings } from "../../node/core/settings.ts";
import { type CheckedRow, checkRow } from "../../node/core/storage/rows.ts";
import { SupersededLog } from "../../node/core/storage/superseded-log.ts";
import {
  applyCoordinated,
  applyIncoming,
  type IncomingResult,
} from "../../node/core/storage/writer/apply.ts";
import { encodeRecord } from "../../node/core/version/codec.ts";
import { visibleValues } from "../../node/core/version/kind.ts";
import { NO_RANK } from "../../node/core/version/rank.ts";
import type { Attempt } from "../../node/core/version/record.ts";
import { attachSuperseded } from "../../node/core/version/superseded.ts";
import {
  ActorAllocator,
  type Dot,
  maxCounter,
  parseActorId,
  type VectorClock,
} from "../../node/core/version/vector-clock.ts";
import { makeMembers, makeRing } from "../support/virtual/ring-fixtures.ts";
import { idleRuntime } from "../support/virtual/rpc-fixtures.ts";
import { simulatedHash as hash } from "../support/virtual/world/simulated-hash.ts";

/**
 * One key on the real coordinator and the real merge. All nodes on one side of a fault agree, so a side is one replica.
 * Replicas never change: a request leads from one to the next, and each remembers where its requests have led. Histories
 * with a common beginning thus share that work.
 */

export interface Replica {
  readonly id: number;
  readonly row: CheckedRow;
  /** Its log of superseded writes. */
  readonly log: readonly Attempt[];
  /** By the name of the action. */
  readonly outcomes: Map<string, Outcome>;
  /** By time. */
  readonly values: Map<number, readonly string[]>;
}

export type Result = ReadResult | WriteResult | RenewResult;

export interface Outcome {
  readonly id: number;
  readonly replica: Replica;
  readonly result?: Result;
}

/** Where and when a request runs. A node that is cut off stores a write, but reaches no quorum. */
export interface Place {
  readonly side: number;
  readonly nowMs: number;
  readonly isCutOff: boolean;
}

const EXPECTED_ERRORS = ["precondition_failed", "key_not_found", "not_renewable", "stamp_refused"];

/** Remembered outcomes take about 3 KB each. */
const MAX_OUTCOMES = 200_000;

export class Key {
  readonly name: BucketKey;
  readonly #coordinator = this.#startCoordinator();
  #lastId = 0;
  #forgottenAtId = 0;
  #empty = this.#toReplica({ state: "absent" }, []);
  /** What the coordinator is working on. */
  #replica = this.#empty;
  #place: Place = { side: 0, nowMs: 0, isCutOff: false };

  constructor(bucket: string) {
    this.name = { bucket: encodeUtf8(bucket), key: encodeUtf8("k") };
  }

  /** The replica on which a history begins. It is replaced now and then, which frees all that it has led to. */
  begin(): Replica {
    if (this.#lastId - this.#forgottenAtId > MAX_OUTCOMES) {
      this.#forgottenAtId = this.#lastId;
      this.#empty = this.#toReplica({ state: "absent" }, []);
    }
    return this.#empty;
  }

  /**
   * Sends a request to the coordinator. Only one can run at a time.
   * @param name must differ between any two requests or places that can have different outcomes
   */
  run(
    replica: Replica,
    name: string,
    place: Place,
    send: (coordinator: Coordinator) => Promise<Result>,
  ): Outcome | Promise<Outcome> {
    const known = replica.outcomes.get(name);
    if (known !== undefined) return known;
    [this.#replica, this.#place] = [replica, place];
    return send(this.#coordinator).then((result) => {
      // If requests failed for another reason, they would do so without retries too, and every history would pass.
      if (result.kind === "failed" && !place.isCutOff && !EXPECTED_ERRORS.includes(result.code))
        throw new Error(`${name}: ${result.message}`);
      const outcome = { id: ++this.#lastId, replica: this.#replica, result };
      replica.outcomes.set(name, outcome);
      return outcome;
    });
  }

  /** The sorted values that a get returns. */
  values({ row, values }: Replica, nowMs: number): readonly string[] {
    if (row.state !== "valid") return [];
    if (!values.has(nowMs))
      values.set(
        nowMs,
        visibleValues(row.record, nowMs, hash)
          .map(({ value }) => decodeUtf8(value))
          .sort(),
      );
    return values.get(nowMs)!;
  }

  /** Returns `replica` after it has received the record of `sender`. */
  receive(replica: Replica, sender: Replica): Replica {
    return this.#remember(replica, `receive ${sender.id}`, () => {
      const row = rowOf(sender);
      this.#replica = replica;
      if (row !== undefined) this.#commit(applyIncoming(replica.row, row, this.#storeDeps));
      return this.#replica;
    });
  }

  /** Exchanges the records until they are equal. Later reads ask both sides, so they search both logs. */
  heal(west: Replica, east: Replica): Replica {
    return this.#remember(west, `heal ${east.id}`, () => {
      let [w, e] = [west, east];
      for (let round = 0; rowOf(w)?.digest.join() !== rowOf(e)?.digest.join(); round++) {
        if (round === 4) throw new Error("the replicas do not converge");
        w = this.receive(w, e);
        e = this.receive(e, w);
      }
      return this.#toReplica(w.row, [...w.log, ...e.log]);
    });
  }

  #remember({ outcomes }: Replica, name: string, compute: () => Replica): Replica {
    if (!outcomes.has(name)) outcomes.set(name, { id: ++this.#lastId, replica: compute() });
    return outcomes.get(name)!.replica;
  }

  #toReplica(row: CheckedRow, log: readonly Attempt[]): Replica {
    return { id: ++this.#lastId, row, log, outcomes: new Map(), values: new Map() };
  }

  readonly #findSuperseded: SupersededLog["find"] = (position, retry, vectorClock) => {
    const log = new SupersededLog(EMPTY_TABLE);
    for (const attempt of this.#replica.log) log.add(position, attempt);
    return log.find(position, retry, vectorClock);
  };

  readonly #storeDeps = {
    hash,
    findSuperseded: this.#findSuperseded,
    expiry: { expiredBeforeMs: 0 },
    limits: defaultSettings,
  };

  #commit(applied: IncomingResult): void {
    if (applied.kind === "failed") throw new Error(applied.message);
    const { row, log } = this.#replica;
    const toLog = applied.retries?.toLog ?? [];
    if (applied.row !== undefined || toLog.length > 0)
      this.#replica = this.#toReplica(applied.row ? checkRow(applied.row, hash) : row, [...log, ...toLog]);
  }

  /** The coordinator reads only its own replica. Its one peer acknowledges every write, unless it is cut off. */
  #startCoordinator(): Coordinator {
    const store = {
      coordinate: (write: CoordinatedWrite) => {
        const actors = new ActorAllocator(() => actorPrefix("a", this.#place.side));
        const applied = applyCoordinated(this.#replica.row, write, { ...this.#storeDeps, actors });
        this.#commit(applied);
        return { merged: Promise.resolve(applied), durable: Promise.resolve(OK) };
      },
      store: async (incoming: IncomingRecord) => {
        this.#commit(applyIncoming(this.#replica.row, incoming, this.#storeDeps));
        return OK;
      },
      read: async ({ position, retry }: ReplicaQuery) => {
        const { row } = this.#replica;
        if (row.state !== "valid") return { kind: "not_found" };
        const earlier = retry && this.#findSuperseded(position, retry, row.record.vectorClock);
        const record = earlier ? encodeRecord(attachSuperseded(row.record, [earlier])) : row.row.record;
        return { kind: "found", record, digest: row.row.digest, hintFor: [] };
      },
      addHintMarker: async () => OK,
      oldestWriteAgeMs: () => 0,
      writeError: () => undefined,
    };
    const vote = async () => ({
      status: "granted",
      source: "complete",
      record: rowOf(this.#replica)?.record,
    });
    const call = async (_peer: unknown, endpoint: unknown) =>
      this.#place.isCutOff
        ? { status: "lost" }
        : { status: "ok", response: endpoint === REPLICATE ? OK : await vote() };
    const nowMs = () => this.#place.nowMs;
    const ring = makeRing({ members: makeMembers(2), replicas: 2, partitions: 8 });
    const owners = { ...computeRoutes(ring)[0]!.read, owners: ring.members.map(({ id }) => id) };
    const routes = { read: owners, writeSets: [owners], writeOwners: owners.owners };
    const [yes, zero, nothing] = [() => true, () => 0, () => undefined];
    // This has only the parts that requests for one key use.
    return new Coordinator({
      ...idleRuntime,
      self: ring.members[0]!.id,
      settings: { ...defaultSettings, readQuorum: 1 },
      hash,
      store,
      rpc: { handle: nothing, call, hasEndpoint: () => false },
      ring: { current: () => ring, routes: () => routes, isMember: yes, mayAcknowledge: yes },
      acceptor: { nextCounter: nowMs, highest: () => ring, promise: nothing, prepare: vote, accept: vote },
      dots: new SideDots(() => this.#place.side),
      hedgeBudget: new HedgeBudget(),
      latency: { roundTripMs: zero, distanceMs: zero, typicalMs: zero, lateMs: zero },
      logs: { onChangesLogged: nothing },
      isHealthy: yes,
      isRingSettled: yes,
      countsForQuorum: yes,
      isSlow: () => false,
      allHealthyMs: zero,
      clusterTimeMs: nowMs,
      ttlMarginMs: zero,
      rankFloor: () => NO_RANK,
    } as never);
  }
}

/** An outcome must depend on the replica alone. So each side continues one actor, as a running node does. */
class SideDots extends DotAllocator {
  readonly #side: () => number;

  constructor(side: () => number) {
    super(idleRuntime.random);
    this.#side = side;
  }

  override peek(seen: VectorClock): Dot {
    const actor = parseActorId(`${actorPrefix("b", this.#side())}#1`);
    return { actor, n: maxCounter(seen, actor) + 1 };
  }

  override take(): void {}
}

/** The log of superseded writes tells actors apart by their first eight digits. */
function actorPrefix(allocator: "a" | "b", side: number): string {
  return `${allocator}${side}`.padEnd(16, "0");
}

function rowOf({ row }: Replica): StoredRow | undefined {
  return "row" in row ? row.row : undefined;
}

const OK = { kind: "ok" } as const;

/** No history fills the first page. */
const EMPTY_TABLE = {
  tail: () => new Uint8Array(0),
  writeTail: () => undefined,
  addPage: () => undefined,
  pagesWith: () => [],
};
