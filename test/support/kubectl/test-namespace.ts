/**
 * A namespace for one test file. Everything that the file creates, including volumes, is deleted with it. It
 * enforces the restricted Pod Security Standard, so a pod that needs more privileges never starts.
 */
import type { DynamoCluster } from "../../../operator/api/v1beta1/cluster.ts";
import { isNotFound } from "../../../operator/kube/api-connection.ts";
import { readApi } from "./api-reader.ts";
import { waitForLine, kubectl, type RunOptions } from "./kubectl.ts";
import { until } from "./until.ts";

/** Selects objects of one kind: all of them, one by name, or those with these labels. */
export interface WatchTarget {
  readonly kind: string;
  readonly name?: string;
  readonly labels?: string;
}

export class TestNamespace {
  readonly name: string;

  constructor(name: string) {
    this.name = `dynamokv-test-${name}`;
  }

  async create(): Promise<void> {
    // Delete any leftover from an earlier run.
    await kubectl(["delete", "namespace", this.name, "--ignore-not-found", "--timeout=90s"], {
      timeoutMs: 100_000,
    });
    const metadata = { name: this.name, labels: { "pod-security.kubernetes.io/enforce": "restricted" } };
    await kubectl(["create", "-f", "-"], {
      input: JSON.stringify({ apiVersion: "v1", kind: "Namespace", metadata }),
    });
    // A controller creates the service account asynchronously, and pods are rejected until it exists.
    await until("the namespace has its service account", 60_000, () => this.get("serviceaccount", "default"));
  }

  /** Does not wait for the deletion to finish, because the next test does not depend on it. */
  async delete(): Promise<void> {
    await kubectl(["delete", "namespace", this.name, "--ignore-not-found", "--wait=false"]);
  }

  kubectl(args: readonly string[], options?: RunOptions): Promise<string> {
    return kubectl(["--namespace", this.name, ...args], options);
  }

  /** Applies a manifest, given as text or as an object. */
  async apply(manifest: string | object): Promise<void> {
    const input = typeof manifest === "string" ? manifest : JSON.stringify(manifest);
    await this.kubectl(["apply", "-f", "-"], { input });
  }

  applyCluster(name: string, spec: object): Promise<void> {
    return this.applyClusters([name], spec);
  }

  /** Applies several clusters with the same spec. Unless it says otherwise, their rollouts barely pause. */
  async applyClusters(names: readonly string[], spec: object): Promise<void> {
    const manifest = {
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoCluster",
      spec: { update: { canarySeconds: 1 }, ...spec },
    };
    const manifests = names.map((name) => JSON.stringify({ ...manifest, metadata: { name } }));
    await this.apply(manifests.join("\n---\n"));
  }

  async patchCluster(name: string, spec: object): Promise<void> {
    await this.kubectl(["patch", "dyn", name, "--type=merge", "--patch", JSON.stringify({ spec })]);
  }

  /** Returns undefined if the object does not exist. */
  async get<T>(kind: string, name: string): Promise<T | undefined> {
    try {
      return await readApi<T>(this.name, kind, `/${name}`);
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /**
   * Lists the objects of one kind that match a label selector. Cheaper than `list`, so use it for polling.
   */
  async listByLabels<T>(kind: string, labels = ""): Promise<readonly T[]> {
    const query = `?labelSelector=${encodeURIComponent(labels)}`;
    return (await readApi<{ items: T[] }>(this.name, kind, query)).items;
  }

  /** Runs `kubectl get` with these arguments. */
  async list<T>(kind: string, ...args: string[]): Promise<readonly T[]> {
    const found = JSON.parse(await this.kubectl(["get", kind, "--output", "json", ...args])) as {
      items: T[];
    };
    return found.items;
  }

  /**
   * Resolves when `kubectl get --watch` prints a matching line for this JSONPath, starting from the current
   * state.
   *
   * It always watches a list, because for a single object kubectl drops the first watch event and would miss
   * a change between its get and its watch.
   */
  async watchUntil(
    { kind, name, labels = "" }: WatchTarget,
    jsonpath: string,
    matches: (line: string) => boolean,
    timeoutMs: number,
  ): Promise<void> {
    const output = `jsonpath=${jsonpath}{"\\n"}`;
    const fields = name === undefined ? "" : `metadata.name=${name}`;
    const selectors = [kind, `--selector=${labels}`, `--field-selector=${fields}`];
    const args = ["--namespace", this.name, "get", ...selectors, "--watch", "--output", output];
    await waitForLine("kubectl", args, { matches, timeoutMs });
  }

  async cluster(name: string): Promise<DynamoCluster> {
    const found = await this.get<DynamoCluster>("dyn", name);
    if (found === undefined) throw new Error(`DynamoCluster ${name} does not exist`);
    return found;
  }

  /**
   * Resolves with the cluster once the condition has this status for the current generation, like `kubectl
   * wait`.
   */
  async untilCondition(
    name: string,
    type: string,
    status: string,
    timeoutMs: number,
  ): Promise<DynamoCluster> {
    return until(`${this.name}/${name} has ${type}=${status}`, timeoutMs, async () => {
      const cluster = await this.cluster(name);
      const found = cluster.status?.conditions?.find((condition) => condition.type === type);
      const isCurrent = found?.observedGeneration === cluster.metadata.generation;
      if (isCurrent && found.status === status) return cluster;
      throw new Error(
        `${type} is ${found?.status ?? "missing"}: ${found?.message ?? cluster.status?.message ?? ""}`,
      );
    });
  }

  /** Resolves when the cluster is Ready and not Progressing for its current generation. */
  async untilSettled(name: string, timeoutMs: number): Promise<DynamoCluster> {
    return until(`${this.name}/${name} is ready and not progressing`, timeoutMs, async () => {
      const cluster = await this.cluster(name);
      const { status, metadata } = cluster;
      const hasCondition = (type: string, expected: string): boolean =>
        status?.conditions?.some((each) => each.type === type && each.status === expected) === true;
      const isCurrent = status?.observedGeneration === metadata.generation;
      if (isCurrent && hasCondition("Ready", "True") && hasCondition("Progressing", "False")) return cluster;
      throw new Error(`${status?.phase}: ${status?.message}`);
    });
  }
}
