import type { KubernetesObject } from "@kubernetes/client-node";
import { type Clock, processClock } from "../clock.ts";
import { isConflict, isNotFound } from "./api-connection.ts";
import { type KubeClient, type ObjectName, RESOURCES } from "./client.ts";

/**
 * One operator leads: the one that holds the Lease. The others wait. The holder renews the Lease. If another
 * operator sees no renewal for the whole duration, by its own clock, it takes the Lease.
 *
 * If a holder cannot renew in time, it stops leading before another may start, and its process ends. So a
 * process that led once never leads again with half-known state.
 */
export interface LeaderElectionOptions {
  readonly client: Pick<KubeClient, "get" | "create" | "replace">;
  readonly lease: ObjectName;
  /** Name of this operator: the pod's name and something random. */
  readonly identity: string;
  /**
   * Whether that holder has certainly ended, because it was an earlier process of this very pod. Then this
   * operator does not wait for the lease to run out.
   */
  readonly hasEnded?: (holder: string) => boolean;
  readonly onLeading: () => void;
  /** The lease is lost: the process must end at once. */
  readonly onLost: (why: string) => void;
  readonly onTrouble: (message: string) => void;
  readonly clock?: Clock;
}

/** Nodes serve without an operator. So few requests matter more than a quick change of leaders. */
export const LEASE_SECONDS = 20;
/** If a holder cannot renew for this long, it gives up. Shorter than the duration. */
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
   * The record that another operator wrote last, and when this process first saw it. Clocks of two machines
   * are never compared.
   */
  #seen: { readonly record: string; readonly atMs: number } | undefined;
  /** The Lease as this process wrote it last. With it, a renewal costs one request. */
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

  /** Gives the lease back, so that the next operator need not wait until it runs out. */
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
      // The lease runs out by itself.
    }
  }

  async #turn(): Promise<void> {
    if (this.#stopped) return;
    const startedMs = this.#clock.nowMs();
    const held = await this.#acquireOrRenew();
    if (this.#stopped) return;
    if (held) {
      const first = this.#renewedMs === undefined;
      // Counted from before the request: other operators cannot have seen the renewal earlier.
      this.#renewedMs = startedMs;
      this.#giveUpAt(startedMs + RENEW_WITHIN_MS);
      if (first) this.#options.onLeading();
    }
    const pauseMs = RENEW_EVERY_MS * (0.9 + Math.random() / 5);
    this.#cancelTurn = this.#clock.after(pauseMs, () => void this.#turn());
  }

  /** This timer is separate from the requests: a request that hangs must not keep this process leading. */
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
      // If another operator was faster, the resourceVersion in `renewed` makes this fail.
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
