import type { DynamoClusterSpec, DynamoClusterStatus } from "../../../../operator/api/v1beta1/cluster.ts";
import { Controller } from "../../../../operator/controller/controller.ts";
import { ApiConnection } from "../../../../operator/kube/api-connection.ts";
import { KubeClient } from "../../../../operator/kube/client.ts";
import { NodeClients } from "../../../../operator/kube/node-clients.ts";
import { encodeSecretData } from "../../../../operator/kube/secret-data.ts";
import { WAIT_TIMEOUT_MS } from "../../until.ts";
import { makeCluster } from "../observed-cluster.ts";
import { ApiServerDouble } from "./api-server-double.ts";
import { JumpingClock } from "./jumping-clock.ts";
import { PodsDouble } from "./pod-double.ts";

/** Runs the real controller against a fake API server and fake nodes, on a virtual clock. */
export class OperatorHarness {
  readonly api = new ApiServerDouble();
  readonly pods = new PodsDouble(this.api);
  /** Does not advance while the operator or the fake Kubernetes is busy. */
  readonly clock = new JumpingClock(() => (this.#controller?.queueDepth ?? 0) > 0 || this.pods.isBusy);
  #controller: Controller | undefined;
  #connection: ApiConnection | undefined;
  image = "example/dynamokv:1";
  namespace = "dynamokv";
  watchNamespaces: readonly string[] = [];

  async startOperator(): Promise<void> {
    this.#connection ??= new ApiConnection(await this.api.start());
    this.#controller = new Controller({
      api: this.#connection,
      client: new KubeClient(this.#connection),
      watchNamespaces: this.watchNamespaces,
      serviceAccount: "operator",
      metricsPeers: [],
      identity: "test",
      image: this.image,
      namespace: this.namespace,
      log: () => undefined,
      clock: this.clock,
      nodes: new NodeClients((pod) => this.pods.endpointOf(pod)),
    });
    await this.#controller.checkCrds();
    await this.#controller.start();
  }

  async stopOperator(): Promise<void> {
    await this.#controller?.stop();
  }

  async stop(): Promise<void> {
    await this.stopOperator();
    await this.pods.stop();
    await this.api.stop();
  }

  create(spec: Partial<DynamoClusterSpec> = {}): void {
    const { metadata, ...rest } = makeCluster({
      update: { policy: "OnSpecChange", canarySeconds: 0 },
      ...spec,
    });
    this.api.objects.create({ ...rest, metadata: { name: metadata.name, namespace: metadata.namespace } });
  }

  change(spec: Record<string, unknown>): void {
    this.api.objects.mergePatch("DynamoCluster", "shop", "demo", { spec });
  }

  /** Creates a PVC that belongs to no cluster, such as one for backups. */
  createClaim(name: string): void {
    this.api.objects.create({
      apiVersion: "v1",
      kind: "PersistentVolumeClaim",
      metadata: { namespace: "shop", name },
    });
  }

  /** The decoded data of a Secret. */
  readSecret(namespace: string, name: string): Record<string, string> | undefined {
    const data = this.api.objects.find("Secret", namespace, name)?.["data"] as
      Record<string, string> | undefined;
    return data && Object.fromEntries(Object.entries(data).map(([field, value]) => [field, atob(value)]));
  }

  /** Creates the Secret or changes some of its keys. `metadata` applies to a new Secret. */
  writeSecret(namespace: string, name: string, texts: Record<string, string>, metadata: object = {}): void {
    const { objects } = this.api;
    const data = encodeSecretData(texts);
    if (objects.find("Secret", namespace, name) === undefined)
      objects.create({ apiVersion: "v1", kind: "Secret", metadata: { namespace, name, ...metadata }, data });
    else objects.mergePatch("Secret", namespace, name, { data });
  }

  /** Resolves with the condition's message. */
  async untilReason(type: string, reason: string): Promise<string> {
    await this.until(`${type} has the reason ${reason}`, () => this.condition(type)?.reason === reason);
    return this.condition(type)!.message;
  }

  condition(type: string) {
    return this.status?.conditions?.find((condition) => condition.type === type);
  }

  /** The reasons of all recorded events, in order. */
  get events(): string[] {
    return this.api.objects.list("Event").map(({ reason }) => String(reason));
  }

  get status(): DynamoClusterStatus | undefined {
    return this.api.objects.find("DynamoCluster", "shop", "demo")?.status;
  }

  async until(description: string, predicate: () => boolean): Promise<void> {
    const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
    while (!predicate()) {
      if (performance.now() > deadlineMs)
        throw new Error(
          `timed out after ${WAIT_TIMEOUT_MS} ms waiting for: ${description}; ${JSON.stringify(this.status?.message)}`,
        );
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
  }

  /** Waits for virtual time to pass. The operator requeues an idle cluster every 10 seconds. */
  async advance(delayMs: number): Promise<void> {
    const targetMs = this.clock.monotonicMs() + delayMs;
    await this.until(`${delayMs} ms later`, () => this.clock.monotonicMs() >= targetMs);
  }

  async untilReady(): Promise<void> {
    await this.until("Ready and not Progressing", () => {
      const progressing = this.status?.conditions?.find(({ type }) => type === "Progressing");
      const { generation } = this.api.objects.find("DynamoCluster", "shop", "demo")?.metadata ?? {};
      const isCurrent = progressing?.observedGeneration === generation;
      return isCurrent && this.status?.phase === "Ready" && progressing?.status === "False";
    });
  }
}
