import {
  dotOfRetry,
  emptyRecord,
  isOfRetry,
  type KeyRecord,
  merge,
  put,
  siblingOfWrite,
  visibleSiblings,
} from "../../../../../node/core/version/record.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { type Copy, type Minter, mintsAnew, Replica } from "./schedule-replica.ts";

/**
 * Runs a schedule for one key on several replicas. Clients get and put with contexts. Writes reach some
 * replicas only, replicas exchange records, and faults make a disk lose data.
 *
 * The shipped put, merge and mint run here. A test can replace two rules: which context a put returns, and
 * who mints dots. So the wrong rules exist in tests only.
 *
 * Every write knows all writes that its writer was shown, directly or through other writers. Only this
 * decides what counts as a lost value or a false sibling. Coverages do not.
 */
export type Step =
  | { readonly kind: "get"; readonly client: number; readonly replicas: readonly number[] }
  | {
      readonly kind: "put";
      readonly client: number;
      readonly replica: number;
      readonly deliverTo: readonly number[];
      /** The put has no context. */
      readonly blind: boolean;
      /** True if the client gets the answer, and with it a context. */
      readonly answered: boolean;
    }
  /** The client sends its last put again, with the same request id and context, to another coordinator. */
  | {
      readonly kind: "retry";
      readonly client: number;
      readonly replica: number;
      /** True if the retry carries the number of its attempt. All such retries have the same dot. */
      readonly numbered: boolean;
      readonly answered: boolean;
    }
  | { readonly kind: "exchange"; readonly from: number; readonly to: number }
  /** The row is lost while the process runs: it was corrupt, sealed and removed, or moved to another node. */
  | { readonly kind: "loseRow"; readonly replica: number }
  | { readonly kind: "keepCopyOfDisk"; readonly replica: number }
  /** The process restarts on an old copy of its own or another disk. Without a copy, the disk is empty. */
  | { readonly kind: "restartOnCopy"; readonly replica: number; readonly of: number }
  /** The commit fails after the merged record was sent to the peers. */
  | {
      readonly kind: "failCommit";
      readonly client: number;
      readonly replica: number;
      readonly deliverTo: number[];
    };

export interface Rules {
  readonly contextOfPut: (put: { seen: VectorClock; dot: Dot; after: KeyRecord }) => VectorClock;
  readonly minterOf: (replica: number) => Minter;
}

export const shippedRules: Rules = {
  contextOfPut: ({ seen, dot }) => withDot(seen, dot),
  minterOf: mintsAnew,
};

interface Write {
  readonly id: number;
  readonly dot: Dot;
  /** Ids of all writes that its writer was shown, directly or through other writers. */
  readonly saw: ReadonlySet<number>;
}

interface Client {
  context: VectorClock;
  shown: ReadonlySet<number>;
  lastPut: { id: number; seen: VectorClock; shown: ReadonlySet<number> } | undefined;
}

const nothing: ReadonlySet<number> = new Set();
const nowhere = emptyRecord({ bucket: new Uint8Array([98]), key: new Uint8Array([107]) });

export class Schedule {
  readonly replicas: readonly Replica[];
  readonly writes: Write[] = [];
  /** Every record that a replica held or a reader was shown. */
  readonly records: KeyRecord[] = [nowhere];
  /** What each answered put had seen and returned, to test that contexts are exact. */
  readonly putContexts: { seen: VectorClock; dot: Dot; context: VectorClock }[] = [];
  lost = 0;
  falseSiblings = 0;
  repeatedDots = 0;
  readonly #rules: Rules;
  readonly #clients: readonly Client[];
  readonly #writeOfDot = new Map<string, Write>();
  readonly #saw = new Map<number, Set<number>>();
  #lastId = 0;

  constructor({ replicas, clients, rules }: { replicas: number; clients: number; rules: Rules }) {
    this.#rules = rules;
    this.replicas = Array.from({ length: replicas }, (_, i) => new Replica(nowhere, rules.minterOf(i)));
    this.#clients = Array.from({ length: clients }, () => ({
      context: emptyVectorClock,
      shown: nothing,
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
      case "keepCopyOfDisk":
        return this.#replica(step.replica).keepCopy();
      case "restartOnCopy":
        return this.#replica(step.replica).restartOn(this.#replica(step.of).copy ?? this.#emptyDisk());
      case "failCommit":
        return this.#failCommit(this.#client(step.client), step);
    }
  }

  #get(client: Client, replicas: readonly number[]): void {
    const copies = replicas.map((i) => this.#replica(i).record);
    const record = copies.reduce((left, right) => this.#merged(left, right), nowhere);
    client.context = record.coverage;
    client.shown = new Set(visibleSiblings(record, 0).map(idOf));
  }

  #put(client: Client, step: Extract<Step, { kind: "put" }>): void {
    const seen = step.blind ? emptyVectorClock : client.context;
    const shown = step.blind ? nothing : client.shown;
    const id = ++this.#lastId;
    client.lastPut = { id, seen, shown };
    const { after, dot } = this.#write(this.#replica(step.replica), { id, seen, shown });
    for (const to of step.deliverTo) this.#receive(this.#replica(to), after);
    if (step.answered) this.#answer(client, { id, seen, shown, dot, after });
  }

  #retry(client: Client, step: Extract<Step, { kind: "retry" }>): void {
    if (client.lastPut === undefined) return;
    const replica = this.#replica(step.replica);
    const value = valueOf(client.lastPut.id);
    const dot = step.numbered ? dotOfRetry(value) : undefined;
    const isHeld = dot !== undefined && covers(replica.record.coverage, dot);
    const held = dot === undefined ? siblingOfWrite(replica.record, value)?.dot : isHeld ? dot : undefined;
    const written =
      held === undefined ? this.#write(replica, client.lastPut, dot) : { dot: held, after: replica.record };
    if (step.answered) this.#answer(client, { ...client.lastPut, ...written });
  }

  #failCommit(client: Client, step: Extract<Step, { kind: "failCommit" }>): void {
    const replica = this.#replica(step.replica);
    const committed = replica.disk;
    const write = { id: ++this.#lastId, seen: client.context, shown: client.shown };
    const { after } = this.#write(replica, write);
    replica.restartOn(committed);
    for (const to of step.deliverTo) if (to !== step.replica) this.#receive(this.#replica(to), after);
  }

  /** If `given` is undefined, the replica mints the dot. */
  #write(replica: Replica, write: { id: number; seen: VectorClock; shown: ReadonlySet<number> }, given?: Dot) {
    const { id, seen } = write;
    const before = replica.record;
    const dot = given ?? replica.mint(seen);
    this.#remember(id, dot, write.shown);
    // Some times are equal and some differ.
    const value = { ...valueOf(id), modifiedMs: this.writes.length % 3 };
    const after = put(before, { seen, dot, value });
    this.#judge([before], after);
    if (given === undefined) replica.coordinated(after, dot);
    else replica.received(after);
    return { after, dot };
  }

  /** A retried write has one id and can have several dots. Its retries saw no more than the write itself. */
  #remember(id: number, dot: Dot, shown: ReadonlySet<number>): void {
    const saw = this.#saw.get(id) ?? new Set<number>();
    for (const one of shown) {
      saw.add(one);
      for (const older of this.#saw.get(one)!) saw.add(older);
    }
    this.#saw.set(id, saw);
    const name = `${dot.actor}:${dot.n}`;
    if ((this.#writeOfDot.get(name)?.id ?? id) !== id || (this.#writeOfDot.has(name) && !isOfRetry(dot)))
      this.repeatedDots++;
    const written = { id, dot, saw };
    this.#writeOfDot.set(name, written);
    this.writes.push(written);
  }

  #answer(
    client: Client,
    write: { id: number; seen: VectorClock; shown: ReadonlySet<number>; dot: Dot; after: KeyRecord },
  ): void {
    client.context = this.#rules.contextOfPut(write);
    client.shown = new Set([...write.shown, write.id]);
    this.putContexts.push({ seen: write.seen, dot: write.dot, context: client.context });
  }

  #receive(replica: Replica, incoming: KeyRecord): void {
    replica.received(this.#merged(replica.record, incoming));
  }

  #merged(left: KeyRecord, right: KeyRecord): KeyRecord {
    const merged = merge(left, right);
    this.#judge([left, right], merged);
    return merged;
  }

  /**
   * A value may disappear only if the writer of a remaining value has seen it. No writer of a remaining value
   * has seen another remaining value.
   */
  #judge(before: readonly KeyRecord[], after: KeyRecord): void {
    this.records.push(after);
    const kept = new Set(after.siblings.map(idOf));
    const seenByKept = [...kept].map((id) => this.#saw.get(id)!);
    for (const { siblings } of before) {
      for (const sibling of siblings) {
        const id = idOf(sibling);
        if (!kept.has(id) && !seenByKept.some((saw) => saw.has(id))) this.lost++;
      }
    }
    for (const id of kept) if (seenByKept.some((saw) => saw.has(id))) this.falseSiblings++;
  }

  /**
   * Dots that the record covers by mistake. It does not hold these writes, and the writers of its values were
   * not shown them.
   */
  overclaimsOf(record: KeyRecord): Dot[] {
    const kept = new Set(record.siblings.map(idOf));
    const unseen = this.writes.filter(
      ({ id }) => !kept.has(id) && ![...kept].some((k) => this.#saw.get(k)!.has(id)),
    );
    return unseen.map(({ dot }) => dot).filter((dot) => covers(record.coverage, dot));
  }

  #emptyDisk(): Copy {
    return { record: nowhere, mine: "" };
  }

  #replica(i: number): Replica {
    return this.replicas[i % this.replicas.length]!;
  }

  #client(i: number): Client {
    return this.#clients[i % this.#clients.length]!;
  }
}

/** The request id names the write. */
export function idOf(sibling: { readonly requestId: string }): number {
  return Number(sibling.requestId.slice(1));
}

function valueOf(id: number) {
  return {
    tombstone: false,
    value: new Uint8Array([id]),
    contentType: "",
    modifiedMs: 0,
    requestId: `w${id}`,
  };
}
