import { KeyedHash } from "../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../node/adapters/secret.ts";
import {
  resolveTimeToLive,
  ttlMissing,
  resolveTtlMs,
  toExpiry,
} from "../../../../node/core/coordinator/plan.ts";
import type {
  DeleteRequest,
  RequestError,
  GetRequest,
  BucketKey,
  PageResult,
  PageRequest,
  PutRequest,
  RangeDeleteResult,
  RangeResult,
  ReadResult,
  RenewResult,
  RenewRequest,
  WriteResult,
} from "../../../../node/core/coordinator/types.ts";
import { positionOf } from "../../../../node/core/ring/ring.ts";
import {
  type ContextScope,
  verifyContext,
  signContext,
  contextForRecord,
} from "../../../../node/core/version/context.ts";
import { type KeyRecord, put, renewRecord, visibleSiblings } from "../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId, withDot } from "../../../../node/core/version/vector-clock.ts";
import type { KeyValueService } from "../../../../node/server/service.ts";

/**
 * A single-node key-value store in a Map. Its versions and contexts are real, but it has no peers and no
 * disk, which is enough to test that HTTP conveys everything in both directions. N is 3, and all owners
 * always respond.
 */

const N = 3;
const MAX_SIBLINGS = 100;
const NOW_MS = 1_700_000_000_123;
const ACTOR = parseActorId("00000000000000aa#1");

export class MemoryKeyValueService implements KeyValueService {
  readonly #records = new Map<string, KeyRecord>();
  readonly #hash: KeyedHash;
  #n = 0;
  /** Every call that reached the coordinator, in order. */
  readonly puts: PutRequest[] = [];
  readonly gets: GetRequest[] = [];
  readonly pages: PageRequest[] = [];
  /** The `next` cursor of every page but the last. */
  next = new Uint8Array(16).fill(0x40);
  readonly deletes: DeleteRequest[] = [];
  /** If set, reads and writes fail with this error. */
  failure: RequestError | undefined;
  /** If set, requests wait for this promise. */
  gate: Promise<void> | undefined;
  onWritten: (write: BucketKey & { position: Uint8Array }) => void = () => undefined;

  constructor() {
    const key = { id: 1, bytes: new Uint8Array(32).fill(7), retiredMs: undefined };
    this.#hash = new KeyedHash(new ClusterSecret([key], () => 0));
  }

  async put(request: PutRequest): Promise<WriteResult> {
    this.puts.push(request);
    await this.gate;
    const { r, w, pr, pw } = request.options;
    if (this.failure !== undefined) return this.failure;
    if (Math.max(r ?? 0, w ?? 0, pr ?? 0, pw ?? 0) > N) return failed("invalid_quorum", `more than N=${N}`);
    return this.#write(request, request.context, { tombstone: false, value: request.value });
  }

  async get(request: GetRequest): Promise<ReadResult> {
    this.gets.push(request);
    await this.gate;
    if (this.failure !== undefined) return this.failure;
    if ((request.options.r ?? 0) > N) return failed("invalid_quorum", `more than N=${N}`);
    const record = this.#records.get(mapKey(request));
    for (const { value } of record?.siblings ?? []) request.reservation?.grow(value.length);
    if (request.reservation?.isExceeded === true)
      return failed("overloaded", "not enough memory for the record");
    return {
      kind: "read",
      siblings: record === undefined ? [] : visibleSiblings(record, 0),
      context: this.#signedContext(request, record),
      ownersResponded: request.options.r ?? 2,
      ownersTotal: N,
    };
  }

  /** Returns all records in insertion order. */
  async scanPage(request: PageRequest): Promise<PageResult> {
    this.pages.push(request);
    await this.gate;
    if (this.failure !== undefined) return this.failure;
    const records = [...this.#records.values()].map((record) => ({
      bucket: record.bucket,
      key: record.key,
      siblings: visibleSiblings(record, 0),
      context: this.#signedContext(record, record),
    }));
    const visible = records.filter(({ siblings }) => siblings.length > 0);
    const next = visible.length > request.limit ? this.next : undefined;
    return { kind: "page", records: visible.slice(0, request.limit), next };
  }

  /** Finds no items. test/integration/items.test.ts reads ranges from real nodes. */
  /** Documents are tested on real nodes. */
  async update(): Promise<ReadResult> {
    return { kind: "read", siblings: [], context: new Uint8Array(0), ownersResponded: 1, ownersTotal: 1 };
  }

  async readRange(): Promise<RangeResult> {
    return this.failure ?? { kind: "range", items: [], next: undefined };
  }

  async deleteRange(): Promise<RangeDeleteResult> {
    return this.failure ?? { kind: "range_deleted", deleted: 0, next: undefined };
  }

  async renew({ ttlMs: requestedTtlMs, ...request }: RenewRequest): Promise<RenewResult> {
    const ttlMs = resolveTtlMs(requestedTtlMs, undefined);
    if (ttlMs === 0) return ttlMissing;
    const record = this.#records.get(mapKey(request));
    if (record === undefined) return failed("key_not_found", "nothing to renew");
    this.#records.set(mapKey(request), renewRecord(record, NOW_MS, NOW_MS + ttlMs));
    const { siblings } = this.#records.get(mapKey(request))!;
    return { kind: "renewed", expiresAtMs: siblings[0]!.lifetime.expiresAtMs };
  }

  async delete(request: DeleteRequest): Promise<WriteResult> {
    this.deletes.push(request);
    await this.gate;
    if (this.failure !== undefined) return this.failure;
    const record = this.#records.get(mapKey(request));
    if (request.context === undefined && record === undefined) {
      return { kind: "written", context: new Uint8Array(0) };
    }
    const context = request.context ?? this.#signedContext(request, record);
    return this.#write(request, context, { tombstone: true, value: new Uint8Array(0) });
  }

  #write(
    request: PutRequest | DeleteRequest,
    context: Uint8Array,
    { tombstone, value }: { tombstone: boolean; value: Uint8Array },
  ): WriteResult {
    const verified = verifyContext(context, this.#scope(request), this.#hash);
    if (!verified.ok) return failed(verified.code, verified.message);
    const dot = { actor: ACTOR, n: ++this.#n };
    const contentType = "contentType" in request ? request.contentType : "";
    const { bucket, key, requestId } = request;
    const timeToLive = resolveTimeToLive("timeToLive" in request ? request.timeToLive : undefined, undefined);
    if (timeToLive !== undefined && "kind" in timeToLive) return timeToLive;
    const expiry = toExpiry(timeToLive, NOW_MS);
    const record = put(this.#records.get(mapKey(request)) ?? emptyRecord(bucket, key), {
      seen: verified.vectorClock,
      dot,
      value: { tombstone, value: value.slice(), contentType, modifiedMs: NOW_MS, requestId, expiry },
    });
    if (record.siblings.length > MAX_SIBLINGS) return failed("too_many_siblings", "read and resolve them");
    this.#records.set(mapKey(request), record);
    this.onWritten({ bucket, key, position: this.#scope(request).position });
    const causalContext = {
      vectorClock: withDot(verified.vectorClock, dot),
      untilMs: Infinity,
      newestMs: 0,
      originMs: 0,
    };
    const signed = signContext(causalContext, this.#scope(request), this.#hash);
    return { kind: "written", context: signed, expiresAtMs: expiry?.expiresAtMs };
  }

  #signedContext(name: BucketKey, record: KeyRecord | undefined): Uint8Array {
    return record === undefined
      ? new Uint8Array(0)
      : signContext(contextForRecord(record), this.#scope(name), this.#hash);
  }

  #scope(name: BucketKey): ContextScope {
    return { clusterId: "memory", position: positionOf(name, this.#hash) };
  }
}

export function failed(code: RequestError["code"], message: string, maybeApplied = false): RequestError {
  return { kind: "failed", code, message, maybeApplied, context: new Uint8Array(0) };
}

function mapKey({ bucket, key }: BucketKey): string {
  return `${Buffer.from(bucket).toString("hex")}/${Buffer.from(key).toString("hex")}`;
}

function emptyRecord(bucket: Uint8Array, key: Uint8Array): KeyRecord {
  return { bucket, key, vectorClock: emptyVectorClock, siblings: [], unknownFields: [] };
}
