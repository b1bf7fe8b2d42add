import { expect } from "chai";
import { SPEC_HASH, TEMPLATE_HASH } from "../../../../operator/api/v1beta1/annotations.ts";
import { certificateNames, podNames, zoneShares } from "../../../../operator/resources/metadata.ts";
import { clientService } from "../../../../operator/resources/network.ts";
import { podSecurity, podTemplate } from "../../../../operator/resources/pod.ts";
import { desiredObjects, disruptionBudget, managedSecret } from "../../../../operator/resources/resources.ts";
import { resolveTemplate } from "../../../../operator/resources/statefulset.ts";
import { makeCluster, IMAGE, makeObservedState } from "../../../support/operator/observed-cluster.ts";

const OPERATOR = {
  image: IMAGE,
  namespace: "dynamokv",
  serviceAccount: "",
  watchNamespaces: [],
  metricsPeers: [],
};

function statefulSetOf(cluster = makeCluster()) {
  return makeObservedState(cluster).statefulSets[0]!;
}

describe("operator: desired objects", () => {
  it("are deterministic", () => {
    const twice = [1, 2].map(() => JSON.stringify(desiredObjects(makeObservedState(), OPERATOR)));
    expect(twice[0]).to.equal(twice[1]);
  });

  it("omit a short Service name that would let the CA sign for a whole top-level domain", () => {
    const cluster = makeCluster();
    expect(certificateNames(cluster)).to.include("demo");
    for (const name of ["shop", "local"]) {
      const names = certificateNames({ ...cluster, metadata: { ...cluster.metadata, name } });
      expect(names).to.include(`${name}.shop`).and.not.include(name);
    }
  });

  it("omit Argo CD's tracking label, which would get the Secret and retained PVCs pruned", () => {
    const cluster = makeCluster();
    const all = [
      ...desiredObjects(makeObservedState(cluster), OPERATOR),
      disruptionBudget(cluster, { minAvailable: 3 }),
      managedSecret(cluster, "demo-secret", {}),
    ];
    expect(all).to.have.length(8);
    // PVCs also inherit their StatefulSet's selector labels.
    expect(JSON.stringify(all)).to.not.contain("app.kubernetes.io/instance");
  });

  it("have no volume that makes kubectl drain or the cluster autoscaler refuse an eviction", () => {
    const backup = { schedule: "@daily", retentionCount: 1, destination: { volumeClaim: "backups" } };
    const objects = desiredObjects(makeObservedState(makeCluster({ backup })), OPERATOR);
    expect(JSON.stringify(objects))
      .to.include("CronJob")
      .and.not.match(/emptyDir|hostPath/);
  });

  it("pass the other fields of the Service on, and merge its ports by name", () => {
    const fields = { type: "LoadBalancer", loadBalancerSourceRanges: ["10.0.0.0/8"] } as const;
    const service = {
      ...fields,
      labels: { team: "shop" },
      ports: [
        { name: "client", nodePort: 30_443 },
        { name: "https", port: 443 },
      ],
    } as const;
    const { spec, metadata } = clientService(makeCluster({ service }), { areClientsBlocked: false });
    expect(spec)
      .to.deep.include(fields)
      .and.have.all.keys("type", "loadBalancerSourceRanges", "selector", "ports");
    expect(spec!.ports![0]).to.include({ port: 8443, nodePort: 30_443 });
    expect(spec!.ports![1]).to.include({ port: 443, targetPort: "client" });
    expect(metadata!.labels).to.include({ team: "shop" });
  });

  it("include a disruption budget only if it cannot block drains forever", () => {
    const single = { factor: 1, readQuorum: 1, writeQuorum: 1 };
    expect(disruptionBudget(makeCluster(), { minAvailable: 2 })?.spec).to.include({ minAvailable: 2 });
    expect(disruptionBudget(makeCluster({ size: 1, replication: single }), { minAvailable: 1 })).to.equal(
      undefined,
    );
    expect(disruptionBudget(makeCluster({ size: 3, replication: single }), { minAvailable: 3 })).to.equal(
      undefined,
    );
    expect(
      disruptionBudget(makeCluster({ disruptionBudget: { enabled: false } }), { minAvailable: 3 }),
    ).to.equal(undefined);
  });

  it("have valid names for any zone, and select hosts by its exact value", () => {
    const cluster = makeCluster({ zones: ["PHX_AD.1"] });
    const set = desiredObjects(makeObservedState(cluster), OPERATOR).find(
      ({ kind }) => kind === "StatefulSet",
    );
    expect(set?.metadata?.name).to.equal("demo-phx-ad-1");
    expect(JSON.stringify(set)).to.include('"operator":"In","values":["PHX_AD.1"]');
  });

  it("request an integer storage size and an empty class as a PVC does", () => {
    const cluster = makeCluster({ storage: { ...makeCluster().spec.storage, size: 2 ** 30, className: "" } });
    const set = statefulSetOf(cluster);
    expect(set.spec?.volumeClaimTemplates?.[0]?.spec).to.deep.include({
      storageClassName: "",
      resources: { requests: { storage: "1073741824" } },
    });
  });

  it("include one StatefulSet per zone, pinned to that zone, with the nodes spread evenly", () => {
    const cluster = makeCluster({ size: 5, zones: ["a", "b", "c"] });
    expect(zoneShares(cluster).map(({ statefulSet: name, nodes }) => `${name} ${nodes}`)).to.deep.equal([
      "demo-a 2",
      "demo-b 2",
      "demo-c 1",
    ]);
    expect(podNames(cluster)).to.deep.equal(["demo-a-0", "demo-a-1", "demo-b-0", "demo-b-1", "demo-c-0"]);
    const reordered = makeCluster({ size: 5, zones: ["c", "a", "b"] });
    expect(zoneShares(reordered)).to.deep.equal(zoneShares(cluster));
    const sets = desiredObjects(makeObservedState(cluster), OPERATOR).filter(
      ({ kind }) => kind === "StatefulSet",
    );
    expect(JSON.stringify(sets[1])).to.include(
      '"key":"topology.kubernetes.io/zone","operator":"In","values":["b"]',
    );
  });

  it("prefer distinct zones unless the spec spreads the pods in another way", () => {
    const preferenceOf = (spec: object) =>
      JSON.stringify(statefulSetOf(makeCluster(spec)).spec!.template.spec!.affinity?.podAntiAffinity ?? {});
    expect(preferenceOf({})).to.include('"topologyKey":"topology.kubernetes.io/zone"');
    for (const pod of [{ topologySpreadConstraints: [] }, { affinity: { podAntiAffinity: {} } }])
      expect(preferenceOf({ pod })).to.equal("{}");
  });

  it("meet the restricted Pod Security Standard and mount no ServiceAccount token", () => {
    const set = statefulSetOf();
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

  it("keep the rest of the security context if part of it is overridden", () => {
    const securityOf = (pod: object) => podSecurity(makeCluster({ pod }));
    const { fsGroup, ...defaults } = securityOf({});
    expect(securityOf({ securityContext: { runAsUser: 7 } })).to.deep.equal({
      ...defaults,
      fsGroup,
      runAsUser: 7,
    });
    expect(securityOf({ omitFsGroup: true })).to.deep.equal(defaults);
  });

  it("merge the user's pod and Service customizations with the node's own settings", () => {
    const additions = {
      env: [{ name: "TZ", value: "UTC" }],
      volumes: [{ name: "logs", emptyDir: {} }],
      volumeMounts: [{ name: "logs", mountPath: "/logs" }],
      containers: [{ name: "shipper", image: "example/shipper:1" }],
      initContainers: [{ name: "first", image: "example/first:1" }],
      topologySpreadConstraints: [
        { maxSkew: 1, topologyKey: "kubernetes.io/hostname", whenUnsatisfiable: "DoNotSchedule" },
      ],
    };
    const cluster = makeCluster({
      pod: additions,
      service: { type: "LoadBalancer", annotations: { "example.org/scheme": "internal" } },
    });
    const { spec, metadata } = podTemplate(cluster, { zone: "", image: IMAGE });
    const [node, shipper] = spec!.containers;
    expect(shipper).to.deep.equal(additions.containers[0]);
    expect(spec!.initContainers).to.deep.equal(additions.initContainers);
    expect(spec!.volumes?.map(({ name }) => name)).to.deep.equal(["cluster-secret", "logs"]);
    expect(node!.env?.at(-1)).to.deep.equal(additions.env[0]);
    expect(node!.volumeMounts?.at(-1)).to.deep.equal(additions.volumeMounts[0]);
    const [constraint, ...others] = spec!.topologySpreadConstraints!;
    expect(others).to.deep.equal([]);
    expect(constraint).to.deep.include(additions.topologySpreadConstraints[0]);
    expect(constraint!.labelSelector?.matchLabels).to.include({ "dynamokv.io/cluster": "demo" });
    expect(metadata!.annotations).to.include({ "kubectl.kubernetes.io/default-container": "node" });
    const service = clientService(cluster, { areClientsBlocked: false });
    expect(service.spec?.type).to.equal("LoadBalancer");
    expect(service.metadata?.annotations).to.deep.equal({ "example.org/scheme": "internal" });
  });

  it("redirect Redis clients to the Service only if they cannot have connected by another name", () => {
    const addressWith = (overrides: Parameters<typeof makeCluster>[0]) => {
      const { spec } = podTemplate(makeCluster({ redis: { enabled: true }, ...overrides }), {
        zone: "",
        image: IMAGE,
      });
      return spec!.containers[0]!.env!.find(({ name }) => name === "DYNAMOKV_REDIS_ADDRESS")?.value;
    };
    expect(addressWith({})).to.equal(`demo.${makeCluster().metadata.namespace}.svc:6379`);
    expect(addressWith({ tls: { names: ["kv.example.org"] } })).to.equal(undefined);
    expect(addressWith({ tls: { secretName: "public" } })).to.equal(undefined);
    expect(addressWith({ access: { anonymous: "None", plaintext: true, app: true } })).to.equal(undefined);
  });

  it("never let Kubernetes delete PVCs automatically", () => {
    const set = statefulSetOf();
    expect(set.spec!.persistentVolumeClaimRetentionPolicy).to.deep.equal({
      whenDeleted: "Retain",
      whenScaled: "Retain",
    });
  });
});

describe("operator: pod templates", () => {
  const original = podTemplate(makeCluster(), { zone: "", image: IMAGE });
  const live = statefulSetOf();

  it("change with the settings and the image, but not with the size", () => {
    const hash = (cluster: ReturnType<typeof makeCluster>) =>
      statefulSetOf(cluster).spec!.template.metadata!.annotations![TEMPLATE_HASH];
    const before = hash(makeCluster());
    expect(hash(makeCluster({ settings: { logLevel: "Debug" } }))).not.to.equal(before);
    expect(hash(makeCluster({ image: "example/dynamokv:2" }))).not.to.equal(before);
    expect(hash(makeCluster({ size: 5 }))).to.equal(before);
  });

  it("multiply the timeouts of the probes and the termination grace period by the timeout scale", () => {
    const cluster = makeCluster({ settings: { logLevel: "Info", timeoutScale: 3 } });
    const pod = statefulSetOf(cluster).spec!.template.spec!;
    expect(pod.terminationGracePeriodSeconds).to.equal(90);
    const [node] = pod.containers;
    expect([node!.livenessProbe!.timeoutSeconds, node!.readinessProbe!.timeoutSeconds]).to.deep.equal([
      15, 6,
    ]);
  });

  it("follow every field that the pods depend on, rather than deferring it like an operator upgrade", () => {
    for (const spec of [
      { redis: { enabled: true } },
      { access: { ...makeCluster().spec.access, plaintext: true } },
      { imagePullSecrets: [{ name: "pull" }] },
      { tls: { names: ["kv.example.com"] } },
    ]) {
      const { template } = resolveTemplate(makeCluster(spec), { zone: "", image: IMAGE, live });
      expect(template, JSON.stringify(spec)).not.to.deep.equal(original);
    }
  });

  it("keep the default resources that the spec does not name, unless they exceed a limit", () => {
    const resourcesOf = (resources: object) =>
      podTemplate(makeCluster({ resources }), { zone: "", image: IMAGE }).spec!.containers[0]!.resources;
    expect(resourcesOf({ requests: { cpu: 2 } })).to.deep.equal({ requests: { cpu: "2", memory: "384Mi" } });
    const limits = { cpu: "50m", memory: "1Gi" };
    expect(resourcesOf({ limits })).to.deep.equal({ requests: { cpu: "50m", memory: "384Mi" }, limits });
  });

  it("are unchanged by an operator upgrade unless update.policy is Automatic or the spec changes", () => {
    const newer = { zone: "", image: "example/dynamokv:2", live };
    expect(resolveTemplate(makeCluster(), newer)).to.deep.include({
      isDeferred: true,
      template: original,
    });
    expect(
      resolveTemplate(makeCluster({ update: { policy: "Automatic", canarySeconds: 0 } }), newer).isDeferred,
    ).to.equal(false);
    const changed = resolveTemplate(makeCluster({ settings: { logLevel: "Debug" } }), newer);
    expect(changed.isDeferred).to.equal(false);
    expect(changed.specHash).not.to.equal(live.metadata!.annotations![SPEC_HASH]);
  });
});
