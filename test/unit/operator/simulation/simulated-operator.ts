import type { IncomingMessage } from "node:http";
import { PassThrough } from "node:stream";
import { setImmediate as turn } from "node:timers/promises";
import { KubeConfig, type V1Pod } from "@kubernetes/client-node";
import type { AdminClient } from "../../../../client/admin.ts";
import type { Clock } from "../../../../operator/clock.ts";
import { Controller } from "../../../../operator/controller/controller.ts";
import { ApiConnection, ApiError, type ApiRequest } from "../../../../operator/kube/api-connection.ts";
import { KubeClient } from "../../../../operator/kube/client.ts";
import { NodeClients } from "../../../../operator/kube/node-clients.ts";
import type { SeededRandom } from "../../../support/seeded-random.ts";
import { applyWrite, parseResourcePath } from "../../../support/operator/double/api-server-double.ts";
import { StatusError, type StoredObject } from "../../../support/operator/double/object-store.ts";
import { type KubernetesModel, MISTAKES } from "./kubernetes-model.ts";

/**
 * One process of the real operator, connected to the model in memory. Its watches deliver and its timers fire only
 * once per tick, so the seed alone determines what it sees.
 */

export interface OperatorHooks {
  /** Must call `write`, which deletes or evicts the object. `description` is "VERB KIND NAME". */
  readonly onDelete: (description: string, write: () => void) => void;
  readonly onEvent: (text: string) => void;
  /** Called for an error that only a bug can cause. */
  readonly onException: (error: Error) => void;
}

export class SimulatedOperator {
  /** The watch of each of these kinds delivers nothing until the given time. */
  readonly staleUntilMs = new Map<string, number>();
  /** The process dies after this many more writes. The last one takes effect. */
  writesLeft = Infinity;
  readonly #model: KubernetesModel;
  readonly #random: SeededRandom;
  readonly #hooks: OperatorHooks;
  readonly #controller: Controller;
  readonly #timers = new Set<{ readonly atMs: number; readonly callback: () => void }>();
  readonly #watches: { readonly kind: string; readonly stream: PassThrough; next: number }[] = [];

  constructor(model: KubernetesModel, random: SeededRandom, hooks: OperatorHooks) {
    this.#random = random;
    this.#model = model;
    this.#hooks = hooks;
    const api = new ApiConnection(new KubeConfig());
    api.json = <T>(request: ApiRequest) => this.#respond(request) as Promise<T>;
    api.open = ({ path }) => Promise.resolve(this.#watch(new URL(path, "http://model")));
    const nodes = new NodeClients();
    nodes.getClient = (_cluster, pod) => this.#connect(pod);
    nodes.fetchStartupReason = () => Promise.resolve(undefined);
    const clock: Clock = {
      monotonicMs: () => model.nowMs,
      wallMs: () => model.nowMs,
      after: (delayMs, callback) => {
        const timer = { atMs: model.nowMs + delayMs, callback };
        this.#timers.add(timer);
        return () => this.#timers.delete(timer);
      },
    };
    this.#controller = new Controller({
      api,
      client: new KubeClient(api),
      nodes,
      clock,
      image: "dynamokv:0",
      identity: "simulation",
      namespace: "dynamokv",
      serviceAccount: "operator",
      watchNamespaces: [],
      metricsPeers: [],
      log: ({ event, error }) => {
        if (event === "reconcile_failed" && error instanceof TypeError) hooks.onException(error);
      },
    });
    void this.#controller.start();
  }

  get isAlive(): boolean {
    return this.writesLeft > 0;
  }

  get hasStaleCache(): boolean {
    return [...this.staleUntilMs.values()].some((untilMs) => untilMs > this.#model.nowMs);
  }

  /** Resolves when the operator has nothing left to do at the model's current time. */
  async tick(): Promise<void> {
    const { objects, nowMs } = this.#model;
    for (const watch of this.#random.shuffled(this.#watches)) {
      if ((this.staleUntilMs.get(watch.kind) ?? 0) > nowMs) continue;
      const changes = objects.changes.slice(watch.next).filter(({ object }) => object.kind === watch.kind);
      watch.next = objects.changes.length;
      if (changes.length > 0)
        watch.stream.write(changes.map((change) => `${JSON.stringify(change)}\n`).join(""));
    }
    await turn();
    for (const timer of [...this.#timers].filter(({ atMs }) => atMs <= nowMs))
      if (this.#timers.delete(timer)) timer.callback();
    do await turn();
    while (this.#controller.queueDepth > 0);
  }

  stop(): Promise<void> {
    this.writesLeft = 0;
    return this.#controller.stop();
  }

  #watch(url: URL): IncomingMessage {
    const stream = new PassThrough();
    const version = Number(url.searchParams.get("resourceVersion"));
    const next = this.#model.objects.changes.findLastIndex((change) => change.version <= version) + 1;
    this.#watches.push({ kind: parseResourcePath(url.pathname).kind, stream, next });
    return stream as unknown as IncomingMessage;
  }

  #respond(request: ApiRequest): Promise<unknown> {
    const url = new URL(request.path, "http://model");
    try {
      if (!this.isAlive) throw new StatusError(0, "", "the operator has exited");
      return Promise.resolve(request.method === "GET" ? this.#read(url) : this.#write(url, request));
    } catch (error) {
      if (!(error instanceof StatusError)) throw error;
      return Promise.reject(new ApiError(`${request.method} ${url.pathname}: ${error.message}`, error));
    }
  }

  #read({ pathname, searchParams }: URL): unknown {
    const { objects } = this.#model;
    const { kind, namespace, name } = parseResourcePath(pathname);
    if (name !== "") return objects.get(kind, namespace, name);
    const labels = (searchParams.get("labelSelector") ?? "")
      .split(",")
      .filter(Boolean)
      .map((term) => term.split("="));
    const [, uid] = /regarding\.uid=(.*)/.exec(searchParams.get("fieldSelector") ?? "") ?? [];
    const items = objects
      .list(kind)
      .filter(({ metadata }) => labels.every(([key, value]) => metadata.labels?.[key!] === value))
      .filter(({ regarding }) => uid === undefined || (regarding as { uid: string }).uid === uid);
    return { metadata: { resourceVersion: String(objects.version) }, items };
  }

  #write(url: URL, { method, contentType, body: sent }: ApiRequest): unknown {
    const { kind, name, subresource } = parseResourcePath(url.pathname);
    const text = JSON.stringify(sent);
    const body = JSON.parse(text) as Record<string, unknown>;
    if (kind === "Event") return this.#hooks.onEvent(`${String(body["reason"])}: ${String(body["note"])}`);
    if (subresource !== "status" && text.includes(`"${MISTAKES.invalid}"`))
      throw new StatusError(422, "Invalid", `${kind} is invalid`);
    let result: unknown = {};
    if (method === "DELETE" || subresource === "eviction")
      this.#hooks.onDelete(`${subresource || "delete"} ${kind} ${name}`, () =>
        this.#delete(kind, name, body),
      );
    else result = applyWrite(this.#model.objects, { method, url, contentType, body });
    this.writesLeft -= 1;
    return result;
  }

  #delete(kind: string, name: string, { deleteOptions, ...body }: Record<string, unknown>): void {
    const { preconditions, gracePeriodSeconds, propagationPolicy } = (deleteOptions ?? body) as Record<
      string,
      unknown
    >;
    const live = this.#model.find(kind, name);
    if (live === undefined) throw new StatusError(404, "NotFound", `${kind} ${name} not found`);
    if (
      Object.entries(preconditions as StoredObject["metadata"]).some(
        ([field, value]) => live.metadata[field] !== value,
      )
    )
      throw new StatusError(409, "Conflict", `${kind} ${name} has been modified`);
    if (deleteOptions !== undefined) this.#model.evict(name);
    else
      this.#model.delete(kind, name, {
        force: gracePeriodSeconds === 0,
        orphan: propagationPolicy === "Orphan",
      });
  }

  /** Each pod has an address of its own, so a request for a deleted pod does not reach its successor. */
  #connect({ metadata }: V1Pod): AdminClient {
    const { ring } = this.#model;
    const call = (method: string, params: unknown): unknown => {
      const node = ring.processes.get(metadata!.name!);
      if (
        !this.isAlive ||
        node === undefined ||
        this.#model.find("Pod", node.pod)?.metadata.uid !== metadata!.uid
      )
        throw new Error("connection refused");
      return (ring.adminApi(node) as unknown as Record<string, (params: unknown) => unknown>)[method]!(
        params,
      );
    };
    const get = (_: object, method: string) => (params: unknown) =>
      Promise.resolve().then(() => call(method, params));
    return new Proxy({}, { get }) as AdminClient;
  }
}
