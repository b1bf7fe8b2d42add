import type { NodeId } from "../../node-id.ts";
import {
  type DatabaseName,
  type IdentityStore,
  laterSeals,
  type SealClock,
  type VolumePart,
} from "../../ports/database.ts";
import type { World } from "../../ports/world.ts";
import type { KeepersRing } from "../../ring/routes.ts";

/**
 * Finds databases that were restored from a copy older than the last seal round. Since that round, members
 * have forgotten what they deleted and replaced. So no node could tell the old rows from new ones. Such rows
 * are not evidence, and deleted values would come back.
 *
 * Every database has a seal clock (ports/database.ts). All members have `reached` a round before any of them
 * has `passed` it. Nothing is forgotten before all have passed it (seals/seal-stamps.ts). So a database is
 * obsolete exactly if it has not reached a round that another one has passed. Any single member knows that.
 *
 * Invariant: this node gives no row to a peer, and takes none from it, before two things are known
 * (`mayExchange`). It has heard that peer's clock, and its own databases are not behind. Obsolete databases
 * are set aside, and the co-owners fill the node again. But first enough of them must be able to: every
 * acknowledged write must be among what they have.
 */
export interface ObsoleteCopiesParts extends Pick<World, "self" | "timers" | "observer"> {
  readonly store: Pick<IdentityStore, "opened" | "rows" | "reachSeals">;
  readonly ring: KeepersRing;
  readonly writeQuorum: number;
  /** True if the peer is connected, and says that it has all that it owns. */
  readonly isWhole: (peer: NodeId) => boolean;
  /** Stops this node in good order. It then starts again without these files. */
  readonly setCopiesAside: (parts: readonly VolumePart[]) => void;
}

const LOOK_AGAIN_MS = 250;
const DATABASES: readonly DatabaseName[] = ["data", "hints"];
const RING = ["ring"] as const;

export class ObsoleteCopies {
  readonly #parts: ObsoleteCopiesParts;
  readonly #heard = new Set<NodeId>();
  /** What is on stable storage. */
  #clocks: Readonly<Record<DatabaseName, SealClock>>;
  /** The latest clock that any node has told. */
  #told: SealClock;
  #obsolete: readonly DatabaseName[] = [];
  #waitsFor: readonly NodeId[] = [];
  #onHeard: (peer: NodeId) => void = () => undefined;

  constructor(parts: ObsoleteCopiesParts) {
    this.#parts = parts;
    this.#clocks = parts.store.opened().seals;
    this.#told = laterSeals(this.#clocks.data, this.#clocks.hints);
  }

  /** Call it after the ring is loaded. If only one database was restored, the other one shows that. */
  start(): void {
    this.#judge();
    void this.#catchUp();
  }

  /** The clock that this node tells its peers. */
  get clock(): SealClock {
    return this.#clocks.data;
  }

  get isObsolete(): boolean {
    return this.#obsolete.length > 0;
  }

  /**
   * Members that must be connected and whole before the obsolete databases are set aside. Empty if only a
   * person can decide.
   */
  get waitsFor(): readonly NodeId[] {
    return this.#waitsFor;
  }

  /** True if rows can go to this peer, and come from it. */
  mayExchange(peer: NodeId): boolean {
    return !this.isObsolete && this.#heard.has(peer);
  }

  /** `listener` gets each peer when `mayExchange` becomes true for it. */
  onHeard(listener: (peer: NodeId) => void): void {
    this.#onHeard = listener;
  }

  /** Called when a peer tells its clock. If the peer is obsolete, no row goes to it or comes from it. */
  heard(peer: NodeId, clock: SealClock, isObsolete: boolean): void {
    this.#told = laterSeals(this.#told, clock);
    this.#judge();
    if (isObsolete) return void this.#heard.delete(peer);
    if (!this.#isBehind()) this.#open(peer);
    void this.#catchUp().then((isThere) => isThere && this.#open(peer));
  }

  /**
   * For a seal round: sets the clocks of both databases forward, and returns the round that was reached
   * before. Undefined if the disk did not take it.
   */
  async stamp(clock: SealClock): Promise<number | undefined> {
    const { reached } = this.#told;
    return (await this.#reach(clock)) ? reached : undefined;
  }

  /**
   * Called when a person decides that these copies count, whatever was deleted since. This is for a cluster
   * whose nodes were all restored from copies. Returns false if there is nothing to decide, or if the disk
   * did not take it.
   */
  async keep(): Promise<boolean> {
    const { passed } = this.#told;
    if (!this.isObsolete || !(await this.#reach({ reached: passed, passed }))) return false;
    this.#parts.observer.event({ kind: "obsolete_copies_kept", databases: this.#obsolete });
    this.#obsolete = [];
    this.#waitsFor = [];
    this.#judge();
    return !this.isObsolete;
  }

  #open(peer: NodeId): void {
    if (this.isObsolete || this.#heard.has(peer)) return;
    this.#heard.add(peer);
    this.#onHeard(peer);
  }

  /**
   * Takes over the clock that others tell. No round asks a node that is not a member, and a database without
   * rows has nothing old.
   */
  async #catchUp(): Promise<boolean> {
    if (this.isObsolete) return false;
    const { reached, passed } = this.#told;
    const isThere = DATABASES.every(
      (name) => this.#clocks[name].reached >= reached && this.#clocks[name].passed >= passed,
    );
    return isThere || this.#reach(this.#told);
  }

  /** Resolves to true when the clock is on stable storage. */
  async #reach(clock: SealClock): Promise<boolean> {
    const { ok } = await this.#parts.store.reachSeals(clock);
    if (!ok) return false;
    const { data, hints } = this.#clocks;
    this.#clocks = { data: laterSeals(data, clock), hints: laterSeals(hints, clock) };
    this.#told = laterSeals(this.#told, clock);
    return true;
  }

  #isBehind(): boolean {
    return DATABASES.some((name) => this.#clocks[name].reached < this.#told.passed);
  }

  #judge(): void {
    if (this.isObsolete) return;
    const { store, observer } = this.#parts;
    const { passed } = this.#told;
    const rows = store.rows();
    this.#obsolete = DATABASES.filter((name) => rows[name] > 0 && this.#clocks[name].reached < passed);
    if (!this.isObsolete) return;
    const reached = Math.min(...this.#obsolete.map((name) => this.#clocks[name].reached));
    observer.event({ kind: "copies_obsolete", databases: this.#obsolete, reached, passed });
    this.#setAside();
  }

  #setAside(): void {
    if (!this.isObsolete) return;
    const hasData = this.#obsolete.includes("data");
    const missing = hasData ? this.#missing() : [];
    this.#waitsFor = missing ?? [];
    // Most likely the whole volume was restored. Then the ring store has forgotten what it promised.
    if (missing?.length === 0) this.#parts.setCopiesAside([...this.#obsolete, ...(hasData ? RING : [])]);
    else this.#parts.timers.after(LOOK_AGAIN_MS, () => this.#setAside());
  }

  /** Undefined if no node could fill this one: it has no ring, or is the only owner of a partition. */
  #missing(): readonly NodeId[] | undefined {
    const { self, ring, writeQuorum, isWhole } = this.#parts;
    const current = ring.current();
    if (current === undefined) return undefined;
    const missing = new Set<NodeId>();
    for (let partition = 0; partition < current.parameters.partitions; partition++) {
      const { owners } = ring.preferenceList(partition);
      if (!owners.includes(self)) continue;
      const others = owners.filter((owner) => owner !== self);
      if (others.length === 0) return undefined;
      const away = others.filter((owner) => !isWhole(owner));
      // Enough that one of them has each write that W owners acknowledged.
      const enough = Math.min(others.length, Math.max(1, owners.length - writeQuorum + 1));
      if (others.length - away.length < enough) for (const owner of away) missing.add(owner);
    }
    return [...missing].sort();
  }
}
