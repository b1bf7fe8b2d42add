/**
 * Every host of a cluster stops and its Node is deleted, while another host could run new pods. The disks are
 * intact, so the operator must leave the volumes alone until an administrator decides.
 */
import type { V1PersistentVolumeClaim, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { DynamoClusterStatus } from "../../operator/api/v1beta1/cluster.ts";
import { faultProgram, installOperator, OPERATOR_NAMESPACE } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode } from "./workload/pods.ts";

const SINGLE = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 }, pod: QUICK_STOP };
const SPECS = { triple: { size: 3, pod: QUICK_STOP }, single: SINGLE, abandoned: SINGLE };
const NAMES = Object.keys(SPECS);
const TIMEOUT_MS = 240_000;

// Only the harness's own Kubernetes has hosts that a test may stop.
if (faultProgram() !== undefined)
  describe("kubernetes: all hosts of a cluster are lost", function () {
    this.timeout(600_000);
    const namespace = new TestNamespace("all-hosts-lost");
    const clusterIds = new Map<string, string | undefined>();
    let spareHost = "";
    let lostHosts: string[] = [];
    let originalClaims: Record<string, string> = {};

    before(async () => {
      await Promise.all([installOperator(), namespace.create()]);
      const operatorHost = "--output=jsonpath={.items[0].spec.nodeName}";
      spareHost = await kubectl(["get", "pods", "--namespace", OPERATOR_NAMESPACE, operatorHost]);
      const hosts = await kubectl(["get", "nodes", "--output=jsonpath={.items[*].metadata.name}"]);
      lostHosts = hosts.split(" ").filter((host) => host !== spareHost);
      await kubectl(["cordon", spareHost]);
      for (const [name, spec] of Object.entries(SPECS)) await namespace.applyCluster(name, spec);
      for (const name of NAMES) {
        clusterIds.set(name, (await namespace.untilSettled(name, TIMEOUT_MS)).status?.clusterId);
        await dynamokv(name, "put", "bucket", "key", `value of ${name}`);
      }
      await kubectl(["uncordon", spareHost]);
      originalClaims = await claims();
    });

    after(async () => {
      await kubectl(["uncordon", spareHost]);
      await startHosts();
      await namespace.delete();
    });

    it("deletes no PersistentVolumeClaim and reports DecisionRequired", async () => {
      for (const host of lostHosts) await run(faultProgram()!, ["kill", host]);
      await kubectl(["delete", "node", ...lostHosts]);
      // Kubernetes deletes the pods of a missing Node after about a minute and cannot schedule their
      // replacements.
      await until("no pod is on a lost host", TIMEOUT_MS, async () => {
        const pods = await namespace.listByLabels<V1Pod>("pod");
        const isDone =
          pods.length === 5 && pods.every(({ spec }) => !lostHosts.includes(spec?.nodeName ?? ""));
        return isDone ? true : undefined;
      });
      expect(await claims()).to.deep.equal(originalClaims);
      for (const name of NAMES) {
        const status = await untilDecision(name, "its host is gone");
        expect(status).to.include({ phase: "Unavailable", clusterId: clusterIds.get(name) });
      }
      const events = await namespace.list("events", "--field-selector", "reason=DecisionRequired");
      expect(events).to.have.length.at.least(NAMES.length);
      expect(await claims()).to.deep.equal(originalClaims);
    });

    it("does not bootstrap a second ring on an empty volume, and starts over with the command from the status", async () => {
      await namespace.kubectl(["delete", "pvc/data-abandoned-0", "pod/abandoned-0"]);
      const { message = "" } = await untilDecision("abandoned", "no longer have the ring");
      const { state } = await fetchFromNode<{ state: string }>(namespace, "abandoned-0", "/admin/v1/status");
      expect(state).to.equal("no_ring");
      await run("bash", ["-c", /`([^`]+)`/.exec(message)![1]!], { timeoutMs: TIMEOUT_MS });
      await namespace.applyCluster("abandoned", SPECS.abandoned);
      const { status } = await namespace.untilSettled("abandoned", TIMEOUT_MS);
      expect(status?.clusterId).to.not.equal(clusterIds.get("abandoned"));
    });

    it("recovers with its data when the hosts register again", async () => {
      await startHosts();
      for (const name of ["triple", "single"]) {
        const { status } = await namespace.untilSettled(name, TIMEOUT_MS);
        expect(status?.clusterId).to.equal(clusterIds.get(name));
        expect((await dynamokv(name, "get", "bucket", "key")).trim()).to.equal(`value of ${name}`);
      }
      const { "data-abandoned-0": _, ...retained } = originalClaims;
      expect(await claims()).to.include(retained);
    });

    function dynamokv(name: string, ...args: string[]): Promise<string> {
      return namespace.kubectl(["exec", `${name}-0`, "--", "dynamokv", ...args]);
    }

    /** Returns the UIDs of the claims that are not being deleted, by name. */
    async function claims(): Promise<Record<string, string>> {
      const all = await namespace.list<V1PersistentVolumeClaim>("pvc");
      const live = all.filter(({ metadata }) => metadata?.deletionTimestamp === undefined);
      return Object.fromEntries(live.map(({ metadata }) => [metadata!.name!, metadata!.uid!]));
    }

    function untilDecision(name: string, cause: string): Promise<DynamoClusterStatus> {
      return until(`${name} reports DecisionRequired`, TIMEOUT_MS, async () => {
        const { status } = await namespace.cluster(name);
        const degraded = status?.conditions?.find(({ type }) => type === "Degraded");
        if (degraded?.reason === "DecisionRequired" && status?.message?.includes(cause) === true)
          return status;
        throw new Error(`${status?.phase}: ${status?.message}`);
      });
    }

    /** Starting one host also starts all others that are down. */
    async function startHosts(): Promise<void> {
      await run(faultProgram()!, ["start", lostHosts[0]!], { timeoutMs: TIMEOUT_MS });
    }
  });
