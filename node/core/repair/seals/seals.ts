import { pause } from "../../waiting.ts";
import { pauseBetweenMs } from "../pace.ts";
import type { NodeId } from "../../node-id.ts";
import type { PeerCalls } from "../../peers/peer-calls.ts";
import type { SealOutcome } from "../../ports/events.ts";
import type { World } from "../../ports/world.ts";
import type { ReplicaStore } from "../../ports/replica-store.ts";
import type { SealStore } from "../../ports/node-store.ts";
import type { SealedRow, WatchMark } from "../../version/sealed-record.ts";
import type { NodeSettings } from "../../settings.ts";
import { SealCalls } from "./seal-calls.ts";
import type { SealRequest } from "./seal-messages.ts";
import { firstPass, type Pass, pauseOf, type SealAnswer, secondPass } from "./seal-round.ts";
import { SealServer, type SealServerParts } from "./seal-server.ts";
import { passRound, reachRound, type Unstamped } from "./seal-stamps.ts";
import { SealableSweep, SealGroups } from "./sealable-sweep.ts";

/**
 * The seal rounds of one node, which forget what the clock alone cannot. seal-round.ts says when that is
 * safe. Once an interval, the node walks over the partitions of which it is the first owner. It puts up to
 * `GROUPS_MAX` groups of rows through a round at once, because most of a round is its pause. While a member
 * is away, no round begins.
 *
 * A round leaves nothing on disk but its number. If it ends early, or is lost with its process, a later sweep
 * begins again. Rows that some members have forgotten and others have not are garbage for that sweep.
 */
export interface SealsParts extends Omit<SealServerParts, "store">, Pick<World, "clock" | "random"> {
  readonly store: SealStore & Pick<ReplicaStore, "oldestWriteAgeMs">;
  /** In cluster time. Values that ended by then are over (repair/sweeps.ts). */
  readonly overMs: () => number;
  readonly calls: PeerCalls;
  readonly isReachable: (peer: NodeId) => boolean;
  /** Nodes that have left the ring. They may still have copies or hints that come to members. */
  readonly departed: () => readonly NodeId[];
  readonly settings: SealServerParts["settings"] & Pick<NodeSettings, "sealIntervalMs">;
}

/** How the last round that this node began has ended. */
export interface LastRound {
  readonly agoMs: number;
  readonly outcome: SealOutcome;
  /** The node that was the reason; undefined if there was no reason, or no single node. */
  readonly node: NodeId | undefined;
  /** Rows that were asked about, and rows that all members were told to forget. */
  readonly asked: number;
  readonly sealed: number;
}

/** A round has at most this number of groups, each with at most `SEALED_AT_ONCE_MAX` rows. */
const GROUPS_MAX = 8;
/** Clocks drift, so the pause is longer by this factor. */
const PAUSE_MARGIN = 1.01;

type Ended = Omit<LastRound, "agoMs">;

interface Group {
  readonly rows: readonly SealedRow[];
  readonly marks: ReadonlyMap<NodeId, WatchMark>;
}

export class Seals {
  readonly #parts: SealsParts;
  readonly #server: SealServer;
  readonly #calls: SealCalls;
  #last: (Ended & { readonly endedMs: number }) | undefined;

  constructor(parts: SealsParts) {
    this.#parts = parts;
    this.#server = new SealServer(parts);
    this.#calls = new SealCalls({ ...parts, server: this.#server });
  }

  /** Runs until the process ends. */
  start(): void {
    const { sealIntervalMs } = this.#parts.settings;
    if (sealIntervalMs > 0) this.#sweepAfter(this.#parts.random.below(sealIntervalMs));
  }

  /** Answers a message of kind "seal". Throws MalformedBytes. */
  answer(from: NodeId, body: Uint8Array): Promise<Uint8Array> {
    return this.#server.answer(from, body);
  }

  lastRound(): LastRound | undefined {
    if (this.#last === undefined) return undefined;
    const { endedMs, ...ended } = this.#last;
    return { ...ended, agoMs: this.#nowMs() - endedMs };
  }

  #sweepAfter(delayMs: number): void {
    const { timers, random, settings } = this.#parts;
    timers.after(delayMs, () => {
      void this.#sweep().then(() => {
        const { sealIntervalMs } = settings;
        this.#sweepAfter(sealIntervalMs / 2 + random.below(sealIntervalMs));
      });
    });
  }

  async #sweep(): Promise<void> {
    const { ring, self, store, overMs } = this.#parts;
    const digest = ring.hash();
    const sweep = new SealableSweep(store, ring, self, overMs());
    while (!sweep.isDone && ring.hash() === digest) {
      const groups = await this.#gather(sweep);
      if (groups === undefined) return;
      if (groups.length === 0) continue;
      const hindrance = this.#hindrance();
      if (hindrance !== undefined) return this.#ended({ ...hindrance, asked: 0, sealed: 0 });
      const ended = await this.#round(groups, digest);
      this.#ended(ended);
      if (ended.outcome !== "sealed") return;
    }
  }

  /** Why no round would succeed, as far as this node knows by itself. */
  #hindrance(): Pick<Ended, "outcome" | "node"> | undefined {
    const { ring, self, isReachable, isRecovering } = this.#parts;
    if ((ring.current()?.change ?? null) !== null) return { outcome: "changing", node: undefined };
    if (isRecovering()) return { outcome: "recovering", node: self };
    const away = this.#asked().find(({ id }) => id !== self && !isReachable(id));
    return away && { outcome: "silent", node: away.id };
  }

  /** Undefined if rows cannot be read. The scrub reports why. */
  async #gather(sweep: SealableSweep): Promise<readonly SealedRow[][] | undefined> {
    const gathered = new SealGroups();
    while (!sweep.isDone && gathered.groups.length < GROUPS_MAX) {
      const startMs = this.#nowMs();
      const read = await sweep.step();
      if (read.status === "failed") return undefined;
      for (const row of read.rows) gathered.add(row);
      await this.#yield(startMs);
    }
    return gathered.groups;
  }

  async #round(groups: readonly SealedRow[][], digest: string): Promise<Ended> {
    const asked = groups.reduce((sum, { length }) => sum + length, 0);
    const begunMs = this.#nowMs();
    const passed: Group[] = [];
    let pauseMs = 0;
    for (const rows of groups) {
      const { pass, group, answers } = await this.#first(rows, digest);
      if (pass.kind === "no_round") return { outcome: pass.reason, node: pass.node, asked, sealed: 0 };
      if (group.rows.length > 0) passed.push(group);
      pauseMs = Math.max(pauseMs, pauseOf(answers));
    }
    const firstMs = this.#nowMs();
    let sealed = 0;
    if (passed.length > 0) {
      const unstamped = await this.#pauseAndStamp(PAUSE_MARGIN * pauseMs, digest);
      if (unstamped !== undefined) return { outcome: unstamped.reason, node: unstamped.node, asked, sealed };
    }
    for (const group of passed) {
      const { pass, rows } = await this.#second(group, { digest, begunMs, firstMs });
      if (pass.kind === "no_round") return { outcome: pass.reason, node: pass.node, asked, sealed };
      await this.#tell(rows);
      sealed += rows.length;
    }
    return { outcome: "sealed", node: undefined, asked, sealed };
  }

  async #first(rows: readonly SealedRow[], digest: string) {
    const { answers, marks, declined } = await this.#askAll(() => ({ kind: "ask", since: undefined, rows }));
    const pass = orDeclined(firstPass(this.#question(rows), answers), declined);
    const group: Group = { rows: coveredOf(rows, pass), marks };
    const isSame = this.#parts.ring.hash() === digest;
    return {
      pass: isSame ? pass : ({ kind: "no_round", node: undefined, reason: "changing" } as const),
      group,
      answers: answers.values(),
    };
  }

  /** Runs between the passes. Resolves to undefined if all members have passed the round. */
  async #pauseAndStamp(pauseMs: number, digest: string): Promise<Unstamped | undefined> {
    const members = this.#asked().map(({ id }) => id);
    const reached = await reachRound(members, this.#parts.clock.wallMs(), this.#calls);
    if ("reason" in reached) return reached;
    await pause(pauseMs, this.#parts.timers);
    // A node that joined during the pause may not have reached the round, and would then count as stale.
    if (this.#parts.ring.hash() !== digest) return { node: undefined, reason: "changing" };
    return passRound(members, reached.round, this.#calls);
  }

  async #second(
    { rows, marks }: Group,
    { digest, begunMs, firstMs }: { digest: string; begunMs: number; firstMs: number },
  ) {
    const stranger = this.#asked().find(({ id }) => !marks.has(id));
    if (stranger !== undefined)
      return { pass: { kind: "no_round", node: stranger.id, reason: "changing" } as const, rows: [] };
    const pausedMs = this.#nowMs() - firstMs;
    const { answers, declined } = await this.#askAll((id) => ({ kind: "ask", since: marks.get(id), rows }));
    const since = { firstDigest: digest, pausedMs, sinceFirstMs: this.#nowMs() - begunMs };
    const pass = orDeclined(secondPass(this.#question(rows), answers, since), declined);
    return { pass, rows: coveredOf(rows, pass) };
  }

  #asked(): { readonly id: NodeId }[] {
    const members = this.#parts.ring.current()?.members ?? [];
    return [...members.map(({ id }) => ({ id })), ...this.#parts.departed().map((id) => ({ id }))];
  }

  #question(rows: readonly SealedRow[]) {
    const { ring } = this.#parts;
    return {
      ring: { members: this.#asked(), change: ring.current()?.change ?? null },
      digest: ring.hash(),
      records: rows.length,
    };
  }

  async #askAll(requestTo: (member: NodeId) => SealRequest) {
    const startMs = this.#nowMs();
    const answers = new Map<NodeId, SealAnswer>();
    const marks = new Map<NodeId, WatchMark>();
    const declined = new Set<NodeId>();
    const ask = async (id: NodeId): Promise<void> => {
      const reply = await this.#calls.ask(id, requestTo(id));
      if (reply?.status === "declined") declined.add(id);
      if (reply?.status !== "answered") return;
      answers.set(id, reply);
      marks.set(id, reply.mark);
    };
    await Promise.all(this.#asked().map(({ id }) => ask(id)));
    await this.#yield(startMs);
    return { answers, marks, declined };
  }

  /** If a member is not reached, it keeps its rows. They are garbage for a later round. */
  async #tell(rows: readonly SealedRow[]): Promise<void> {
    if (rows.length === 0) return;
    await Promise.all(this.#asked().map(({ id }) => this.#calls.ask(id, { kind: "seal", rows })));
  }

  #ended(ended: Ended): void {
    this.#last = { ...ended, endedMs: this.#nowMs() };
    const { outcome, node, asked, sealed } = ended;
    this.#parts.observer.event({ kind: "seal_round_ended", outcome, peerId: node ?? "", asked, sealed });
  }

  /** Clients' writes go first. */
  #yield(startMs: number): Promise<void> {
    return pause(
      pauseBetweenMs(this.#nowMs() - startMs, this.#parts.store.oldestWriteAgeMs()),
      this.#parts.timers,
    );
  }

  #nowMs(): number {
    return this.#parts.clock.monotonicMs();
  }
}

function coveredOf(rows: readonly SealedRow[], pass: Pass): SealedRow[] {
  return pass.kind === "passed" ? pass.covered.map((index) => rows[index]!) : [];
}

/** A member that answered that it cannot take part was not silent. */
function orDeclined(pass: Pass, declined: ReadonlySet<NodeId>): Pass {
  if (pass.kind === "passed" || pass.node === undefined || !declined.has(pass.node)) return pass;
  return { ...pass, reason: "declined" };
}
