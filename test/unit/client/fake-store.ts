import { createHash, randomUUID } from "node:crypto";
import { parseDate, decodeName, type SiblingJson } from "../../../client/entry.ts";
import type { BucketSettings } from "../../../common/api/admin.ts";
import {
  errorResponse,
  type ScriptedResponse,
  ScriptedServer,
  type RecordedRequest,
} from "./scripted-server.ts";

interface Write extends SiblingJson {
  readonly id: string;
}

interface Row {
  /** Percent-encoded. */
  readonly bucket: string;
  readonly key: string;
  /** The IDs of all writes that the row has received. */
  readonly writeIds: Set<string>;
  siblings: Write[];
}

/**
 * An in-memory, single-node store behind a real HTTP server. It implements the parts of
 * docs/reference/http-api.md that scans, exports and imports need: contexts, siblings and idempotent retries.
 * The admin API is on the same port.
 */
export class FakeStore {
  readonly rows = new Map<string, Row>();
  readonly #clusterId = randomUUID();
  buckets: readonly BucketSettings[] = [];
  /** The ring's member count. Its only other effect is to limit the read quorum. */
  members = 3;
  /** Overrides the store's response whenever it returns one. */
  intercept: (request: RecordedRequest) => ScriptedResponse | undefined = () => undefined;
  /** The maximum number of keys per page, regardless of the requested limit. */
  maxPageSize = 3;
  /** Returns a context for every key, as a last-write-wins bucket does. */
  alwaysHasContext = false;
  server!: ScriptedServer;

  static async start(): Promise<FakeStore> {
    const store = new FakeStore();
    store.server = await ScriptedServer.start(
      (request) => store.intercept(request) ?? store.#handle(request),
    );
    return store;
  }

  /** The values of every live key. */
  liveValues(): Record<string, string[]> {
    const rows = [...this.rows].filter(([, { siblings }]) => siblings.length > 0);
    const textOf = ({ value }: Write): string => Buffer.from(value, "base64").toString();
    return Object.fromEntries(rows.map(([name, { siblings }]) => [name, siblings.map(textOf).sort()]));
  }

  #handle(request: RecordedRequest): ScriptedResponse {
    // A URL parser would resolve the key ".." to another path.
    const [path = "", search] = request.target.split("?");
    if (path === "/admin/v1/ring") return json(this.#ring);
    if (path === "/admin/v1/access")
      return { ...json({ anonymous: "write", users: {} }), headers: { ETag: '"0"' } };
    if (path === "/v1/time") return json({ time: new Date().toISOString() });
    if (path === "/v1/batch") return this.#batch(request, search);
    if (path === "/admin/v1/cluster") return json({ ring: { writeQuorum: 2 }, nodes: [] });
    if (path.startsWith("/admin/v1/preference-list/")) return json({ owners: [{ id: "one" }] });
    if (path.startsWith("/admin/v1/replica/")) {
      const siblings = this.rows.get(path.slice("/admin/v1/replica/".length))?.siblings ?? [];
      return json({ dots: siblings.map(({ id }) => ({ requestId: id })) });
    }
    const [, , route, bucket = "", key] = path.split("/");
    const query = new URLSearchParams(search);
    if (route === "ring") return json({ clusterId: this.#clusterId, owners: [], members: [] });
    if (Number(query.get("r") ?? 1) > this.members) return errorResponse(400, { code: "invalid_quorum" });
    if (route === "scan") {
      const { rows, next } = this.#page(query, query.get("bucket"));
      const withValues = query.get("values") !== "false";
      const records = rows.map((row) => ({
        bucket: row.bucket,
        key: row.key,
        context: contextOf(row),
        siblings: row.siblings.map((sibling) => (withValues ? sibling : { ...sibling, value: undefined })),
      }));
      return json({ records, next });
    }
    if (key === undefined) {
      const prefix = query.get("prefix") ?? "";
      const { rows, next, progress } = this.#page(query, String(decodeName(bucket)));
      const keys = rows.map((row) => row.key).filter((name) => String(decodeName(name)).startsWith(prefix));
      return json({ keys, progress, next });
    }
    const row = this.rows.get(`${bucket}/${key}`) ?? {
      bucket,
      key,
      writeIds: new Set<string>(),
      siblings: [],
    };
    return request.method === "GET"
      ? rowResponse(row, this.alwaysHasContext)
      : this.#write(row, request, query);
  }

  /** Runs each operation as a single request, which `intercept` sees too. */
  #batch({ headers, body }: RecordedRequest, search = ""): ScriptedResponse {
    const { operations } = JSON.parse(body.toString()) as { operations: Partial<Record<string, string>>[] };
    const results = operations.map(
      ({ op, bucket, key, value = "", contentType, context, requestId, expires }) => {
        const expiry = expires === undefined ? "ttl_s=0" : `expires_ms=${Date.parse(expires)}`;
        const single = {
          method: op!.toUpperCase(),
          target: `/v1/kv/${bucket}/${key}?${expiry}&${search}`,
          headers: {
            ...headers,
            "content-type": contentType,
            "x-dynamo-context": context,
            "x-dynamo-request-id": requestId,
          },
          body: Buffer.from(value, "base64"),
        };
        const intercepted = this.intercept(single);
        const { status, headers: result = {}, body: text } = intercepted ?? this.#handle(single);
        if (status >= 400 && status !== 404) return { status, ...(JSON.parse(String(text)) as object) };
        const [responded, total] = (result["X-Dynamo-Owners"] ?? "3/3").split("/").map(Number);
        const siblings = status === 404 ? [] : this.rows.get(`${bucket}/${key}`)?.siblings;
        return { status, siblings, context: result["X-Dynamo-Context"], owners: { responded, total } };
      },
    );
    return json({ results });
  }

  get #ring(): unknown {
    const { buckets } = this;
    const members = Array.from({ length: this.members }, () => ({ state: "active" }));
    const parameters = { replicas: 3 };
    return { clusterId: this.#clusterId, generation: 0, epoch: 1, parameters, members, buckets };
  }

  #page(query: URLSearchParams, bucket: string | null): { rows: Row[]; next?: string; progress: number } {
    const [segment, segments] = [query.get("segment"), query.get("segments")].map(Number) as [number, number];
    const positions = [...this.rows.values()]
      .map((row) => ({ row, at: createHash("md5").update(`${row.bucket}/${row.key}`).digest("hex") }))
      .filter(({ at }) => segments === 0 || Number.parseInt(at.slice(0, 4), 16) % segments === segment)
      .sort((a, b) => (a.at < b.at ? -1 : 1));
    const remaining = positions.filter(({ at }) => at > (query.get("after") ?? ""));
    const pageRows = remaining.slice(0, this.maxPageSize);
    const rows = pageRows
      .map(({ row }) => row)
      .filter(
        (row) => row.siblings.length > 0 && (bucket === null || String(decodeName(row.bucket)) === bucket),
      );
    if (pageRows.length === remaining.length) return { rows, progress: 1 };
    return {
      rows,
      next: pageRows.at(-1)!.at,
      progress: 1 - (remaining.length - pageRows.length) / positions.length,
    };
  }

  #write(row: Row, { method, headers, body }: RecordedRequest, query: URLSearchParams): ScriptedResponse {
    const usesRequestId = Number(headers["x-dynamo-attempt"] ?? 1) >= 3;
    const id = usesRequestId ? String(headers["x-dynamo-request-id"]) : randomUUID();
    const context = String(headers["x-dynamo-context"] ?? "").split(".");
    if (!row.writeIds.has(id)) {
      row.siblings = row.siblings.filter((sibling) => !context.includes(sibling.id) && method === "PUT");
      const ttlMs = Number(query.get("ttl_s") ?? 0) * 1_000;
      const expiresMs = Number(query.get("expires_ms") ?? (ttlMs && Date.now() + ttlMs));
      const fields = {
        value: body.toString("base64"),
        contentType: String(headers["content-type"]),
        modified: new Date().toISOString(),
        expires: expiresMs === 0 ? undefined : new Date(expiresMs).toISOString(),
      };
      if (method === "PUT") row.siblings.push({ id, ...fields });
      row.writeIds.add(id);
    }
    this.rows.set(`${row.bucket}/${row.key}`, row);
    return { status: 204, headers: { "X-Dynamo-Context": contextOf(row) } };
  }
}

function rowResponse(row: Row, alwaysHasContext: boolean): ScriptedResponse {
  const headers = { "X-Dynamo-Context": contextOf(row) || "nothing", "X-Dynamo-Owners": "3/3" };
  const [first, second] = row.siblings;
  if (first === undefined)
    return errorResponse(
      404,
      { code: "key_not_found" },
      row.writeIds.size === 0 && !alwaysHasContext ? {} : headers,
    );
  if (second !== undefined) return { status: 300, headers, body: JSON.stringify({ siblings: row.siblings }) };
  const { value, contentType, expires } = first;
  const times = parseDate(expires) === undefined ? {} : { "X-Dynamo-Expires": expires! };
  return {
    status: 200,
    headers: { ...headers, ...times, "Content-Type": contentType },
    body: Buffer.from(value, "base64"),
  };
}

function contextOf({ writeIds }: Row): string {
  return [...writeIds].join(".");
}

function json(body: unknown): ScriptedResponse {
  return { status: 200, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
}
