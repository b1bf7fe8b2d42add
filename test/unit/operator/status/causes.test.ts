import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoClusterStatus } from "../../../../operator/api/v1beta1/cluster.ts";
import { finishedPods, type ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { deriveEvents } from "../../../../operator/status/cluster-events.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  type NodeOverrides,
  UNRESPONSIVE,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";

function statusOf(observed: ObservedState): DynamoClusterStatus {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

function condition(observed: ObservedState, type: string) {
  return statusOf(observed).conditions!.find((each) => each.type === type)!;
}

/** Asserts that both status.message and a warning event contain the text. */
function expectReported(observed: ObservedState, text: string): void {
  const status = statusOf(observed);
  expect(status.message).to.include(text);
  const warnings = deriveEvents(statusOf(makeObservedState()), status).filter(
    ({ type }) => type === "Warning",
  );
  expect(warnings.map(({ note }) => note).join()).to.include(text);
}

/** Overrides fields of the status of demo-0's pod. */
function withPodStatus(observed: ObservedState, status: object): ObservedState {
  const [first, ...others] = observed.pods;
  return { ...observed, pods: [{ ...first, status: { ...first!.status, ...status } }, ...others] };
}

function withPrevious(observed: ObservedState, status: DynamoClusterStatus): ObservedState {
  return { ...observed, cluster: { ...observed.cluster, status } };
}

const container = (fields: object) => ({ containerStatuses: [{ name: "node", restartCount: 4, ...fields }] });
const OOM = { terminated: { reason: "OOMKilled", exitCode: 137, finishedAt: "2025-12-31T23:58:00Z" } };
const FATAL_LINE = JSON.stringify({
  event: "node_failed",
  error: { message: '"data.db" has schema version 2', stack: "at open (schema.js:1:1)\n".repeat(30) },
});

describe("operator: the cause of a failing pod", () => {
  const down = makeObservedState(makeCluster(), [UNRESPONSIVE]);

  for (const [failure, status, text] of [
    [
      "an image pull",
      container({ state: { waiting: { reason: "ErrImagePull", message: "unauthorized" } } }),
      "ErrImagePull: unauthorized",
    ],
    [
      "an OOM kill before the restart",
      container({ state: OOM }),
      "OOM-killed (restarts: 4). Raise spec.resources.limits.memory",
    ],
    ["an OOM kill during the restart", container({ state: { running: {} }, lastState: OOM }), "OOM-killed"],
    [
      "a crash",
      container({ state: { terminated: { exitCode: 2, message: "the key does not match\n" } } }),
      "exited with code 2 (restarts: 4): the key does not match",
    ],
    [
      "a fatal error, without its stack trace",
      container({ state: { terminated: { exitCode: 1, message: FATAL_LINE.slice(20) } } }),
      'exited with code 1 (restarts: 4): "data.db" has schema version 2',
    ],
    [
      "a kill, without the unrelated log",
      container({ state: { terminated: { exitCode: 137, message: FATAL_LINE } } }),
      "code 137 (restarts: 4): it was killed",
    ],
    [
      "a failed sync",
      container({
        state: {
          terminated: { exitCode: 137, message: '{"event":"sync_failed","message":"a sync failed"}' },
        },
      }),
      "code 137 (restarts: 4): a sync failed",
    ],
    [
      "an eviction",
      { phase: "Failed", reason: "Evicted", message: "low on resource: memory" },
      "Evicted: low on resource: memory",
    ],
    [
      "a preemption",
      { conditions: [{ type: "DisruptionTarget", status: "True", reason: "PreemptionByScheduler" }] },
      "PreemptionByScheduler",
    ],
    [
      "scheduling",
      { conditions: [{ type: "PodScheduled", status: "False", message: "Insufficient cpu" }] },
      "Insufficient cpu",
    ],
  ] as const)
    it(`is reported for ${failure}`, () => expectReported(withPodStatus(down, status), text));

  describe("whose host is dead", () => {
    const unready = { type: "Ready", status: "False" };
    const containersReady = { type: "ContainersReady", status: "True" };
    const evicted = { type: "DisruptionTarget", status: "True", reason: "DeletionByTaintManager" };

    for (const [when, conditions, metadata] of [
      ["before the eviction", [unready, containersReady], {}],
      ["after the eviction", [unready, containersReady, evicted], { deletionTimestamp: down.now }],
      ["after a drain", [unready, containersReady], { deletionTimestamp: down.now }],
      ["if the evicted pod was not ready anyway", [unready, evicted], { deletionTimestamp: down.now }],
    ] as const)
      it(`names the host and the remedy, and keeps the cluster Degraded ${when}`, () => {
        const [first, ...others] = withPodStatus(down, { conditions }).pods;
        const spec = { nodeName: "host-b", containers: [] };
        const pod = { ...first, spec, metadata: { ...first!.metadata, ...metadata } } as V1Pod;
        const observed = { ...down, pods: [pod, ...others] };
        expectReported(observed, "kubectl delete node host-b");
        expect(statusOf(observed).phase).to.equal("Degraded");
      });

    it("does not advise deleting a host whose node still responds", () => {
      const { phase, message } = statusOf(
        withPodStatus(makeObservedState(), { conditions: [unready, containersReady] }),
      );
      expect(phase).to.equal("Degraded");
      expect(message).to.include("is not ready").and.not.include("delete node");
    });

    it("is not confused with a readiness gate", () => {
      const conditions = [{ ...unready, reason: "ReadinessGatesNotReady" }, containersReady];
      expect(condition(withPodStatus(down, { conditions }), "PodsHealthy").status).to.equal("True");
    });
  });

  it("comes with the command for a new volume if no host matches the old one", () => {
    const message = "2 node(s) didn't match PersistentVolume's node affinity.";
    const conditions = [{ type: "PodScheduled", status: "False", message }];
    expect(statusOf(withPodStatus(down, { conditions })).message).to.match(
      /host or disk is gone for good.*annotate pvc data-demo-0 dynamokv.io\/lost=true/,
    );
  });

  it("is reported for a volume that cannot be mounted or provisioned", () => {
    const pending = withPodStatus(down, container({ state: { waiting: { reason: "ContainerCreating" } } }));
    expectReported(
      { ...pending, warnings: new Map([["uid-of-demo-0", "secret not found"]]) },
      "secret not found",
    );
    const claims = [{ metadata: { name: "data-demo-0", uid: "claim" }, spec: {} }, ...down.claims.slice(1)];
    expectReported({ ...down, claims, warnings: new Map([["claim", "disk quota"]]) }, "disk quota");
  });

  it("is reported for a pod that is rejected during a rollout", () => {
    const rolling = makeObservedState(makeCluster(), [{ missing: "pod" }, { upToDate: false }]);
    expectReported(
      { ...rolling, podCreationErrors: new Map([["demo-0", "no PriorityClass"]]) },
      "no PriorityClass",
    );
  });

  it("is reported for an hour after the node has recovered", () => {
    const recovered = withPodStatus(
      makeObservedState(),
      container({ state: { running: {} }, lastState: OOM }),
    );
    expectReported(recovered, "OOM-killed (restarts: 4)");
    expect(statusOf(recovered).phase).to.equal("Ready");
    expect(condition({ ...recovered, now: "2026-01-01T01:00:00Z" }, "PodsHealthy").status).to.equal("True");
  });

  it("is reported for a backup pod that left no message", () => {
    const failed = (status: object) =>
      finishedPods([{ status: { phase: "Failed", ...status } }], "backup")[0]!.message;
    expect(failed(container({ name: "backup", state: OOM }))).to.include(
      "spec.jobPod.resources.limits.memory",
    );
    expect(failed({ reason: "OutOfcpu", message: "not enough" })).to.include("OutOfcpu: not enough");
  });
});

describe("operator: conditions that must not stay True", () => {
  const healthy = makeObservedState();

  it("reports what a serving node knows to be wrong", () => {
    const certificates = { reason: "UpToDate", message: "" } as const;
    for (const [status, type, text] of [
      [{ certificateError: "key mismatch" }, "CertificatesReady", "key mismatch"],
      [{ storage: { error: "I/O error" } }, "Ready", "I/O error"],
      [{ access: { error: "access.json is corrupt" } }, "Ready", "access.json is corrupt"],
      [{ recovery: { peersAhead: ["x"] } }, "Ready", "GC epochs conflict"],
    ] as const) {
      const observed = withNodeStatus({ ...healthy, certificates }, "demo-1", status);
      expect(condition(observed, type).status, text).to.equal("False");
      expectReported(observed, text);
    }
  });

  it("reports replicas that share a host", () => {
    const on = (...hosts: string[]) => {
      const pods = healthy.pods.map((pod, i) => ({ ...pod, spec: { nodeName: hosts[i]!, containers: [] } }));
      return statusOf({ ...healthy, pods }).advice?.[0];
    };
    expect(on("a", "b", "c")).to.equal(undefined);
    expect(on("a", "b", "a")?.message)
      .to.include("demo-0, demo-2 run on host a")
      .and.match(/local, .*delete pvc data-demo-2 .*Otherwise .*"minDomains":3/);
  });

  it("reports a zone whose failure would cost a quorum", () => {
    const pods = healthy.pods.map((pod, i) => ({ ...pod, spec: { nodeName: `host-${i}`, containers: [] } }));
    const inZones = (...zones: string[]) =>
      statusOf({ ...healthy, pods, hostZones: new Map(zones.map((zone, i) => [`host-${i}`, zone])) })
        .advice?.[0];
    expect(inZones("a", "b", "c")).to.equal(undefined);
    expect(inZones("a", "b", "a")?.message).to.include("demo-0, demo-2 run in zone a");
  });

  it("does not claim a setting before the pods have it", () => {
    const spec = { containers: [{ name: "node", ports: [{ name: "plain", containerPort: 8080 }] }] };
    const pods = healthy.pods.map((pod) => ({ ...pod, spec }));
    expect(condition({ ...healthy, pods }, "Secured").reason).to.equal("Plaintext");
    const rolling = makeObservedState(makeCluster(), [{ upToDate: false, quorums: { readQuorum: 1 } }]);
    expect(statusOf(rolling).advice?.[0]?.message).to.include("pods still use the previous quorums");
    expect(condition(makeObservedState(makeCluster({ paused: true })), "Reconciled").status).to.equal(
      "Unknown",
    );
  });

  it("does not claim a size while no node responds", () => {
    const silent = makeObservedState(makeCluster(), [UNRESPONSIVE, UNRESPONSIVE, UNRESPONSIVE]);
    expect(condition(withPrevious(silent, statusOf(healthy)), "Scaled").status).to.equal("Unknown");
  });
});

describe("operator: overdue backups", () => {
  const scheduled = (schedule: string): ObservedState => ({
    ...makeObservedState(
      makeCluster({ backup: { schedule, retentionCount: 1, destination: { volumeClaim: "nas" } } }),
    ),
    cronJob: { isSuspended: false },
  });
  const daily = scheduled("0 3 * * *");
  const summary = { id: "one", signedBy: "KEY", complete: true, warnings: [], keys: 1, bytes: 1 };
  const backups = [{ pod: "job", finishedAt: "2026-01-01T03:10:00Z", summary, message: "" }];
  /** The Jobs have been deleted since the first backup. */
  const backedUp = withPrevious(daily, statusOf({ ...daily, backups }));
  const now = "2026-01-02T04:00:01Z";

  it("include a schedule that never fires", () => {
    expectReported(scheduled("0 0 30 2 *"), "never fires");
  });

  it("include a first backup that never ran", () => {
    const waiting = withPrevious(daily, statusOf(daily));
    expect(condition({ ...waiting, now: "2026-01-01T03:59:00Z" }, "BackedUp").reason).to.equal("NoBackupYet");
    expect(condition({ ...waiting, now }, "BackedUp")).to.include({ status: "False", reason: "Overdue" });
  });

  it("are reported an hour after the scheduled time, with the cause", () => {
    expect(statusOf(backedUp)).to.include({ backupDeadline: "2026-01-02T04:00:00Z" });
    expect(condition({ ...backedUp, now: "2026-01-02T04:00:00Z" }, "BackedUp").status).to.equal("True");
    expectReported({ ...backedUp, now }, "a scheduled backup was missed");
    expectReported({ ...backedUp, now, cronJob: { isSuspended: true } }, "CronJob demo-backup is suspended");
    expectReported({ ...backedUp, now, cronJob: undefined }, "CronJob demo-backup does not exist");
  });

  it("exclude a long backup that started in time", () => {
    const running = (since: string) =>
      condition(
        { ...backedUp, now: "2026-01-02T09:00:00Z", activeBackup: { pod: "job", since, problem: undefined } },
        "BackedUp",
      );
    expect(running("2026-01-02T03:00:00Z").status).to.equal("True");
    expect(running("2026-01-02T08:00:00Z").reason).to.equal("Overdue");
  });
});

describe("operator: ready pods that do not respond to it", () => {
  const blocked = { missing: "response" } as const;
  /** With another ID, the peers report the member as unreachable. */
  const justDied = { ...blocked, id: "other" };

  for (const [which, nodes, available, reason] of [
    ["all", [blocked, blocked, blocked], "Unknown", "NodesUnreachable"],
    ["two that the third reaches", [{}, blocked, blocked], "Unknown", "NodesUnreachable"],
    ["two, and the third is down", [UNRESPONSIVE, blocked, blocked], "Unknown", "NodesUnreachable"],
    ["one that the others reach", [{}, {}, blocked], "True", "NodesUnreachable"],
    ["two that the third has lost too", [{}, justDied, justDied], "False", "NodesDown"],
    ["one, and the others are down", [blocked, UNRESPONSIVE, UNRESPONSIVE], "False", "NodesDown"],
  ] as const)
    it(`make Available ${available} if they are ${which}`, () => {
      const observed = withPrevious(makeObservedState(makeCluster(), nodes), statusOf(makeObservedState()));
      expect(condition(observed, "Available").status).to.equal(available);
      expect(condition(observed, "Degraded").reason).to.equal(reason);
      expect(statusOf(observed).message!.includes("port 9443")).to.equal(reason === "NodesUnreachable");
    });
});

describe("operator: ready pods that it reaches, but cannot query", () => {
  const observe = (nodes: readonly NodeOverrides[]): ObservedState =>
    withPrevious(makeObservedState(makeCluster(), nodes), statusOf(makeObservedState()));

  for (const [fault, reason, cause] of [
    ["token", "SecretRefused", /refuses the current key.*Secret demo-secret/],
    ["certificate", "TLSVerificationFailed", /certificate failed verification.*Secret demo-ca/],
    ["response", "NodesUnreachable", /cannot use its response/],
  ] as const) {
    const faulty = { missing: "response", fault } as const;

    for (const [which, nodes, available] of [
      ["all pods", [faulty, faulty, faulty], "Unknown"],
      ["two pods while the third restarts", [UNRESPONSIVE, faulty, faulty], "Unknown"],
      ["one pod", [{}, {}, faulty], "True"],
    ] as const)
      it(`names the ${fault} of ${which} as the cause, and not the network`, () => {
        const observed = observe(nodes);
        expect(condition(observed, "Available").status).to.equal(available);
        expect(condition(observed, "Degraded").reason).to.equal(reason);
        expect(statusOf(observed).message).to.match(cause).and.not.include("network");
      });

    it(`does not let the ${fault} of one pod hide that the other two are down`, () => {
      const observed = observe([faulty, UNRESPONSIVE, UNRESPONSIVE]);
      expect(condition(observed, "Available")).to.include({ status: "False", reason: "QuorumLost" });
    });
  }

  it("reports no lost quorum if only a restarted pod has the new key, and so reaches no other member", () => {
    const withOldKey = { missing: "response", fault: "token", id: "unreachable" } as const;
    const observed = observe([{ uptimeSeconds: 3 }, withOldKey, withOldKey]);
    expect(condition(observed, "Available")).to.include({ status: "Unknown", reason: "SecretRefused" });
    expect(JSON.stringify(statusOf(observed))).to.not.include("network");
    expect(statusOf(observed).phase).to.equal("Degraded");
  });
});
