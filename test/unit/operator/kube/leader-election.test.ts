import { expect } from "chai";
import { ApiError } from "../../../../operator/kube/api-connection.ts";
import type { KubeClient, ObjectName } from "../../../../operator/kube/client.ts";
import { LeaderElection, LEASE_SECONDS } from "../../../../operator/kube/leader-election.ts";
import { JumpingClock } from "../../../support/operator/double/jumping-clock.ts";
import {
  ObjectStore,
  StatusError,
  type StoredObject,
} from "../../../support/operator/double/object-store.ts";

const LEASE: ObjectName = { namespace: "dynamokv", name: "dynamokv-operator" };
const DURATION_MS = LEASE_SECONDS * 1_000;

/** A fake Lease API without a network, so responses are instantaneous. */
class Leases {
  readonly objects = new ObjectStore();
  /** `hangs`: requests are accepted but get no response. */
  state: "responds" | "hangs" | "unreachable" = "responds";
  /** Decides when the response to a request that has taken effect arrives. */
  deliver = (response: StoredObject): Promise<StoredObject> => Promise.resolve(response);

  readonly client = {
    get: () => this.#respond(() => this.objects.get("Lease", LEASE.namespace, LEASE.name)),
    create: (object: object) => this.#respond(() => this.objects.create({ ...object })),
    replace: (_: unknown, __: unknown, object: object) =>
      this.#respond(() => this.objects.replace({ ...object })),
  } as unknown as KubeClient;

  #respond(operation: () => StoredObject): Promise<StoredObject> {
    if (this.state === "hangs") return new Promise(() => undefined);
    try {
      if (this.state === "unreachable") throw new StatusError(0, "Unreachable", "connection refused");
      return this.deliver(structuredClone(operation()));
    } catch (error) {
      if (!(error instanceof StatusError)) throw error;
      return Promise.reject(new ApiError(error.message, { status: error.status }));
    }
  }
}

describe("operator: leader election", () => {
  let leases: Leases;
  let clock: JumpingClock;
  let elections: LeaderElection[];
  let leaders: string[];
  let formerLeaders: string[];

  beforeEach(() => {
    leases = new Leases();
    clock = new JumpingClock();
    elections = [];
    leaders = [];
    formerLeaders = [];
  });

  afterEach(async () => {
    leases.state = "responds";
    leases.deliver = (response) => Promise.resolve(response);
    for (const election of elections) await election.stop();
  });

  function candidate(identity: string, hasExited?: (holder: string) => boolean): LeaderElection {
    const election = new LeaderElection({
      client: leases.client,
      lease: LEASE,
      identity,
      ...(hasExited === undefined ? {} : { hasExited }),
      onLeading: () => leaders.push(identity),
      onLost: () => formerLeaders.push(identity),
      onError: () => undefined,
      clock,
    });
    elections.push(election);
    election.start();
    return election;
  }

  /** Resolves with the elapsed virtual time. */
  async function until(predicate: () => boolean, limitMs = 3 * DURATION_MS): Promise<number> {
    const startedMs = clock.monotonicMs();
    while (!predicate()) {
      if (clock.monotonicMs() - startedMs > limitMs)
        throw new Error(`timed out after ${limitMs} ms; leaders: ${leaders.join()}`);
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    return clock.monotonicMs() - startedMs;
  }

  it("elects one candidate, which stays leader as long as it renews", async () => {
    candidate("a");
    candidate("b");
    const untilMs = clock.monotonicMs() + 10 * DURATION_MS;
    await until(() => clock.monotonicMs() >= untilMs, 11 * DURATION_MS);
    expect(leaders).to.have.length(1);
    expect(formerLeaders).to.deep.equal([]);
  });

  it("fails over promptly when the leader shuts down gracefully", async () => {
    const first = candidate("a");
    await until(() => leaders.includes("a"));
    candidate("b");
    await first.stop();
    expect(await until(() => leaders.includes("b"))).to.be.below(DURATION_MS / 2);
  });

  it("fails over only after the full lease duration when the leader stops renewing", async () => {
    leases.objects.create(leaseHeldBy("gone"));
    candidate("b");
    expect(await until(() => leaders.includes("b"))).to.be.within(DURATION_MS, 1.5 * DURATION_MS);
  });

  it("takes over immediately from an earlier process of the same pod", async () => {
    leases.objects.create(leaseHeldBy("pod-00000000"));
    candidate("pod-11111111", (holder) => holder.startsWith("pod-"));
    expect(await until(() => leaders.length > 0)).to.equal(0);
  });

  for (const state of ["unreachable", "hangs"] as const) {
    it(`steps down before the Lease expires if it cannot renew (API server: ${state})`, async () => {
      candidate("a");
      await until(() => leaders.includes("a"));
      leases.state = state;
      expect(await until(() => formerLeaders.includes("a"))).to.be.below(DURATION_MS);
    });
  }

  for (const lost of [1, 2]) {
    it(`stays leader if ${lost} of its renewals get no response`, async () => {
      candidate("a");
      await until(() => leaders.includes("a"));
      let responses = 0;
      leases.deliver = (response) =>
        responses++ < lost ? new Promise(() => undefined) : Promise.resolve(response);
      await until(() => formerLeaders.length > 0 || clock.monotonicMs() > 2 * DURATION_MS);
      expect(formerLeaders).to.deep.equal([]);
    });
  }

  it("stays leader if every response takes four seconds", async () => {
    candidate("a");
    await until(() => leaders.includes("a"));
    leases.deliver = (response) => new Promise((resolve) => clock.after(4_000, () => resolve(response)));
    await until(() => formerLeaders.length > 0 || clock.monotonicMs() > 10 * DURATION_MS, 11 * DURATION_MS);
    expect(formerLeaders).to.deep.equal([]);
  });

  it("steps down when another candidate holds the Lease", async () => {
    candidate("a");
    await until(() => leaders.includes("a"));
    leases.objects.mergePatch("Lease", LEASE.namespace, LEASE.name, { spec: { holderIdentity: "thief" } });
    await until(() => formerLeaders.includes("a"), DURATION_MS / 2);
  });
});

function leaseHeldBy(holderIdentity: string) {
  return {
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: LEASE,
    spec: {
      holderIdentity,
      leaseDurationSeconds: LEASE_SECONDS,
      renewTime: "2026-01-01T00:00:00.000000Z",
    },
  };
}
