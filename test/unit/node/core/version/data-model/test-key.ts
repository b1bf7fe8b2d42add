import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type {
  BucketKey,
  Precondition,
  ReadResult,
  RenewResult,
  RequestOptions,
  WriteResult,
} from "../../../../../../node/core/coordinator/types.ts";
import { isError } from "../../../../../../node/core/errors.ts";
import { sameKey } from "../../../../../../node/core/storage/rows.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import type { DocumentOperation } from "../../../../../../node/core/version/document-update.ts";
import { toStoredName } from "../../../../../../node/core/version/item-name.ts";
import type { KeyRecord } from "../../../../../../node/core/version/record.ts";
import { execute } from "../../../../../simulator/world/execute.ts";
import { SeededRandom } from "../../../../../simulator/world/seeded-random.ts";
import {
  type ClusterHarness,
  type ClusterOptions,
  startCluster,
  type TestNode,
} from "../../cluster-harness.ts";
import { makeMembers, makeRing } from "../../reconfig/ring-fixtures.ts";

/** The clients of the tests in this directory, which check docs/concepts/data-model.md on complete nodes. */

export const BUCKETS = ["values", "values.lww", "values.doc"] as const;
export const [VALUES, LAST_WRITE_WINS, DOCUMENTS] = BUCKETS;

/** The context that HTTP spells `none`. */
export const NONE = new Uint8Array(0);

export const DEFAULT_OPTIONS: RequestOptions = {
  r: undefined,
  w: undefined,
  pr: undefined,
  pw: undefined,
  timeoutMs: undefined,
};

export type Fields = Record<string, number | string | string[]>;

/** Sending the same object again retries the request. Without `put`, `update` and `renew`, it is a delete. */
export interface Request {
  readonly put?: Fields;
  readonly update?: readonly DocumentOperation[];
  readonly renew?: true;
  readonly ttlMs?: number;
  readonly maxAgeMs?: number;
  readonly ifExists?: true;
  readonly precondition?: Precondition;
  context?: Uint8Array | undefined;
  /** How often it has been sent. */
  attempts?: number;
  isAcknowledged?: boolean;
}

export interface Read {
  readonly values: Fields[];
  readonly context: Uint8Array | undefined;
  readonly expiresAtMs: number | undefined;
}

export async function startNodes(
  nodes: number,
  tasks: ClusterOptions["tasks"] = [],
): Promise<ClusterHarness> {
  const cluster = await startCluster({
    nodes,
    tasks,
    ring: makeRing({ members: makeMembers(nodes), partitions: 8 }),
  });
  await cluster.advance(2_000);
  return cluster;
}

/** Runs the action for all keys at once. */
export async function forEachKey<Key extends TestKey>(
  keys: readonly Key[],
  action: (key: Key) => Promise<unknown>,
): Promise<void> {
  await keys[0]!.cluster.run(Promise.all(keys.map(action)));
}

/** One key or item, and what its clients have done. Its promises must be awaited through `cluster.run`. */
export class TestKey {
  readonly cluster: ClusterHarness;
  readonly bucket: string;
  readonly name: BucketKey;
  readonly random: SeededRandom;
  readonly #story: string[] = [];
  readonly #identities = new Map<Request, { requestId: string; firstSentMs: number }>();

  /** `seed` also names the key. */
  constructor(cluster: ClusterHarness, bucket: string, seed: number, sort?: Uint8Array) {
    this.cluster = cluster;
    this.bucket = bucket;
    this.name = toStoredName({ bucket: encodeUtf8(bucket), key: encodeUtf8(String(seed)), sort });
    this.random = SeededRandom.fromSeed(seed);
  }

  /** Cluster time. */
  get nowMs(): number {
    return this.cluster.nodes.at(-1)!.core.clusterClock.nowMs();
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.random.below(choices.length)]!;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.cluster.loop.after(ms, resolve));
  }

  /** Throws if the read fails. */
  async get(node = this.pick(this.cluster.nodes), quorum: Partial<RequestOptions> = {}): Promise<Read> {
    const read = await execute(node.core, {
      op: "get",
      ...this.name,
      requestId: "",
      options: { ...DEFAULT_OPTIONS, ...quorum },
    });
    if (isError(read)) throw new Error(`${read.code}: ${read.message}`);
    const texts = read.siblings.map(({ value }) => decodeUtf8(value)).sort();
    this.#log(node, `get -> ${texts.join(" | ")}`);
    const values = texts.map((text) => JSON.parse(text) as Fields);
    return { values, context: read.context, expiresAtMs: read.siblings[0]?.lifetime.expiresAtMs };
  }

  async send(
    request: Request,
    node = this.pick(this.cluster.nodes),
  ): Promise<WriteResult | ReadResult | RenewResult> {
    const { put, update, renew, ttlMs, maxAgeMs, ifExists, precondition, context } = request;
    const identity = this.#identities.get(request) ?? {
      requestId: `r${this.#identities.size}`,
      firstSentMs: this.nowMs,
    };
    this.#identities.set(request, identity);
    const attempt = (request.attempts = (request.attempts ?? 0) + 1);
    const timeToLive = ttlMs === undefined ? undefined : { ttlMs, maxAgeMs };
    const common = { ...this.name, ...identity, attempt, options: DEFAULT_OPTIONS };
    const label = `${identity.requestId}#${attempt}`;
    const content = { put, update, renew, ttlMs, maxAgeMs, ifExists, precondition, context: context?.length };
    this.#log(
      node,
      `${label} ${JSON.stringify(content, (_, each: unknown) => (typeof each === "bigint" ? Number(each) : each))}`,
    );

    const { core } = node;
    const write = { ...common, context, precondition };
    let result;
    if (update !== undefined)
      result = await execute(core, { op: "update", ...common, operations: update, timeToLive, ifExists });
    else if (renew) result = await execute(core, { op: "renew", ...common, ttlMs });
    else if (put === undefined) result = await execute(core, { op: "delete", ...write });
    else
      result = await execute(core, {
        op: "put",
        ...write,
        value: encodeUtf8(JSON.stringify(put)),
        contentType: "application/json",
        timeToLive,
      });
    if (isError(result)) this.#log(node, `${label} -> ${result.code}`);
    else request.isAcknowledged = true;
    return result;
  }

  /** The copies on all disks, including hints. */
  storedRecords(): KeyRecord[] {
    return storedRows(this.cluster)
      .map(decodeRecord)
      .filter((record) => sameKey(record, this.name));
  }

  #log(node: TestNode, event: string): void {
    this.#story.push(`node ${this.cluster.nodes.indexOf(node)}: ${event}`);
  }

  /** Throws, with the requests that have led to the violation. */
  fail(violation: string): never {
    throw new Error([violation, ...this.#story].join("\n"));
  }
}

export function storedRows({ nodes }: ClusterHarness): Uint8Array[] {
  return nodes
    .flatMap(({ disk }) => [...disk.data.rows.values(), ...disk.hints.rows.values()])
    .map(({ record }) => record)
    .filter((record) => record.length > 0);
}
