import type { KubernetesObject } from "@kubernetes/client-node";
import { type Clock, processClock } from "../clock.ts";
import { isConflict, isNotFound } from "./api-connection.ts";
import { type KubeClient, type ObjectName, RESOURCES } from "./client.ts";

/**
 * Leader election based on a Kubernetes Lease. The leader renews the Lease periodically, and a standby takes
 * it over after observing no renewal for the full lease duration on its own clock.
 *
 * A leader that cannot renew in time steps down before anyone else can take over, and its process exits, so a
 * former leader never resumes with stale state.
 */


export interface LeaderElectionOptions {
  readonly client: Pick<KubeClient, "get" | "create" | "replace">;
  readonly lease: ObjectName;
  /** The pod name plus a random suffix. */
  readonly identity: string;
  /**
   * Whether the holder is known to have exited because it was an earlier process in this pod. If so, the
   * Lease is taken over without waiting for it to expire.
   */
  readonly hasEnded?: (holder: string) => boolean;
  readonly onLeading: () => void;
  /** Called when leadership is lost. The process must exit immediately. */
  readonly onLost: (why: string) => void;
  readonly onTrouble: (message: string) => void;
  readonly clock?: Clock;
}

/** Nodes keep serving without an operator, so a low request rate matters more than fast failover. */
export const LEASE_SECONDS = 20;
/** A leader that cannot renew for this long steps down. Must be shorter than the lease duration. */
const RENEW_WITHIN_MS = 14_000;
const RENEW_EVERY_MS = 5_000;

interface Lease extends KubernetesObject {
  readonly spec?: {
    readonly holderIdentity?: string;
    readonly leaseDurationSeconds?: number;
    readonly acquireTime?: string;
    readonly renewTime?: string;
    readonly leaseTransitions?: number;
  };
}

export class LeaderElection {
  readonly #options: LeaderElectionOptions;
  readonly #clock: Clock;
  /**
   * The other holder's latest record and when this process first observed it. Clocks of different machines
   * are never compared.
   */
  #seen: { readonly record: string; readonly atMs: number } | undefined;
  /** The Lease as this process last wrote it, which saves a read on each renewal. */
  #written: Lease | undefined;
  #renewedMs: number | undefined;
  #cancelTurn = (): void => undefined;
  #cancelGivingUp = (): void => undefined;
  #stopped = false;

  constructor(options: LeaderElectionOptions) {
    this.#options = options;
    this.#clock = options.clock ?? processClock;
  }

  get isLeading(): boolean {
    return this.#renewedMs !== undefined && !this.#stopped;
  }

  start(): void {
    void this.#turn();
  }

  /** Releases the Lease, so that the next operator does not have to wait for it to expire. */
  async stop(): Promise<void> {
    const led = this.isLeading;
    this.#stopped = true;
    this.#cancelTurn();
    this.#cancelGivingUp();
    if (!led) return;
    try {
      const { client, lease, identity } = this.#options;
      const current = await client.get<Lease>(RESOURCES.leases, lease);
      if (current.spec?.holderIdentity !== identity) return;
      await client.replace(RESOURCES.leases, lease, {
        ...current,
        spec: { ...current.spec, holderIdentity: "", leaseDurationSeconds: 1 },
      });
    } catch {
      // The Lease will expire anyway.
    }
  }

  async #turn(): Promise<void> {
    if (this.#stopped) return;
    const startedMs = this.#clock.nowMs();
    const held = await this.#acquireOrRenew();
    if (this.#stopped) return;
    if (held) {
      const first = this.#renewedMs === undefined;
      // Measure from before the request, because other operators cannot have observed the renewal any
      // earlier.
      this.#renewedMs = startedMs;
      this.#giveUpAt(startedMs + RENEW_WITHIN_MS);
      if (first) this.#options.onLeading();
    }
    const pauseMs = RENEW_EVERY_MS * (0.9 + Math.random() / 5);
    this.#cancelTurn = this.#clock.after(pauseMs, () => void this.#turn());
  }

  /** Uses a timer that is independent of the requests, so that a hung request cannot extend leadership. */
  #giveUpAt(atMs: number): void {
    this.#cancelGivingUp();
    this.#cancelGivingUp = this.#clock.after(atMs - this.#clock.nowMs(), () => {
      if (!this.isLeading) return;
      this.#stopped = true;
      this.#cancelTurn();
      this.#options.onLost(`could not renew the Lease for ${RENEW_WITHIN_MS / 1_000} s`);
    });
  }

  async #acquireOrRenew(): Promise<boolean> {
    const { client, lease, identity } = this.#options;
    try {
      const current = this.#written ?? (await this.#read());
      if (current === undefined) {
        this.#written = await client.create<Lease>({ ...header(lease), spec: this.#record(undefined) });
        return true;
      }
      const { spec } = current;
      const isMine = spec?.holderIdentity === identity;
      if (!isMine && !this.#hasRunOut(current)) {
        if (this.#renewedMs !== undefined) {
          this.#stopped = true;
          this.#options.onLost(`the Lease now belongs to ${spec?.holderIdentity ?? "another operator"}`);
        }
        return false;
      }
      const renewed = { ...current, spec: this.#record(isMine ? spec : undefined, spec) };
      // If another operator wrote first, the resourceVersion in `renewed` causes a conflict.
      this.#written = await client.replace(RESOURCES.leases, lease, renewed);
      return true;
    } catch (error) {
      this.#written = undefined;
      if (!isConflict(error)) this.#options.onTrouble(`could not get or renew the Lease: ${String(error)}`);
      return false;
    }
  }

  async #read(): Promise<Lease | undefined> {
    const { client, lease } = this.#options;
    try {
      return await client.get<Lease>(RESOURCES.leases, lease);
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  #hasRunOut({ spec }: Lease): boolean {
    if (spec?.holderIdentity === undefined || spec.holderIdentity === "") return true;
    if (this.#options.hasEnded?.(spec.holderIdentity) === true) return true;
    const record = `${spec.holderIdentity} ${spec.renewTime} ${spec.leaseTransitions}`;
    const nowMs = this.#clock.nowMs();
    if (this.#seen?.record !== record) this.#seen = { record, atMs: nowMs };
    return nowMs - this.#seen.atMs > (spec.leaseDurationSeconds ?? LEASE_SECONDS) * 1_000;
  }

  #record(mine: Lease["spec"], before?: Lease["spec"]): NonNullable<Lease["spec"]> {
    const now = new Date().toISOString().replace("Z", "000Z");
    return {
      holderIdentity: this.#options.identity,
      leaseDurationSeconds: LEASE_SECONDS,
      acquireTime: mine?.acquireTime ?? now,
      renewTime: now,
      leaseTransitions:
        (before?.leaseTransitions ?? 0) + (mine === undefined && before !== undefined ? 1 : 0),
    };
  }
}

function header({ namespace, name }: ObjectName) {
  return {
    apiVersion: RESOURCES.leases.apiVersion,
    kind: RESOURCES.leases.kind,
    metadata: { namespace, name },
  };
}
