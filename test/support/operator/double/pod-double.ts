import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer, type Server } from "node:https";
import type { AddressInfo, Server as NetServer } from "node:net";
import type { SecureContext } from "node:tls";
import type { V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import type { BucketList } from "../../../../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../../../../common/api/auth.ts";
import { ISSUER_FIELD } from "../../../../common/api/deployment.ts";
import type { RingChangeRequest } from "../../../../common/api/ring.ts";
import { issueCertificate } from "../../../../node/adapters/certificate-issuer.ts";
import { type Storage, storageOf } from "../../../../operator/resources/statefulset.ts";
import type { ApiServerDouble } from "./api-server-double.ts";
import type { StoredObject } from "./object-store.ts";
import { fakeRingHash, type RingDouble, toAdminRing } from "./ring-double.ts";

/**
 * Simulates the parts of Kubernetes and of the nodes that the operator can observe:
 *
 * - A StatefulSet gets its pods and PVCs.
 * - Each pod has a fake IP address and a loopback server that responds like a node.
 * - A deleted pod is recreated from the latest template.
 *
 * Like real nodes, the fake ones store their ring on their volumes.
 */

interface Volume {
  id: string;
  ring: RingDouble | undefined;
  /** Number of keys that a former member has yet to hand off. Each request for its partitions removes one. */
  keys: number;
}

const NO_VOLUME = "pod has unbound immediate PersistentVolumeClaims";

const WATCHED_KINDS = ["StatefulSet", "Pod", "PersistentVolumeClaim"];

export class PodsDouble {
  readonly #api: ApiServerDouble;
  readonly volumes = new Map<string, Volume>();
  readonly #servers = new Map<string, Server>();
  readonly serversByAddress = new Map<string, NetServer>();
  readonly bootstraps: string[][] = [];
  /** A log of the ring changes that were started or canceled. */
  readonly changes: string[] = [];
  /** Called for each ring change request. Returns an error code to reject it. */
  rejectChange: () => string | undefined = () => undefined;
  /** Returns the container's waiting reason if a pod with this image cannot start. */
  waitingReasonFor: (image: string) => string | undefined = () => undefined;
  /** Whether such a volume can be provisioned. If not, the PVC stays unbound and its pod is not scheduled. */
  canProvision: (storage: Storage) => boolean = () => true;
  keysPerMember = 10;
  /** The fields of `storage` in a node's status that earlier versions lack. */
  storageHealth: object = { error: "", quarantined: [] };
  /** Each node's pending hints, by owner. */
  hints: Readonly<Record<string, number>> = {};
  /** A ring change completes after this many requests for the ring. */
  pollsPerChange = 6;
  /** The ACL, which all nodes share without any propagation delay. */
  access: { readonly version: number; readonly rules: AccessRules } = {
    version: 0,
    rules: { anonymous: "none", users: {} },
  };
  canStoreAcl = (_pod: string): boolean => true;
  #polls = 0;
  #context: SecureContext | undefined;
  #addresses = 0;
  #stopListening: () => void;
  #busy: Promise<void> = Promise.resolve();
  #changesToSettle = 0;

  constructor(api: ApiServerDouble) {
    this.#api = api;
    this.#stopListening = api.objects.onChange(({ object }) => {
      if (WATCHED_KINDS.includes(object.kind)) this.#scheduleSettle();
    });
  }

  /** The URL of the pod's node. Without a node this is port 1, which refuses connections. */
  endpointOf({ status }: V1Pod): string {
    const listening = this.serversByAddress.get(status?.podIP ?? "")?.address() as
      AddressInfo | null | undefined;
    return `https://127.0.0.1:${listening?.port ?? 1}`;
  }

  async stop(): Promise<void> {
    this.#stopListening();
    await this.#busy;
    for (const server of this.#servers.values()) {
      server.closeAllConnections();
      server.close();
    }
  }

  /** Whether the simulated Kubernetes has changes left to process. */
  get isBusy(): boolean {
    return this.#changesToSettle > 0;
  }

  #scheduleSettle(): void {
    this.#changesToSettle += 1;
    this.#busy = this.#busy.then(async () => {
      await this.#settle();
      this.#changesToSettle -= 1;
    });
  }

  async #settle(): Promise<void> {
    const { objects } = this.#api;
    const names = new Set(objects.list("Pod").map(({ metadata }) => metadata.name));
    for (const name of Array.from(this.#servers.keys())) if (!names.has(name)) this.#stopNode(name);
    for (const claim of objects.list("PersistentVolumeClaim")) this.#expand(claim);
    for (const set of objects.list("StatefulSet")) {
      const replicas = Number(set.spec?.["replicas"] ?? 0);
      this.#scaleDown(set.metadata.name, replicas);
      for (let ordinal = 0; ordinal < replicas; ordinal++) {
        const name = `${set.metadata.name}-${ordinal}`;
        const pod = objects.find("Pod", set.metadata.namespace, name);
        if (pod === undefined) await this.#createPod(name, set);
        else this.#adopt(pod, set);
      }
    }
  }

  /** Adopts a pod that was orphaned by a deleted StatefulSet with the same name. */
  #adopt({ metadata }: StoredObject, set: StoredObject): void {
    const { uid, name } = set.metadata;
    if (!metadata.ownerReferences?.some((owner) => owner.name === name && owner.uid !== uid)) return;
    const patch = { metadata: { ownerReferences: [controllerReference(set)] } };
    this.#api.objects.mergePatch("Pod", metadata.namespace, metadata.name, patch);
  }

  /** Expands a bound PVC's volume to the requested size. */
  #expand({ metadata, spec, status: bound }: StoredObject): void {
    if (bound === undefined) return;
    const { storage } = (spec!["resources"] as { requests: { storage: string } }).requests;
    const status = { capacity: { storage } };
    this.#api.objects.mergePatch("PersistentVolumeClaim", metadata.namespace, metadata.name, { status });
  }

  /** Deletes pods beyond the replica count. PVCs are retained, and a volume is removed only with its PVC. */
  #scaleDown(set: string, replicas: number): void {
    const { objects } = this.#api;
    const ordinalOf = (name: string): number =>
      name.startsWith(`${set}-`) ? Number(name.slice(set.length + 1)) : Number.NaN;
    for (const { metadata } of objects.list("Pod"))
      if (ordinalOf(metadata.name) >= replicas) objects.delete("Pod", metadata.namespace, metadata.name);
    const claims = new Set(objects.list("PersistentVolumeClaim").map(({ metadata }) => metadata.name));
    for (const name of Array.from(this.volumes.keys()))
      if (ordinalOf(name) >= replicas && !claims.has(`data-${name}`)) this.volumes.delete(name);
  }

  async #createPod(name: string, set: StoredObject): Promise<void> {
    const { objects } = this.#api;
    const { namespace, labels } = set.metadata;
    const template = set.spec!["template"] as {
      metadata: { labels: Record<string, string>; annotations: Record<string, string> };
      spec: { containers: { image: string }[] };
    };
    const claim = `data-${name}`;
    if (objects.find("PersistentVolumeClaim", namespace, claim) === undefined) {
      const [claimTemplate] = set.spec!["volumeClaimTemplates"] as StoredObject[];
      const storage = storageOf(set as unknown as V1StatefulSet)!;
      const bound = {
        spec: { ...structuredClone(claimTemplate!.spec), volumeName: `volume-of-${name}` },
        status: { capacity: { storage: storage.size } },
      };
      const { annotations } = claimTemplate!.metadata;
      objects.create({
        apiVersion: "v1",
        kind: "PersistentVolumeClaim",
        metadata: { name: claim, namespace, labels, annotations },
        ...(this.canProvision(storage) ? bound : { spec: structuredClone(claimTemplate!.spec) }),
      });
      if (this.canProvision(storage)) this.volumes.set(name, { id: randomUUID(), ring: undefined, keys: 2 });
    }
    const reason = this.waitingReasonFor(template.spec.containers[0]!.image);
    const hasVolume = this.volumes.has(name);
    const address = `10.0.0.${(this.#addresses += 1)}`;
    if (reason === undefined && hasVolume) await this.#serve(name, address);
    objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata: {
        name,
        namespace,
        labels: { ...template.metadata.labels },
        annotations: { ...template.metadata.annotations },
        ownerReferences: [controllerReference(set)],
      },
      spec: {
        ...(hasVolume ? { nodeName: "host-a" } : {}),
        subdomain: set.spec!["serviceName"],
        containers: template.spec.containers,
      },
      status: !hasVolume
        ? { conditions: [{ type: "PodScheduled", status: "False", message: NO_VOLUME }] }
        : reason === undefined
          ? { podIP: address, conditions: [{ type: "Ready", status: "True" }] }
          : { containerStatuses: [{ state: { waiting: { reason } } }] },
    });
  }

  async #serve(name: string, address: string): Promise<void> {
    this.#context ??= await this.#newContext();
    const SNICallback = (_: string, done: (error: null, context: SecureContext) => void): void =>
      done(null, this.#context!);
    const server = createServer({ SNICallback }, (request, response) => {
      const chunks: Buffer[] = [];
      request.on("data", (chunk: Buffer) => chunks.push(chunk));
      request.on("end", () => {
        const path = request.method === "PUT" ? `PUT ${request.url}` : (request.url ?? "");
        const { status, body } = this.#handle(name, path, Buffer.concat(chunks).toString());
        const headers = { "content-type": "application/json", etag: `"${this.#aclVersion.hash || 0}"` };
        response.writeHead(status, headers).end(JSON.stringify(body));
      });
    });
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    this.#servers.set(name, server);
    this.serversByAddress.set(address, server);
  }

  /** Makes the nodes load the current CA, as they do once the kubelet has updated their files. */
  async reloadCertificates(): Promise<void> {
    this.#context = await this.#newContext();
  }

  /** Issues a certificate from the first cluster's CA Secret, as real nodes do. */
  async #newContext(): Promise<SecureContext> {
    const [secret] = this.#api.objects.list("Secret").filter(({ metadata }) => metadata.name === "demo-ca");
    const { [ISSUER_FIELD]: caPem = "" } = secret!["data"] as Record<string, string>;
    const names = ["*.demo-nodes.shop.svc"];
    return (await issueCertificate(Buffer.from(caPem, "base64"), names, Date.now())).context;
  }

  get #aclVersion(): AccessVersion {
    const { version } = this.access;
    return { version, hash: version === 0 ? "" : `hash-${version}` };
  }

  #stopNode(name: string): void {
    const server = this.#servers.get(name);
    this.#servers.delete(name);
    server?.closeAllConnections();
    server?.close();
  }

  #handle(name: string, path: string, body: string): { status: number; body: unknown } {
    const volume = this.volumes.get(name)!;
    switch (path) {
      case "/admin/v1/status":
        return { status: 200, body: this.#status(name, volume) };
      case "/admin/v1/members":
        return { status: 200, body: { members: this.#members(volume) } };
      case "/admin/v1/ring":
        this.#advanceChange();
        return volume.ring === undefined
          ? { status: 404, body: { error: { code: "no_ring", message: "none", requestId: "1" } } }
          : { status: 200, body: toAdminRing(volume.ring, (id) => this.#zoneOf(id)) };
      case "/admin/v1/ring/bootstrap": {
        const { clusterId, members, replicas } = JSON.parse(body) as RingDouble;
        this.bootstraps.push([...members]);
        for (const each of this.volumes.values())
          if (members.includes(each.id)) each.ring ??= { clusterId, members, replicas, epoch: 1 };
        return { status: 200, body: { clusterId, epoch: 1, hash: "abc" } };
      }
      case "/admin/v1/identity":
        volume.id = (JSON.parse(body) as { id: string }).id;
        volume.ring = [...this.volumes.values()].find(({ ring }) => ring !== undefined)?.ring;
        return { status: 200, body: { id: volume.id } };
      case "/admin/v1/ring/plan":
        return { status: 200, body: { nodes: [], transfers: [], bytesMoved: 0 } };
      case "/admin/v1/ring/changes":
        return this.#beginChange(JSON.parse(body) as Required<RingChangeRequest>);
      case "/admin/v1/ring/changes/cancel":
        return this.#cancel((JSON.parse(body) as { changeId: string }).changeId);
      case "/admin/v1/access":
        return { status: 200, body: this.access.rules };
      case "PUT /admin/v1/access":
        if (!this.canStoreAcl(name))
          return { status: 503, body: { error: { code: "storage_failed", message: "no space left" } } };
        this.access = { version: this.access.version + 1, rules: JSON.parse(body) as AccessRules };
        return { status: 200, body: this.#aclVersion };
      case "PUT /admin/v1/buckets": {
        const { epoch, buckets } = JSON.parse(body) as BucketList;
        return this.#commitRing({ ...this.#ring()!, epoch: epoch + 1, buckets });
      }
      case "/admin/v1/ring/changes/current":
        return { status: 200, body: {} };
      case "/admin/v1/partitions": {
        volume.keys = Math.max(0, volume.keys - 1);
        return {
          status: 200,
          body: { partitions: [{ partition: 0, role: "misplaced", keys: volume.keys, root: "" }] },
        };
      }
      default:
        return { status: 404, body: {} };
    }
  }

  /** The latest ring on any node. */
  #ring(): RingDouble | undefined {
    const rings = [...this.volumes.values()].flatMap(({ ring }) => ring ?? []);
    return rings.toSorted((a, b) => b.epoch - a.epoch)[0];
  }

  /** Stores the ring on all its members. Former members keep their previous ring. */
  #commitRing(ring: RingDouble): { status: number; body: unknown } {
    const members = new Set([...ring.members, ...(ring.change?.joining ?? [])]);
    for (const volume of this.volumes.values()) if (members.has(volume.id)) volume.ring = ring;
    return {
      status: 200,
      body: { changeId: "", generation: 0, epoch: ring.epoch, hash: fakeRingHash(ring) },
    };
  }

  #beginChange({ changeId, type, epoch, joining, leaving }: Required<RingChangeRequest>): {
    status: number;
    body: unknown;
  } {
    const ring = this.#ring()!;
    if (ring.change?.changeId === changeId) return this.#commitRing(ring);
    const isStale = ring.change !== undefined || ring.epoch !== epoch;
    const code = isStale ? "stale_epoch" : this.rejectChange();
    if (code !== undefined)
      return { status: 409, body: { error: { code, message: "try again", requestId: "1" } } };
    this.changes.push(`${type} ${joining.length + leaving.length}`);
    this.#polls = 0;
    return this.#commitRing({ ...ring, epoch: epoch + 1, change: { changeId, type, joining, leaving } });
  }

  #cancel(changeId: string): { status: number; body: unknown } {
    const { change, ...ring } = this.#ring()!;
    if (change?.changeId !== changeId)
      return { status: 409, body: { error: { code: "no_change", message: "none", requestId: "1" } } };
    this.changes.push(`cancel ${change.type}`);
    return this.#commitRing({ ...ring, epoch: ring.epoch + 1 });
  }

  #advanceChange(): void {
    const ring = this.#ring();
    if (ring?.change === undefined || (this.#polls += 1) < this.pollsPerChange) return;
    const { change, members, clusterId, replicas, epoch } = ring;
    const after = [...members.filter((id) => !change.leaving.includes(id)), ...change.joining];
    this.#commitRing({ clusterId, replicas, members: after, epoch: epoch + 2 });
  }

  #status(name: string, { id, ring }: Volume) {
    const others = [...this.volumes.values()].filter((volume) => volume.id !== id);
    return {
      node: {
        id,
        address: `${name}.demo-nodes.shop.svc:7080`,
        zone: "",
        version: "0.1.0",
        clientAddress: "",
      },
      state: this.#stateOf(id, ring),
      clusterId: ring?.clusterId ?? "",
      ring: {
        generation: 0,
        epoch: ring?.epoch ?? 0,
        hash: ring === undefined ? "" : fakeRingHash(ring),
      },
      quorums: { readQuorum: 2, writeQuorum: 2 },
      hints: {
        pending: this.hints,
        handoffAgeMs: Object.fromEntries(Object.keys(this.hints).map((owner) => [owner, 0])),
        count: Object.values(this.hints).reduce((sum, count) => sum + count, 0),
        markers: 0,
        bytes: 0,
        maxBytes: 1,
      },
      storage: {
        keys: ring === undefined ? 0 : this.keysPerMember,
        bytes: 10_000,
        volumeFreeBytes: 2 ** 33,
        ...this.storageHealth,
      },
      access: { ...this.#aclVersion, error: "" },
      antiEntropy: {
        lastExchange: Object.fromEntries(others.map((other) => [other.id, { ageMs: 0, status: "in_sync" }])),
      },
      misplaced: { keys: 0 },
      recovery: { peersAhead: [] },
      uptimeSeconds: 100,
    };
  }

  /** The zone in the name of the node's pod, as in demo-a-0. */
  #zoneOf(id: string): string {
    const [pod = ""] = [...this.volumes].find(([, volume]) => volume.id === id) ?? [];
    return /^demo-(.+)-\d+$/.exec(pod)?.[1] ?? "";
  }

  #stateOf(id: string, ring: Volume["ring"]): string {
    if (ring === undefined) return "no_ring";
    const latest = this.#ring()!;
    return latest.members.includes(id) || latest.change?.joining.includes(id) === true ? "serving" : "left";
  }

  #members({ ring }: Volume) {
    const present = new Map([...this.volumes].map(([name, volume]) => [volume.id, name]));
    const ids = new Set([...(ring?.members ?? []), ...present.keys()]);
    return [...ids].map((id) => ({
      id,
      // A member whose volume is gone was last seen at the address of the pod that lost it.
      address: `${present.get(id) ?? this.#lostPod(ring)}.demo-nodes.shop.svc:7080`,
      zone: "",
      reachable: present.has(id),
    }));
  }

  #lostPod(ring: Volume["ring"]): string {
    return [...this.volumes].find(([, { id }]) => ring?.members.includes(id) === false)?.[0] ?? "";
  }
}

function controllerReference({ metadata }: StoredObject) {
  return {
    apiVersion: "apps/v1",
    kind: "StatefulSet",
    name: metadata.name,
    uid: metadata.uid,
    controller: true,
  };
}
