import {
  emptyRecord,
  type KeyRecord,
  merge,
  put,
  findAttempts,
  keepSiblings,
} from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { type Row, type DotSource, productionAllocator, Replica } from "./schedule-replica.ts";

/**
 * One step of a schedule for a single key on several replicas. Clients get and put with contexts, writes
 * reach only some replicas, replicas exchange records, and faults make disks lose data.
 *
 * Schedules run the production put, merge and dot allocator. A test can override two rules, the context that
 * a put returns and the dot allocator, so the incorrect variants exist only in tests.
 *
 * Each write records all the writes that its writer had seen, directly or transitively. Lost values and false
 * siblings are determined from that history alone, never from vector clocks.
 */
export type Step =
  | { readonly kind: "get"; readonly client: number; readonly replicas: readonly number[] }
  | {
      readonly kind: "put";
      readonly client: number;
      readonly replica: number;
      readonly deliverTo: readonly number[];
      /** The put has an empty context. */
      readonly blind: boolean;
      /** Whether the client receives the response, and with it a context. */
      readonly acknowledged: boolean;
    }
  /** The client retries its last put on another coordinator, with the same request ID and context. */
  | {
      readonly kind: "retry";
      readonly client: number;
      readonly replica: number;
      /** Whether the retry carries its attempt number, so that the record logs it. */
      readonly hasAttemptNumber: boolean;
      readonly acknowledged: boolean;
    }
  | { readonly kind: "exchange"; readonly from: number; readonly to: number }
  /** The row is lost while the process is running: it was corrupt, purged by GC, or moved to another node. */
  | { readonly kind: "loseRow"; readonly replica: number }
  | { readonly kind: "snapshotDisk"; readonly replica: number }
  /**
   * The process restarts on an old snapshot of its own or another disk. Without a snapshot, the disk is
   * empty.
   */
  | { readonly kind: "restartOnSnapshot"; readonly replica: number; readonly of: number }
  /** The commit fails after the merged record was sent to the peers. */
  | {
      readonly kind: "failCommit";
      readonly client: number;
      readonly replica: number;
      readonly deliverTo: number[];
    };

export interface Rules {
  readonly contextOfPut: (put: { seen: VectorClock; dot: Dot; after: KeyRecord }) => VectorClock;
  readonly createDotSource: (replica: number) => DotSource;
}

export const productionRules: Rules = {
  contextOfPut: ({ seen, dot }) => withDot(seen, dot),
  createDotSource: productionAllocator,
};

interface Write {
  readonly id: number;
  readonly dot: Dot;
  /** The IDs of all writes that its writer had seen, directly or transitively. */
  readonly history: ReadonlySet<number>;
}

interface Client {
  context: VectorClock;
  seenIds: ReadonlySet<number>;
  lastPut: Request | undefined;
}

interface Request {
  readonly id: number;
  readonly seen: VectorClock;
  readonly seenIds: ReadonlySet<number>;
}

const noIds: ReadonlySet<number> = new Set();
const absent = emptyRecord({ bucket: new Uint8Array([98]), key: new Uint8Array([107]) });

export class Schedule {
  readonly replicas: readonly Replica[];
  readonly writes: Write[] = [];
  /** Every record that a replica stored or a client read. */
  readonly records: KeyRecord[] = [absent];
  /** The input and output context of each acknowledged put, for testing that contexts are exact. */
  readonly putContexts: { seen: VectorClock; dot: Dot; context: VectorClock }[] = [];
  lost = 0;
  falseSiblings = 0;
  repeatedDots = 0;
  readonly #rules: Rules;
  readonly #clients: readonly Client[];
  readonly #dots = new Set<string>();
  readonly #history = new Map<number, Set<number>>();
  #lastId = 0;

  constructor({ replicas, clients, rules }: { replicas: number; clients: number; rules: Rules }) {
    this.#rules = rules;
    this.replicas = Array.from({ length: replicas }, (_, i) => new Replica(absent, rules.createDotSource(i)));
    this.#clients = Array.from({ length: clients }, () => ({
      context: emptyVectorClock,
      seenIds: noIds,
      lastPut: undefined,
    }));
  }

  run(steps: readonly Step[]): this {
    for (const step of steps) this.#run(step);
    return this;
  }

  #run(step: Step): void {
    switch (step.kind) {
      case "get":
        return this.#get(this.#client(step.client), step.replicas);
      case "put":
        return this.#put(this.#client(step.client), step);
      case "retry":
        return this.#retry(this.#client(step.client), step);
      case "exchange":
        return this.#receive(this.#replica(step.to), this.#replica(step.from).record);
      case "loseRow":
        return this.#replica(step.replica).loseRow();
      case "snapshotDisk":
        return this.#replica(step.replica).takeSnapshot();
      case "restartOnSnapshot":
        return this.#replica(step.replica).restartOn(this.#replica(step.of).snapshot ?? this.#emptyDisk());
      case "failCommit":
        return this.#failCommit(this.#client(step.client), step);
    }
  }

  #get(client: Client, replicas: readonly number[]): void {
    const records = replicas.map((i) => this.#replica(i).record);
    const record = records.reduce((left, right) => this.#merged(left, right), absent);
    client.context = record.vectorClock;
    client.seenIds = new Set(visibleIds(record));
  }

  #put(client: Client, step: Extract<Step, { kind: "put" }>): void {
    const seen = step.blind ? emptyVectorClock : client.context;
    const seenIds = step.blind ? noIds : client.seenIds;
    const request = { id: ++this.#lastId, seen, seenIds };
    client.lastPut = request;
    const { after, dot } = this.#write(this.#replica(step.replica), request);
    for (const to of step.deliverTo) this.#receive(this.#replica(to), after);
    if (step.acknowledged) this.#acknowledge(client, { ...request, dot, after });
  }

  #retry(client: Client, step: Extract<Step, { kind: "retry" }>): void {
    if (client.lastPut === undefined) return;
    const replica = this.#replica(step.replica);
    const existingDot = findAttempts(replica.record, hashOf(client.lastPut.id))[0]?.dot;
    const written =
      existingDot === undefined
        ? this.#write(replica, client.lastPut, step.hasAttemptNumber)
        : { dot: existingDot, after: replica.record };
    if (step.acknowledged) this.#acknowledge(client, { ...client.lastPut, ...written });
  }

  #failCommit(client: Client, step: Extract<Step, { kind: "failCommit" }>): void {
    const replica = this.#replica(step.replica);
    const committed = replica.disk;
    const { context: seen, seenIds } = client;
    const { after } = this.#write(replica, { id: ++this.#lastId, seen, seenIds });
    replica.restartOn(committed);
    for (const to of step.deliverTo) if (to !== step.replica) this.#receive(this.#replica(to), after);
  }

  #write(replica: Replica, { id, seen, seenIds }: Request, isRetry = false) {
    const before = replica.record;
    const dot = replica.allocateDot(seen);
    this.#recordWrite(id, dot, seenIds);
    const value = {
      tombstone: false,
      value: new Uint8Array([id]),
      contentType: "",
      // Make some timestamps equal and others different.
      modifiedMs: this.writes.length % 3,
      requestHash: hashOf(id),
      firstSentMs: isRetry ? id % 3 : undefined,
    };
    const after = put(before, { seen, dot, value });
    this.#checkInvariants([before], after);
    replica.storeCoordinated(after, dot);
    return { after, dot };
  }

  /**
   * A retried write has one ID but can have several dots. Its retries have seen no more than the write
   * itself.
   */
  #recordWrite(id: number, dot: Dot, seenIds: ReadonlySet<number>): void {
    const history = this.#history.get(id) ?? new Set<number>();
    for (const one of seenIds) {
      history.add(one);
      for (const older of this.#history.get(one)!) history.add(older);
    }
    this.#history.set(id, history);
    const name = `${dot.actor}:${dot.n}`;
    if (this.#dots.has(name)) this.repeatedDots++;
    this.#dots.add(name);
    this.writes.push({ id, dot, history });
  }

  #acknowledge(client: Client, write: Request & { dot: Dot; after: KeyRecord }): void {
    client.context = this.#rules.contextOfPut(write);
    client.seenIds = new Set([...write.seenIds, write.id]);
    this.putContexts.push({ seen: write.seen, dot: write.dot, context: client.context });
  }

  #receive(replica: Replica, incoming: KeyRecord): void {
    replica.storeReceived(this.#merged(replica.record, incoming));
  }

  #merged(left: KeyRecord, right: KeyRecord): KeyRecord {
    const merged = merge(left, right);
    this.#checkInvariants([left, right], merged);
    return merged;
  }

  /**
   * Counts violations of two invariants: a value disappears only if the writer of a surviving value has seen
   * it, and no writer of a surviving value has seen another surviving value.
   */
  #checkInvariants(before: readonly KeyRecord[], after: KeyRecord): void {
    this.records.push(after);
    const survivors = new Set(visibleIds(after));
    const survivorHistories = [...survivors].map((id) => this.#history.get(id)!);
    for (const { siblings } of before) {
      for (const sibling of siblings) {
        const id = idOf(sibling);
        if (!survivors.has(id) && !survivorHistories.some((history) => history.has(id))) this.lost++;
      }
    }
    for (const id of survivors)
      if (survivorHistories.some((history) => history.has(id))) this.falseSiblings++;
  }

  /**
   * Returns the dots that the record covers incorrectly: it does not hold these writes, and the writers of
   * its values had not seen them.
   */
  findOverclaimedDots(record: KeyRecord): Dot[] {
    const survivors = new Set(record.siblings.map(idOf));
    const unseen = this.writes.filter(
      ({ id }) => !survivors.has(id) && ![...survivors].some((k) => this.#history.get(k)!.has(id)),
    );
    return unseen.map(({ dot }) => dot).filter((dot) => covers(record.vectorClock, dot));
  }

  #emptyDisk(): Row {
    return { record: absent, localActor: "" };
  }

  #replica(i: number): Replica {
    return this.replicas[i % this.replicas.length]!;
  }

  #client(i: number): Client {
    return this.#clients[i % this.#clients.length]!;
  }
}

/** The writes that a get returns. */
export function visibleIds(record: KeyRecord): number[] {
  return keepSiblings.visible(record, 0).map(idOf);
}

function idOf({ requestHash }: { readonly requestHash: string }): number {
  return Number(requestHash);
}

function hashOf(id: number): string {
  return String(id).padStart(16, "0");
}
