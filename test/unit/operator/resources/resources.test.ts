import { expect } from "chai";
import { SPEC_HASH, TEMPLATE_HASH } from "../../../../operator/api/v1alpha1/annotations.ts";
import { podNames, zoneShares } from "../../../../operator/resources/metadata.ts";
import { clientService } from "../../../../operator/resources/network.ts";
import { podTemplate } from "../../../../operator/resources/pod.ts";
import { desiredObjects, disruptionBudget, keptSecret } from "../../../../operator/resources/resources.ts";
import { statefulSet, templateFor } from "../../../../operator/resources/statefulset.ts";
import { clusterOf, IMAGE, observedOf } from "../observed-cluster.ts";

const OPERATOR = { image: IMAGE, namespace: "dynamokv" };
const nothing = { statefulSets: [], pods: [], isHeld: false, isRestoring: false };

describe("operator: desired objects", () => {
  it("are the same for the same cluster", () => {
    const twice = [1, 2].map(() => JSON.stringify(desiredObjects(observedOf(), OPERATOR)));
    expect(twice[0]).to.equal(twice[1]);
  });

  it("bear nothing by which Argo CD tracks what it deploys: it would delete the Secret and the retained claims", () => {
    const cluster = clusterOf();
    const all = [
      ...desiredObjects(observedOf(cluster), OPERATOR),
      disruptionBudget(cluster, 3),
      keptSecret(cluster, "demo-secret", {}),
    ];
    expect(all).to.have.length(8);
    // PVCs also inherit their StatefulSet's selector labels.
    expect(JSON.stringify(all)).to.not.contain("app.kubernetes.io/instance");
  });

  it("have a budget for drains only where it cannot block one for ever", () => {
    const single = { factor: 1, readQuorum: 1, writeQuorum: 1 };
    expect(disruptionBudget(clusterOf(), 3)?.spec).to.include({ minAvailable: 2 });
    expect(disruptionBudget(clusterOf({ size: 1, replication: single }), 1)).to.equal(undefined);
    expect(disruptionBudget(clusterOf({ size: 3, replication: single }), 3)).to.equal(undefined);
    expect(disruptionBudget(clusterOf({ disruptionBudget: false }), 3)).to.equal(undefined);
  });

  it("are one StatefulSet a zone, its pods bound to the zone, sizes as even as they can be", () => {
    const cluster = clusterOf({ size: 5, zones: ["a", "b", "c"] });
    expect(zoneShares(cluster).map(({ statefulSet: name, nodes }) => `${name} ${nodes}`)).to.deep.equal([
      "demo-a 2",
      "demo-b 2",
      "demo-c 1",
    ]);
    expect(podNames(cluster)).to.deep.equal(["demo-a-0", "demo-a-1", "demo-b-0", "demo-b-1", "demo-c-0"]);
    const reordered = clusterOf({ size: 5, zones: ["c", "a", "b"] });
    expect(zoneShares(reordered)).to.deep.equal(zoneShares(cluster));
    const sets = desiredObjects({ cluster, ...nothing }, OPERATOR).filter(
      ({ kind }) => kind === "StatefulSet",
    );
    expect(JSON.stringify(sets[1])).to.include(
      '"key":"topology.kubernetes.io/zone","operator":"In","values":["b"]',
    );
  });

  it("pass the restricted pod security standard and hold no token", () => {
    const set = statefulSet(clusterOf(), {
      share: zoneShares(clusterOf())[0]!,
      image: IMAGE,
      live: undefined,
    });
    const pod = set.spec!.template.spec!;
    expect(pod.automountServiceAccountToken).to.equal(false);
    expect(pod.securityContext).to.deep.include({
      runAsNonRoot: true,
      seccompProfile: { type: "RuntimeDefault" },
    });
    expect(pod.containers[0]!.securityContext).to.deep.equal({
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ["ALL"] },
    });
  });

  it("have no group of their own where the platform gives them one, as OpenShift does", () => {
    const cluster = clusterOf({ pod: { terminationGracePeriodSeconds: 30, securityContext: {} } });
    const { spec } = podTemplate(cluster, { zone: "", image: IMAGE });
    expect(spec!.securityContext).to.deep.equal({});
  });

  it("have what the user adds, by the names that Kubernetes has for it, beside what the node needs", () => {
    const added = {
      env: [{ name: "TZ", value: "UTC" }],
      volumes: [{ name: "logs", emptyDir: {} }],
      volumeMounts: [{ name: "logs", mountPath: "/logs" }],
      containers: [{ name: "shipper", image: "example/shipper:1" }],
      initContainers: [{ name: "first", image: "example/first:1" }],
      topologySpreadConstraints: [
        { maxSkew: 1, topologyKey: "kubernetes.io/hostname", whenUnsatisfiable: "DoNotSchedule" },
      ],
    };
    const cluster = clusterOf({
      pod: { terminationGracePeriodSeconds: 30, ...added },
      service: { type: "LoadBalancer", annotations: { "example.org/scheme": "internal" } },
    });
    const { spec, metadata } = podTemplate(cluster, { zone: "", image: IMAGE });
    const [node, shipper] = spec!.containers;
    expect(shipper).to.deep.equal(added.containers[0]);
    expect(spec!.initContainers).to.deep.equal(added.initContainers);
    expect(spec!.volumes?.map(({ name }) => name)).to.deep.equal(["cluster-secret", "tmp", "logs"]);
    expect(node!.env?.at(-1)).to.deep.equal(added.env[0]);
    expect(node!.volumeMounts?.at(-1)).to.deep.equal(added.volumeMounts[0]);
    const [demanded, ...others] = spec!.topologySpreadConstraints!;
    expect(others).to.deep.equal([]);
    expect(demanded).to.deep.include(added.topologySpreadConstraints[0]);
    expect(demanded!.labelSelector?.matchLabels).to.include({ "dynamokv.io/cluster": "demo" });
    expect(metadata!.annotations).to.include({ "kubectl.kubernetes.io/default-container": "node" });
    const service = clientService(cluster, { isHeld: false });
    expect(service.spec?.type).to.equal("LoadBalancer");
    expect(service.metadata?.annotations).to.deep.equal({ "example.org/scheme": "internal" });
  });

  it("send Redis clients to the Service only if none can have come by another name", () => {
    const addressWith = (more: Parameters<typeof clusterOf>[0]) => {
      const { spec } = podTemplate(clusterOf({ redis: { enabled: true }, ...more }), {
        zone: "",
        image: IMAGE,
      });
      return spec!.containers[0]!.env!.find(({ name }) => name === "DYNAMOKV_REDIS_ADDRESS")?.value;
    };
    expect(addressWith({})).to.equal(`demo.${clusterOf().metadata.namespace}.svc:6379`);
    expect(addressWith({ tls: { names: ["kv.example.org"] } })).to.equal(undefined);
    expect(addressWith({ tls: { secretName: "public" } })).to.equal(undefined);
    expect(addressWith({ access: { anonymous: "none", plaintext: true, app: true } })).to.equal(undefined);
  });

  it("give the memory of long values back where a container has less than 1 GiB, and only there", () => {
    const isGivenBack = (resources: ReturnType<typeof clusterOf>["spec"]["resources"]) => {
      const { spec } = podTemplate(clusterOf({ resources }), { zone: "", image: IMAGE });
      return spec!.containers[0]!.env!.some(({ name }) => name === "MALLOC_MMAP_THRESHOLD_");
    };
    expect(isGivenBack({ limits: { memory: "384Mi" } })).to.equal(true);
    expect(isGivenBack({ limits: { memory: "1Gi" } })).to.equal(false);
    expect(isGivenBack({ requests: { memory: "384Mi" } })).to.equal(false);
  });

  it("never let Kubernetes delete a volume on its own", () => {
    const set = statefulSet(clusterOf(), {
      share: zoneShares(clusterOf())[0]!,
      image: IMAGE,
      live: undefined,
    });
    expect(set.spec!.persistentVolumeClaimRetentionPolicy).to.deep.equal({
      whenDeleted: "Retain",
      whenScaled: "Retain",
    });
  });
});

describe("operator: templates", () => {
  const share = zoneShares(clusterOf())[0]!;
  const live = statefulSet(clusterOf(), { share, image: IMAGE, live: undefined });

  it("change with the settings and with the image that the user names", () => {
    const hash = (cluster: ReturnType<typeof clusterOf>) =>
      statefulSet(cluster, { share, image: cluster.spec.image ?? IMAGE, live }).spec!.template.metadata!
        .annotations![TEMPLATE_HASH];
    const before = hash(clusterOf());
    expect(hash(clusterOf({ settings: { logLevel: "debug" } }))).not.to.equal(before);
    expect(hash(clusterOf({ image: "example/dynamokv:2" }))).not.to.equal(before);
    expect(hash(clusterOf({ size: 5 }))).to.equal(before);
  });

  it("stay as they are when only the operator has changed, unless the user wants otherwise", () => {
    const newer = { zone: "", image: "example/dynamokv:2", live };
    expect(templateFor(clusterOf(), newer)).to.include({ isHeldBack: true, template: live.spec!.template });
    expect(templateFor(clusterOf({ updatePolicy: "Automatic" }), newer).isHeldBack).to.equal(false);
    const changed = templateFor(clusterOf({ settings: { logLevel: "debug" } }), newer);
    expect(changed.isHeldBack).to.equal(false);
    expect(changed.specHash).not.to.equal(live.metadata!.annotations![SPEC_HASH]);
  });
});
