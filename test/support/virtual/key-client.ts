import { decodeUtf8, encodeUtf8 } from "../../../node/core/codec/bytes.ts";
import type {
  BucketKey,
  PutRequest,
  ReadResult,
  RenewResult,
  RequestOptions,
  UpdateRequest,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import { partitionOf, positionOf } from "../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import { toStoredName } from "../../../node/core/version/item-name.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import { execute } from "./world/execute.ts";
import { toRowKey } from "./world/simulated-disk.ts";
import { type ClusterHarness, type ClusterOptions, startCluster, type TestNode } from "./cluster-harness.ts";
import { makeMembers, makeRing } from "./ring-fixtures.ts";
import { idleRuntime } from "./rpc-fixtures.ts";
import { noOptions } from "./coordinator-harness.ts";

const PARTITIONS = 8;

/** The context `none`. */
export const NONE = new Uint8Array(0);

/** A put, or a delete if `text` is undefined. */
export interface Write extends Partial<PutRequest> {
  readonly text?: string | undefined;
}

/** An update if it has `operations`, a renewal if it has `renewForMs`, and otherwise a `Write`. */
export interface Change extends Write, Pick<Partial<UpdateRequest>, "ifExists"> {
  readonly operations?: UpdateRequest["operations"] | undefined;
  readonly renewForMs?: number | undefined;
}

export async function connect(bucket: string, ...options: Parameters<typeof startNodes>): Promise<KeyClient> {
  return new KeyClient(await startNodes(...options), bucket);
}

export async function startNodes(
  nodes = 3,
  tasks: ClusterOptions["tasks"] = [],
  settings: ClusterOptions["settings"] = {},
): Promise<ClusterHarness> {
  const ring = makeRing({ members: makeMembers(nodes), partitions: PARTITIONS });
  const cluster = await startCluster({ nodes, ring, tasks, settings });
  // A new node counts toward R only once its peers have checked it again.
  await cluster.advance(2_000);
  return cluster;
}

/** A client of one key on complete nodes. Its requests go to the first owner, unless `via` is another node. */
export class KeyClient {
  readonly cluster: ClusterHarness;
  readonly name: BucketKey;
  readonly owners: readonly [TestNode, TestNode, TestNode];
  readonly fallbacks: readonly TestNode[];
  #requests = 0;

  constructor(cluster: ClusterHarness, bucket: string, key = "k", sort?: Uint8Array) {
    this.cluster = cluster;
    this.name = toStoredName({ bucket: encodeUtf8(bucket), key: encodeUtf8(key), sort });
    const { core, ports } = cluster.nodes[0]!;
    const { read } = core.ring.routes(partitionOf(positionOf(this.name, ports.hash), PARTITIONS));
    this.owners = read.owners.map((id) => cluster.node(id)) as [TestNode, TestNode, TestNode];
    this.fallbacks = read.fallbacks.map((id) => cluster.node(id));
  }

  /** The fields of a new request's first attempt. */
  request() {
    return { ...this.name, requestId: `r${++this.#requests}`, attempt: 1, options: noOptions };
  }

  /** Sends a write without letting time pass. */
  send({ text, ...fields }: Write, via = this.owners[0]): Promise<WriteResult> {
    const request = { ...this.request(), context: undefined, ...fields };
    if (text === undefined) return execute(via.core, { op: "delete", ...request });
    return execute(via.core, {
      op: "put",
      value: encodeUtf8(text),
      contentType: "application/json",
      ...request,
    });
  }

  /** Like `send`. */
  change(
    { operations, renewForMs, ...fields }: Change,
    via = this.owners[0],
  ): Promise<WriteResult | ReadResult | RenewResult> {
    if (operations !== undefined)
      return execute(via.core, { op: "update", ...this.request(), ...fields, operations });
    if (renewForMs !== undefined)
      return execute(via.core, { op: "renew", ...this.request(), ttlMs: renewForMs });
    return this.send(fields, via);
  }

  /** Returns "ok" or the error code, once all replicas have the write. So do `update` and `renew`. */
  write(write: Write, via = this.owners[0]): Promise<string> {
    return this.#finish(this.send(write, via));
  }

  update(
    operation: DocumentOperation,
    fields: Partial<UpdateRequest> = {},
    via = this.owners[0],
  ): Promise<string> {
    return this.#finish(this.change({ operations: [operation], ...fields }, via));
  }

  renew(ttlMs: number): Promise<string> {
    return this.#finish(this.change({ renewForMs: ttlMs }));
  }

  get(options: Partial<RequestOptions> = {}, via = this.owners[0]) {
    return this.cluster.run(this.read(options, via));
  }

  /** Like `get`, without letting time pass. Both throw if the read fails. */
  async read(options: Partial<RequestOptions>, via: TestNode) {
    const result = await execute(via.core, {
      op: "get",
      ...this.request(),
      options: { ...noOptions, ...options },
    });
    if (result.kind === "failed") throw new Error(result.message);
    return { ...result, values: textsOf(result) };
  }

  /** Must be awaited through `cluster.run`. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.cluster.loop.after(ms, resolve));
  }

  /** The records on the disks of all nodes, including hints. */
  stored(): KeyRecord[] {
    const rowKey = toRowKey(positionOf(this.name, idleRuntime.hash));
    return this.cluster.nodes
      .flatMap(({ disk }) => [disk.data, disk.hints].flatMap(({ rows }) => rows.get(rowKey) ?? []))
      .flatMap(({ record }) => (record.length === 0 ? [] : decodeRecord(record)));
  }

  /** The most entries that the vector clock of any copy has. */
  clockEntries(): number {
    const clocks = this.stored().map(({ vectorClock }) => vectorClock);
    return Math.max(
      ...clocks.map(({ vector, dotCloud }) => vector.length + [...dotCloud.values()].flat().length),
    );
  }

  /** What all owners have together. */
  async values(): Promise<string[]> {
    return (await this.get({ r: 3, pr: 3 })).values;
  }

  async #finish(pending: Promise<WriteResult | ReadResult | RenewResult>): Promise<string> {
    const result = await this.cluster.run(pending);
    await this.cluster.settle();
    return result.kind === "failed" ? result.code : "ok";
  }
}

export function textsOf({ siblings }: Extract<ReadResult, { kind: "read" }>): string[] {
  return siblings.map(({ value }) => decodeUtf8(value)).sort();
}
