import { DynamoError } from "../../../../client/errors.ts";
import { TOPOLOGY_ZONE_LABEL } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../../../../operator/api/v1beta1/cluster.ts";
import type { SeededRandom } from "../../../support/seeded-random.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";
import { type KubernetesModel, MISTAKES, NAMESPACE } from "./kubernetes-model.ts";

/** The owner of a simulated cluster, who keeps its manifests in Git, edits them, and sometimes gets them wrong. */

type Spec = Record<string, unknown>;

/** What a mistake may cost: one pod, or nothing but the object that it is in. */
const BAD_EDITS: Readonly<Record<string, { readonly costsPod: boolean; readonly spec: Spec }>> = {
  "misspelled image": { costsPod: true, spec: { image: MISTAKES.absent } },
  "process that exits later": { costsPod: true, spec: { pod: { env: [{ name: MISTAKES.crashing }] } } },
  "fatal setting": { costsPod: true, spec: { settings: { maxRequests: MISTAKES.fatalSetting } } },
  "missing PriorityClass": { costsPod: true, spec: { pod: { priorityClassName: MISTAKES.absent } } },
  "other node pool": { costsPod: true, spec: { pod: { nodeSelector: { pool: "other" } } } },
  "invalid StatefulSet": { costsPod: false, spec: { pod: { env: [{ name: MISTAKES.invalid }] } } },
  "invalid Service": { costsPod: false, spec: { service: { externalTrafficPolicy: MISTAKES.invalid } } },
  "invalid NetworkPolicy": {
    costsPod: false,
    spec: { network: { clients: [{ ipBlock: MISTAKES.invalid }] } },
  },
  "invalid label": { costsPod: false, spec: { inheritedMetadata: { labels: { [MISTAKES.invalid]: "" } } } },
  "missing StorageClass": { costsPod: true, spec: { storage: { className: MISTAKES.absent } } },
  "missing node pool": { costsPod: true, spec: { pod: { nodeSelector: { pool: MISTAKES.absent } } } },
  "missing zone": { costsPod: true, spec: { zones: ["a", "b", MISTAKES.absent] } },
  "volumes too small for the data": { costsPod: false, spec: { storage: { size: "1Gi" } } },
};

const POOLS = ["blue", "green"];
const ZONE_LISTS = [undefined, ["a", "b", "c"], ["a", "b", "d"], ["d", "e", "f"], ["a", "b"]];

export class Administrator {
  readonly #model: KubernetesModel;
  readonly #random: SeededRandom;
  /** The spec without mistakes. */
  #valid: Spec;
  #mistakes: string[] = [];
  #mistakesAtRevert: readonly string[] = [];
  readonly #restores: { readonly name: string; readonly spec: Spec }[] = [];
  #edits = 0;

  constructor(model: KubernetesModel, random: SeededRandom) {
    this.#model = model;
    this.#random = random;
    const layout = random.pick([{ size: 3 }, { size: 3 }, { size: 4 }, { size: 6, zones: ["a", "b", "c"] }]);
    const restoreFrom = random.chance(0.2) ? { restoreFrom: { volumeClaim: "backups" } } : {};
    this.#valid = { ...makeCluster({ ...layout, ...restoreFrom, image: "dynamokv:0" }).spec };
    for (const name of ["standard", "fast"])
      model.create("StorageClass", { metadata: { namespace: "", name }, allowVolumeExpansion: true });
    for (const pool of POOLS)
      for (const zone of "abcdef") {
        const labels = { pool, [TOPOLOGY_ZONE_LABEL]: zone };
        for (const index of [0, 1, 2])
          model.create("Node", {
            metadata: { namespace: "", name: `spare-${pool}-${zone}-${index}`, labels },
          });
      }
  }

  get cluster(): DynamoCluster | undefined {
    return this.#model.find("DynamoCluster", "demo") as DynamoCluster | undefined;
  }

  get hasMistake(): boolean {
    return this.#mistakes.length > 0;
  }

  get mayCostPod(): boolean {
    return this.#mistakes.some((mistake) => BAD_EDITS[mistake]!.costsPod);
  }

  /** Whether a revert that the operator asked for cannot take effect, because the same StatefulSet is invalid. */
  get isRevertRejected(): boolean {
    return this.#mistakesAtRevert.includes("invalid StatefulSet");
  }

  /** Like `kubectl apply` of all manifests. */
  apply(): void {
    const { apiVersion } = makeCluster();
    const spec = this.#mistakes.reduce((merged, name) => merge(merged, BAD_EDITS[name]!.spec), this.#valid);
    const { cluster } = this;
    if (cluster === undefined)
      this.#model.create("DynamoCluster", { apiVersion, metadata: { name: "demo" }, spec });
    else this.#model.objects.replace({ ...cluster, spec });
    for (const { name, spec: restore } of this.#restores)
      if (this.#model.find("DynamoRestore", name) === undefined)
        this.#model.create("DynamoRestore", { apiVersion, metadata: { name }, spec: restore });
  }

  // Each of the following actions returns a description for the trace.

  editWell(): string {
    const edits = (this.#edits += 1);
    const edit = this.#random.pick<Spec>([
      { image: `dynamokv:${edits}` },
      { settings: { maxRequests: 100 + edits } },
      { size: 3 + this.#random.below(4) },
      { size: 3 + this.#random.below(4) },
      { storage: { size: `${10 + edits}Gi` } },
      { storage: { className: this.#random.pick(["standard", "fast"]) } },
      { buckets: [{ name: "carts", ttlSeconds: edits }] },
    ]);
    return this.edit(edit);
  }

  /** Begins a move, which may be in the middle of another one, or revert it. */
  move(): string {
    const zones = { zones: this.#random.pick(ZONE_LISTS) };
    const pod = { nodeSelector: { pool: this.#random.pick(POOLS) } };
    const size = `${3 + this.#random.below(7)}Gi`;
    return this.edit(
      this.#random.pick<Spec>([
        zones,
        zones,
        { ...zones, pod, storage: { size } },
        { pod },
        { pod, storage: { whenUnschedulable: "Replace" } },
        { storage: { size } },
      ]),
    );
  }

  edit(edit: Spec): string {
    this.#valid = merge(this.#valid, edit);
    this.apply();
    return `edit ${JSON.stringify(edit, (_, value: unknown) => value ?? null)}`;
  }

  editBadly(): string {
    this.#mistakes.push(this.#random.pick(Object.keys(BAD_EDITS)));
    this.apply();
    return `mistake: ${this.#mistakes.at(-1)}`;
  }

  revert(): string {
    this.#mistakes = [];
    this.#mistakesAtRevert = [];
    this.apply();
    return "revert all mistakes";
  }

  /** Moves on from an image that has stopped working. */
  replaceBrokenImage(): string | undefined {
    if (!this.#model.brokenImages.has(this.#valid["image"] as string)) return undefined;
    return this.edit({ image: `dynamokv:${(this.#edits += 1)}` });
  }

  addRestore(): string | undefined {
    const clusterId = this.cluster?.status?.clusterId;
    if (!clusterId) return undefined;
    const name = `restore-${this.#restores.length}`;
    const mode = this.#random.pick(["Replace", "Missing"]);
    this.#restores.push({
      name,
      spec: { cluster: { name: "demo" }, clusterId, mode, volumeClaim: "backups", backup: "monday" },
    });
    this.apply();
    return `add ${name} with mode ${mode}`;
  }

  /** Deletes what `kubectl delete -f` would. The volumes are retained. */
  deleteManifests(): void {
    for (const { kind, metadata } of ["DynamoCluster", "DynamoRestore"].flatMap((each) =>
      this.#model.objects.list(each),
    ))
      this.#model.delete(kind, metadata.name);
  }

  /** Runs the command with which the status says to end the report of a loss. */
  acknowledgeLoss(): string | undefined {
    return this.#exec(
      this.cluster?.status?.conditions?.find(({ type }) => type === "DataIntact")?.message ?? "",
    );
  }

  /** Runs `dynamokv ring forget` or `dynamokv acknowledge-loss`, if the message has one of them. */
  #exec(message: string): string | undefined {
    const pattern = /exec (\S+) -- dynamokv (?:ring forget ([^`]+)|acknowledge-loss) --yes/;
    const [command, pod = "", ids] = pattern.exec(message) ?? [];
    const { ring } = this.#model;
    const node = ring.processes.get(pod);
    if (node === undefined) return undefined;
    try {
      if (ids === undefined) ring.acknowledgeLoss(node);
      else ring.forget(node, ids.split(" "));
      return command;
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      return `${command}: ${error.code}`;
    }
  }

  /** Forgets a member whose host is down, without waiting for the operator's advice. The host may come back. */
  forget(id: string, via: string): string | undefined {
    return this.#exec(`exec ${via} -- dynamokv ring forget ${id} --yes`);
  }

  /** Runs the command in the message of `Stalled`, if it is one that forgets nodes, discards a volume or allows a move. */
  followAdvice(): string | undefined {
    const { message = "" } =
      this.cluster?.status?.conditions?.find(({ type, status }) => type === "Stalled" && status === "True") ??
      {};
    // With a mistake elsewhere in the spec, Stalled reports that one.
    const step = this.cluster?.status?.conditions?.find(({ type }) => type === "Progressing")?.message ?? "";
    const {
      storage,
      pod: { nodeSelector },
    } = this.#valid as unknown as DynamoCluster["spec"];
    if (step.includes('"whenUnschedulable":"Replace"') && storage.whenUnschedulable === undefined)
      return this.edit({ storage: { whenUnschedulable: "Replace" } });
    if (nodeSelector !== undefined && step.includes("Revert pod.nodeSelector")) {
      this.#mistakesAtRevert = [...this.#mistakes];
      return this.edit({ pod: { nodeSelector: undefined } });
    }
    const forget = this.#exec(step);
    if (forget !== undefined) return forget;
    const [command, pod] =
      new RegExp(`kubectl (?:-n ${NAMESPACE} )?delete pvc/\\S+ pod/(\\S+)`).exec(message) ?? [];
    const claims = this.#model.objects.list("PersistentVolumeClaim");
    const hasClaim = claims.some(({ metadata }) => metadata.name === `data-${pod}`);
    if (pod === undefined || !(hasClaim || this.#model.pods.has(pod))) return undefined;
    this.#model.delete("PersistentVolumeClaim", `data-${pod}`);
    if (this.#model.pods.has(pod)) this.#model.delete("Pod", pod, { force: true });
    return command;
  }
}

function merge(spec: Spec, edit: Spec): Spec {
  const fields = Object.entries(edit).map(([name, value]) => [
    name,
    typeof value === "object" && !Array.isArray(value) ? { ...(spec[name] as Spec), ...value } : value,
  ]);
  // As in a manifest, there are no undefined fields.
  return JSON.parse(JSON.stringify({ ...spec, ...(Object.fromEntries(fields) as Spec) })) as Spec;
}
