import { expect } from "chai";
import { ApiError } from "../../../../operator/kube/api-connection.ts";
import type { KubeClient, ObjectName } from "../../../../operator/kube/client.ts";
import { LeaderElection, LEASE_SECONDS } from "../../../../operator/kube/leader-election.ts";
import { JumpingClock } from "../double/jumping-clock.ts";
import { ObjectStore, Refused, type StoredObject } from "../double/object-store.ts";

const LEASE: ObjectName = { namespace: "dynamokv", name: "dynamokv-operator" };
const DURATION_MS = LEASE_SECONDS * 1_000;

/** A fake Lease API without a network, so responses are instantaneous. */
class Leases {
  readonly objects = new ObjectStore();
  /** `hangs`: requests are accepted but get no response. */
  state: "answers" | "hangs" | "unreachable" = "answers";

  readonly client = {
    get: () => this.#answer(() => this.objects.get("Lease", LEASE.namespace, LEASE.name)),
    create: (object: object) => this.#answer(() => this.objects.create({ ...object })),
    replace: (_: unknown, __: unknown, object: object) =>
      this.#answer(() => this.objects.replace({ ...object })),
  } as unknown as KubeClient;

  #answer(act: () => StoredObject): Promise<StoredObject> {
    if (this.state === "hangs") return new Promise(() => undefined);
    try {
      if (this.state === "unreachable") throw new Refused(0, "Unreachable", "connection refused");
      return Promise.resolve(structuredClone(act()));
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      return Promise.reject(new ApiError(error.message, { status: error.status }));
    }
  }
}

describe("operator: who leads", () => {
  let leases: Leases;
  let clock: JumpingClock;
  let elections: LeaderElection[];
  let led: string[];
  let lost: string[];

  beforeEach(() => {
    leases = new Leases();
    clock = new JumpingClock();
    elections = [];
    led = [];
    lost = [];
  });

  afterEach(async () => {
    leases.state = "answers";
    for (const election of elections) await election.stop();
  });

  function candidate(identity: string, hasEnded?: (holder: string) => boolean): LeaderElection {
    const election = new LeaderElection({
      client: leases.client,
      lease: LEASE,
      identity,
      ...(hasEnded === undefined ? {} : { hasEnded }),
      onLeading: () => led.push(identity),
      onLost: () => lost.push(identity),
      onTrouble: () => undefined,
      clock,
    });
    elections.push(election);
    election.start();
    return election;
  }

  /** Resolves with the elapsed virtual time. */
  async function until(holds: () => boolean, limitMs = 3 * DURATION_MS): Promise<number> {
    const startedMs = clock.nowMs();
    while (!holds()) {
      if (clock.nowMs() - startedMs > limitMs) throw new Error(`not within ${limitMs} ms: led ${led.join()}`);
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    return clock.nowMs() - startedMs;
  }

  it("is one of those that are there, for as long as it renews", async () => {
    candidate("a");
    candidate("b");
    const untilMs = clock.nowMs() + 10 * DURATION_MS;
    await until(() => clock.nowMs() >= untilMs, 11 * DURATION_MS);
    expect(led).to.have.length(1);
    expect(lost).to.deep.equal([]);
  });

  it("changes at once when the leader ends in good order", async () => {
    const first = candidate("a");
    await until(() => led.includes("a"));
    candidate("b");
    await first.stop();
    expect(await until(() => led.includes("b"))).to.be.below(DURATION_MS / 2);
  });

  it("changes only after the whole duration when the leader says nothing any more", async () => {
    leases.objects.create(leaseOf("gone"));
    candidate("b");
    expect(await until(() => led.includes("b"))).to.be.within(DURATION_MS, 1.5 * DURATION_MS);
  });

  it("is not waited for where the holder was an earlier process of the same pod", async () => {
    leases.objects.create(leaseOf("pod-00000000"));
    candidate("pod-11111111", (holder) => holder.startsWith("pod-"));
    expect(await until(() => led.length > 0)).to.equal(0);
  });

  for (const state of ["unreachable", "hangs"] as const) {
    it(`gives up before another may begin, when it cannot renew: the API server ${state}`, async () => {
      candidate("a");
      await until(() => led.includes("a"));
      leases.state = state;
      expect(await until(() => lost.includes("a"))).to.be.below(DURATION_MS);
    });
  }

  it("gives up when somebody else holds the lease", async () => {
    candidate("a");
    await until(() => led.includes("a"));
    leases.objects.mergePatch("Lease", LEASE.namespace, LEASE.name, { spec: { holderIdentity: "thief" } });
    await until(() => lost.includes("a"), DURATION_MS / 2);
  });
});

function leaseOf(holderIdentity: string) {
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
