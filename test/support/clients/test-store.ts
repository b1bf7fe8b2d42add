import { randomUUID } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { buffer } from "node:stream/consumers";
import { decodeName } from "../../../client/entry.ts";
import type { BucketSettings } from "../../../common/api/admin.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import { visibleValues } from "../../../node/core/version/kind.ts";
import { type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { simulatedHash } from "../virtual/world/simulated-hash.ts";
import type { ClusterHarness } from "../virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../virtual/ring-fixtures.ts";
import { untilAllCount } from "../api/cluster-service.ts";
import { HttpHarness } from "../api/http-harness.ts";
import { type RecordedRequest, type ScriptedResponse, ScriptedServer } from "./scripted-server.ts";

/** Small, so that a few keys span several pages. */
const MAX_PAGE_KEYS = 3;

/**
 * The real client port of an in-memory cluster, behind a proxy that records requests and can inject errors. The
 * proxy also answers the few admin requests of backups and imports, because the admin port needs a data directory.
 */
export class TestStore {
  /** Overrides the store's response whenever it returns one. */
  intercept: (request: RecordedRequest) => ScriptedResponse | undefined = () => undefined;
  readonly node: HttpHarness;
  server!: ScriptedServer;
  #cluster!: ClusterHarness;
  #ring: Ring;

  private constructor(members: number) {
    this.#ring = { ...makeRing({ members: makeMembers(members), partitions: 8 }), clusterId: randomUUID() };
    this.node = new HttpHarness({}, { ring: this.#ring });
    Object.defineProperty(this.node, "nowMs", { get: Date.now });
    const { service } = this.node;
    const { scan } = service;
    service.scan = (request) => scan({ ...request, limit: Math.min(request.limit, MAX_PAGE_KEYS) });
  }

  static async start({ members = 3 } = {}): Promise<TestStore> {
    const store = new TestStore(members);
    store.#cluster = await store.node.service.cluster();
    await store.node.start();
    store.server = await ScriptedServer.start(
      (request) => store.intercept(request) ?? store.#answer(request) ?? store.#forward(request),
    );
    return store;
  }

  async stop(): Promise<void> {
    await this.server.stop();
    await this.node.stop();
  }

  setBuckets(buckets: readonly BucketSettings[]): Promise<void> {
    this.#ring = { ...this.#ring, epoch: this.#ring.epoch + 1, buckets };
    return this.#cluster.install(this.#ring);
  }

  /** The values of every live key, by "bucket/key". */
  liveValues(): Record<string, string[]> {
    const entries = [...this.#records()].map(([name, record]) => {
      const values = visibleValues(record, Date.now(), simulatedHash).map(({ value }) =>
        Buffer.from(value).toString(),
      );
      return [name, values.sort()] as const;
    });
    return Object.fromEntries(entries.filter(([, values]) => values.length > 0));
  }

  /** Removes these keys, by default all, from every disk. No tombstone remains. */
  async lose(...names: string[]): Promise<void> {
    await this.#cluster.settle();
    for (const node of this.#cluster.nodes)
      await node.restart(() => {
        for (const [rowKey, { record }] of node.disk.data.rows)
          if (names.length === 0 || names.includes(nameOf(decodeRecord(record))))
            node.disk.data.loseRow(rowKey);
      });
    await untilAllCount(this.#cluster);
  }

  #records(): Map<string, KeyRecord> {
    const records = new Map<string, KeyRecord>();
    for (const row of this.#cluster.nodes.flatMap(({ disk }) => [...disk.data.rows.values()])) {
      const record = decodeRecord(row.record);
      records.set(nameOf(record), merge(records.get(nameOf(record)) ?? record, record));
    }
    return records;
  }

  #answer({ target }: RecordedRequest): ScriptedResponse | undefined {
    const [path = ""] = target.split("?");
    if (path === "/v1/ring") return json({ clusterId: this.#ring.clusterId, owners: [], members: [] });
    if (path === "/admin/v1/ring") return json({ buckets: [], ...this.#ring });
    if (path === "/admin/v1/access")
      return { ...json({ anonymous: "write", users: {} }), headers: { ETag: '"0"' } };
    if (path === "/admin/v1/cluster") return json({ ring: { writeQuorum: 2 }, nodes: [] });
    if (path.startsWith("/admin/v1/preference-list/")) return json({ owners: [{ id: "one" }] });
    if (!path.startsWith("/admin/v1/replica/")) return undefined;
    const name = path.split("/").slice(4).map(decodeName).join("/");
    return json({
      dots:
        this.#records()
          .get(name)
          ?.siblings.map(({ tombstone, overwrites = false }) => ({ tombstone, overwrites })) ?? [],
    });
  }

  async #forward({ method, target, headers, body }: RecordedRequest): Promise<ScriptedResponse> {
    const { host, port } = this.node;
    const request = http.request({ host, port, method, path: target, headers }).end(body);
    const [response] = (await once(request, "response")) as [http.IncomingMessage];
    return {
      status: response.statusCode!,
      headers: response.headers as Record<string, string>,
      body: await buffer(response),
    };
  }
}

function nameOf({ bucket, key }: KeyRecord): string {
  return `${Buffer.from(bucket).toString()}/${Buffer.from(key).toString()}`;
}

function json(body: unknown): ScriptedResponse {
  return { status: 200, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
}
