import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { KubeConfig } from "@kubernetes/client-node";
import { CRDS } from "../../../../operator/api/crds.ts";
import { RESOURCES } from "../../../../operator/kube/client.ts";
import { OPENAPI_PATH } from "../../../../operator/kube/crd-check.ts";
import { type Change, ObjectStore, StatusError, type StoredObject } from "./object-store.ts";

/**
 * An in-process fake API server over real HTTP that supports lists, watches, server-side apply and
 * preconditions. Tests can modify its objects directly and inject failures. If `afterWrite` throws, the write
 * takes effect but the caller receives an error.
 */
export class ApiServerDouble {
  readonly objects = new ObjectStore();
  readonly requests: string[] = [];
  /** Called before each write. If it throws, the write is rejected with that error. */
  beforeWrite: (request: string, body: object) => void = () => undefined;
  /** Called after each write with the write count. If it throws, the caller receives that error. */
  afterWrite: (count: number) => void = () => undefined;
  /** Called before each list, get and watch. If it throws, the caller receives that error. */
  beforeRead: (isWatch: boolean, kind: string) => void = () => undefined;
  /** While true, watch events are buffered instead of delivered. */
  watchesPaused = false;
  /** While true, requests are accepted but get no response. */
  hangs = false;
  /** While true, every watch ends at once without an error. */
  endsWatches = false;
  /** While true, every list begins with an empty page, as when a selector matches none of the first objects. */
  sendsEmptyPage = false;
  writes = 0;
  /** The logs of pods, by name. Any other pod has not started. */
  readonly logs = new Map<string, string>();
  /** The schemas of the installed CRDs, by kind. */
  readonly schemas = new Map<string, object>(
    CRDS.map(({ spec }) => [spec.names.kind, spec.versions[0]!.schema.openAPIV3Schema]),
  );
  /** The namespaces in which the operator has permissions. Undefined for all. */
  allowedNamespaces: readonly string[] | undefined;
  readonly #server: Server;
  readonly #watches = new Set<Watch>();
  readonly #bufferedChanges: Change[] = [];

  constructor() {
    this.#server = createServer((request, response) => void this.#handle(request, response));
    this.objects.onChange((change) => {
      if (this.watchesPaused) this.#bufferedChanges.push(change);
      else this.#broadcast(change);
    });
  }

  async start(): Promise<KubeConfig> {
    this.#server.listen(0, "127.0.0.1");
    await once(this.#server, "listening");
    const { port } = this.#server.address() as AddressInfo;
    const config = new KubeConfig();
    config.loadFromOptions({
      clusters: [{ name: "double", server: `http://127.0.0.1:${port}`, skipTLSVerify: true }],
      users: [{ name: "operator" }],
      contexts: [{ name: "double", cluster: "double", user: "operator" }],
      currentContext: "double",
    });
    return config;
  }

  resumeWatches(): void {
    this.watchesPaused = false;
    for (const change of this.#bufferedChanges.splice(0)) this.#broadcast(change);
  }

  /** Disconnects every watch, as an API server restart would. */
  disconnectWatches(): void {
    for (const { response } of this.#watches) response.destroy();
    this.#watches.clear();
  }

  async stop(): Promise<void> {
    this.disconnectWatches();
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, "close").catch(() => undefined);
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(request.url ?? "/", "http://double");
    this.requests.push(`${request.method} ${url.pathname}`);
    const chunks: Buffer[] = [];
    for await (const chunk of request as AsyncIterable<Buffer>) chunks.push(chunk);
    const body =
      chunks.length === 0 ? {} : (JSON.parse(Buffer.concat(chunks).toString()) as Record<string, unknown>);
    if (this.hangs) return;
    try {
      if (url.pathname === OPENAPI_PATH) {
        const schemas = [...this.schemas].map(
          ([kind, schema]) => [`io.dynamokv.v1beta1.${kind}`, schema] as const,
        );
        return send(response, 200, { components: { schemas: Object.fromEntries(schemas) } });
      }
      const target = parseResourcePath(url.pathname);
      if (target.kind.startsWith("Dynamo") && !this.schemas.has(target.kind))
        throw new StatusError(404, "NotFound", "the server could not find the requested resource");
      if (this.allowedNamespaces?.includes(target.namespace) === false)
        throw new StatusError(403, "Forbidden", `${url.pathname} is forbidden`);
      if (request.method === "GET") this.beforeRead(url.searchParams.get("watch") === "true", target.kind);
      if (request.method === "GET" && url.searchParams.get("watch") === "true") {
        this.#watch(target, Number(url.searchParams.get("resourceVersion")), response);
        return;
      }
      if (target.subresource === "log") {
        if (!this.logs.has(target.name)) throw new StatusError(400, "BadRequest", "waiting to start");
        return void response.end(this.logs.get(target.name));
      }
      const { method = "", headers } = request;
      if (this.sendsEmptyPage && url.searchParams.has("limit") && !url.searchParams.has("continue"))
        return send(response, 200, { metadata: { continue: "next" }, items: [] });
      const result =
        method === "GET"
          ? this.#read(target)
          : this.#write({ method, url, body, contentType: headers["content-type"] });
      send(response, 200, result);
    } catch (error) {
      if (!(error instanceof StatusError)) throw error;
      const { status: code, reason, message } = error;
      send(response, code, { kind: "Status", status: "Failure", code, reason, message });
    }
  }

  #read({ kind, namespace, name }: ResourcePath): unknown {
    if (name !== "") return this.objects.get(kind, namespace, name);
    const items = this.objects.list(kind).filter((object) => isInNamespace(object, namespace));
    return { metadata: { resourceVersion: String(this.objects.version) }, items };
  }

  #write(request: WriteRequest): unknown {
    this.beforeWrite(`${request.method} ${request.url.pathname}`, request.body);
    const result = applyWrite(this.objects, request);
    this.writes += 1;
    this.afterWrite(this.writes);
    return result;
  }

  #watch({ kind, namespace }: ResourcePath, since: number, response: ServerResponse): void {
    response.writeHead(200, { "content-type": "application/json" });
    response.flushHeaders();
    if (this.endsWatches) return void response.end();
    const watch = { kind, namespace, response };
    this.#watches.add(watch);
    response.once("close", () => this.#watches.delete(watch));
    for (const change of this.objects.changes) if (change.version > since) writeChange(watch, change);
  }

  #broadcast(change: Change): void {
    for (const watch of this.#watches) writeChange(watch, change);
  }
}

export interface WriteRequest {
  readonly method: string;
  readonly url: URL;
  readonly contentType: string | undefined;
  readonly body: Record<string, unknown>;
}

/** Returns the response to a request that changes an object. Throws StatusError. */
export function applyWrite(objects: ObjectStore, { method, url, contentType, body }: WriteRequest): unknown {
  const { kind, namespace, name, subresource } = parseResourcePath(url.pathname);
  switch (method) {
    case "POST":
      if (subresource === "eviction") {
        const { deleteOptions } = body as { deleteOptions: { preconditions: { uid: string } } };
        return objects.delete("Pod", namespace, name, deleteOptions.preconditions);
      }
      return url.searchParams.has("dryRun") ? body : objects.create(body);
    case "PUT":
      return objects.replace(body);
    case "PATCH":
      if (contentType === "application/merge-patch+json")
        return objects.mergePatch(kind, namespace, name, body);
      return objects.apply(
        body,
        url.searchParams.get("fieldManager") ?? "",
        subresource === "status" ? "status" : "",
      );
    default:
      return objects.delete(kind, namespace, name, body["preconditions"] as { uid?: string });
  }
}

interface ResourcePath {
  readonly kind: string;
  readonly namespace: string;
  readonly name: string;
  readonly subresource: string;
}

export function parseResourcePath(path: string): ResourcePath {
  const match =
    /^\/(?:api\/v1|apis\/[^/]+\/[^/]+)(?:\/namespaces\/([^/]+))?\/([^/]+)(?:\/([^/]+))?(?:\/([^/]+))?$/.exec(
      path,
    );
  const resource = Object.values(RESOURCES).find(({ plural }) => plural === match?.[2]);
  if (match === null || resource === undefined)
    throw new StatusError(404, "NotFound", `no such path: ${path}`);
  return {
    kind: resource.kind,
    namespace: match[1] ?? "",
    name: match[3] ?? "",
    subresource: match[4] ?? "",
  };
}

interface Watch extends Pick<ResourcePath, "kind" | "namespace"> {
  readonly response: ServerResponse;
}

function isInNamespace({ metadata }: StoredObject, namespace: string): boolean {
  return namespace === "" || metadata.namespace === namespace;
}

function writeChange({ kind, namespace, response }: Watch, { type, object }: Change): void {
  if (object.kind === kind && isInNamespace(object, namespace))
    response.write(`${JSON.stringify({ type, object })}\n`);
}

function send(response: ServerResponse, status: number, body: unknown): void {
  response.writeHead(status, { "content-type": "application/json" });
  response.end(JSON.stringify(body));
}

export type { StoredObject };
