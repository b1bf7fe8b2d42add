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
  readonly hasExited?: (holder: string) => boolean;
  readonly onLeading: () => void;
  /** Called when leadership is lost. The process must exit immediately. */
  readonly onLost: (reason: string) => void;
  readonly onError: (message: string) => void;
  readonly clock?: Clock;
}

/** Nodes keep serving without an operator, so a low request rate matters more than fast failover. */
export const LEASE_SECONDS = 20;
/** A leader that cannot renew for this long steps down. Must be shorter than the lease duration. */
const RENEW_DEADLINE_MS = 14_000;
const RETRY_PERIOD_MS = 5_000;
/** A leader tries again after this time, whether its renewal has failed or is still unanswered. */
const RENEW_RETRY_MS = 2_000;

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
  #observedRecord: { readonly record: string; readonly atMs: number } | undefined;
  /** The Lease as this process last wrote it, which saves a read on each renewal. */
  #lastWritten: Lease | undefined;
  #renewedMs: number | undefined;
  #cancelTick = (): void => undefined;
  #cancelDeadline = (): void => undefined;
  #stopped = false;

  constructor(options: LeaderElectionOptions) {
    this.#options = options;
    this.#clock = options.clock ?? processClock;
  }

  get isLeading(): boolean {
    return this.#renewedMs !== undefined && !this.#stopped;
  }

  start(): void {
    void this.#tick();
  }

  /** Releases the Lease, so that the next operator does not have to wait for it to expire. */
  async stop(): Promise<void> {
    const wasLeader = this.isLeading;
    this.#stopped = true;
    this.#cancelTick();
    this.#cancelDeadline();
    if (!wasLeader) return;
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

  /**
   * The next attempt does not wait for this one, whose response may be lost. This one is not canceled either, because
   * the API server may only be slow. The timeout of requests bounds how many overlap.
   */
  async #tick(): Promise<void> {
    if (this.#stopped) return;
    const startedMs = this.#clock.monotonicMs();
    this.#scheduleTick(this.isLeading ? RENEW_RETRY_MS : RETRY_PERIOD_MS);
    const isHolder = await this.#acquireOrRenew();
    if (this.#stopped || !isHolder || startedMs < (this.#renewedMs ?? -Infinity)) return;
    const isFirstRenewal = this.#renewedMs === undefined;
    // Count from when the request was sent, because a standby starts counting as soon as the renewal is stored. If
    // this operator counted from a late response, it could still lead when the standby takes over.
    this.#renewedMs = startedMs;
    this.#setRenewDeadline(startedMs + RENEW_DEADLINE_MS);
    this.#scheduleTick(Math.max(0, startedMs + RETRY_PERIOD_MS - this.#clock.monotonicMs()));
    if (isFirstRenewal) this.#options.onLeading();
  }

  #scheduleTick(delayMs: number): void {
    this.#cancelTick();
    this.#cancelTick = this.#clock.after(delayMs * (0.9 + Math.random() / 5), () => void this.#tick());
  }

  /** Uses a timer that is independent of the requests, so that a hung request cannot extend leadership. */
  #setRenewDeadline(atMs: number): void {
    this.#cancelDeadline();
    this.#cancelDeadline = this.#clock.after(atMs - this.#clock.monotonicMs(), () => {
      if (!this.isLeading) return;
      this.#stopped = true;
      this.#cancelTick();
      this.#options.onLost(`failed to renew the Lease within ${RENEW_DEADLINE_MS / 1_000} s`);
    });
  }

  async #acquireOrRenew(): Promise<boolean> {
    const { client, lease, identity } = this.#options;
    // Until this attempt succeeds, it is unknown whether its write was stored, so the next one must read.
    const known = this.#lastWritten;
    this.#lastWritten = undefined;
    try {
      const current = known ?? (await this.#read());
      if (this.#stopped) return false;
      if (current === undefined) {
        this.#lastWritten = await client.create<Lease>({
          ...header(lease),
          spec: this.#buildSpec(undefined),
        });
        return true;
      }
      const { spec } = current;
      const isHolder = spec?.holderIdentity === identity;
      if (!isHolder && !this.#isExpired(current)) {
        if (this.#renewedMs !== undefined) {
          this.#stopped = true;
          this.#options.onLost(`the Lease is now held by ${spec?.holderIdentity ?? "another operator"}`);
        }
        return false;
      }
      const renewed = { ...current, spec: this.#buildSpec(isHolder ? spec : undefined, spec) };
      // If another operator wrote first, the resourceVersion in `renewed` causes a conflict.
      this.#lastWritten = await client.replace(RESOURCES.leases, lease, renewed);
      return true;
    } catch (error) {
      if (!isConflict(error)) this.#options.onError(`failed to acquire or renew the Lease: ${String(error)}`);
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

  #isExpired({ spec }: Lease): boolean {
    if (spec?.holderIdentity === undefined || spec.holderIdentity === "") return true;
    if (this.#options.hasExited?.(spec.holderIdentity) === true) return true;
    const record = `${spec.holderIdentity} ${spec.renewTime} ${spec.leaseTransitions}`;
    const monotonicMs = this.#clock.monotonicMs();
    if (this.#observedRecord?.record !== record) this.#observedRecord = { record, atMs: monotonicMs };
    return monotonicMs - this.#observedRecord.atMs > (spec.leaseDurationSeconds ?? LEASE_SECONDS) * 1_000;
  }

  #buildSpec(ownSpec: Lease["spec"], previousSpec?: Lease["spec"]): NonNullable<Lease["spec"]> {
    const now = new Date().toISOString().replace("Z", "000Z");
    return {
      holderIdentity: this.#options.identity,
      leaseDurationSeconds: LEASE_SECONDS,
      acquireTime: ownSpec?.acquireTime ?? now,
      renewTime: now,
      leaseTransitions:
        (previousSpec?.leaseTransitions ?? 0) + (ownSpec === undefined && previousSpec !== undefined ? 1 : 0),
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
