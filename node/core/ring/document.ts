import * as Type from "typebox/type";
import { toHex } from "../codec/bytes.ts";
import {
  integer,
  InvalidField,
  nodeIdSchema,
  parseDocument,
  quote,
  randomIdSchema,
  stringWhere,
  validator,
} from "../codec/schema.ts";
import type { NodeId } from "../node-id.ts";
import type { Digester } from "../ports/runtime.ts";
import { claim } from "./claim.ts";
import {
  MAX_PARTITIONS,
  MAX_BUCKET_BYTES,
  MAX_BUCKETS,
  type BucketSettings,
  type DataLoss,
  FIRST_RING_VERSION,
  type RingWithDigest,
  type Ring,
  type RingChange,
  type RingMember,
  type RingParameters,
} from "./ring.ts";

/**
 * Encoding and validation of the ring document. Two nodes agree on a ring if they agree on the digest of its
 * canonical encoding: JSON without whitespace, with the known fields in a fixed order followed by all others
 * sorted by name.
 *
 * Unknown fields are preserved, because a newer peer may have added them and every node must compute the same
 * digest.
 */

const FIELDS = [
  "format",
  "clusterId",
  "generation",
  "epoch",
  "parameters",
  "featureLevel",
  "members",
  "owners",
  "change",
  "minAcceptedEpoch",
  "departed",
  "buckets",
  "loss",
] as const satisfies readonly (keyof Ring)[];
const PARAMETERS = [
  "partitions",
  "replicas",
  "hash",
  "leafFormat",
] as const satisfies readonly (keyof RingParameters)[];
const MEMBER = [
  "id",
  "zone",
  "state",
  "ringStore",
  "forgotten",
] as const satisfies readonly (keyof RingMember)[];
const CHANGE = ["changeId", "type", "phase", "nextOwners"] as const satisfies readonly (keyof RingChange)[];
const LOSS = [
  "lostPartitions",
  "incompletePartitions",
  "damagedPartitions",
  "declaredMs",
] as const satisfies readonly (keyof DataLoss)[];

const BUCKET = [
  "name",
  "ttlSeconds",
  "maxAgeSeconds",
  "quotaBytes",
  "quotaKeys",
  "changesSeconds",
] as const satisfies readonly (keyof BucketSettings)[];

/** Larger documents are rejected unparsed. 4,096 partitions and 10,000 members take less than 2 MiB. */
const MAX_RING_BYTES = 4 * 1024 * 1024;
const utf8 = new TextEncoder();

/** The canonical encoding: equal documents have equal bytes, regardless of field order. */
export function encodeRing(ring: Ring): Uint8Array {
  const document = {
    ...ring,
    parameters: orderFields(ring.parameters, PARAMETERS),
    members: ring.members.map((member) => orderFields(member, MEMBER)),
    change: ring.change === null ? null : orderFields(ring.change, CHANGE),
    buckets: ring.buckets?.map((settings) => orderFields(settings, BUCKET)),
    loss: ring.loss && orderFields(ring.loss, LOSS),
  };
  return utf8.encode(JSON.stringify(orderFields(document, FIELDS)));
}

/** Throws RingInvalid, naming the field, unless the bytes are a complete ring in a known format. */
export function parseRing(bytes: Uint8Array): Ring {
  return checkRing(parseDocument(bytes, MAX_RING_BYTES, RingInvalid));
}

/** The hex MD5 of the canonical encoding (32 characters). */
export function ringDigest(ring: Ring, hash: Digester): string {
  return toHex(hash.md5(encodeRing(ring)));
}

export function withDigest(ring: Ring, hash: Digester): RingWithDigest {
  return { ring, digest: ringDigest(ring, hash) };
}

export interface BootstrapRequest {
  readonly clusterId: string;
  /** In any order. */
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
  readonly parameters: RingParameters;
}

/** Builds the first ring of a cluster, given each member's ring store ID. Throws RingInvalid. */
export function createFirstRing(
  { clusterId, members, parameters }: BootstrapRequest,
  ringStores: ReadonlyMap<NodeId, string>,
): Ring {
  const { partitions, replicas, hash, leafFormat } = checkParameters({ parameters }).parameters;
  const unclaimed = checkRing({
    format: 1,
    clusterId,
    ...FIRST_RING_VERSION,
    parameters: { partitions, replicas, hash, leafFormat },
    featureLevel: 1,
    members: members
      .map(({ id, zone }) => ({ id, zone, state: "active", ringStore: ringStores.get(id) }))
      .sort((a, b) => (a.id < b.id ? -1 : 1)),
    owners: new Array<number>(partitions).fill(0),
    change: null,
    minAcceptedEpoch: FIRST_RING_VERSION.epoch,
  });
  return { ...unclaimed, owners: claim({ partitions, replicas, members }) };
}

function orderFields(value: object, first: readonly string[]): object {
  const entries = new Map<string, unknown>(Object.entries(value));
  const known = first.map((name): [string, unknown] => [name, entries.get(name)]);
  const unknown = [...entries].filter(([name]) => !first.includes(name)).sort(byName);
  return Object.fromEntries([
    ...known,
    ...unknown.map(([name, extra]): [string, unknown] => [name, sortKeys(extra)]),
  ]);
}

/** Returns the value with the keys of all objects sorted, recursively. */
function sortKeys(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sortKeys);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .sort(byName)
      .map(([name, part]) => [name, sortKeys(part)]),
  );
}

function byName([a]: [string, unknown], [b]: [string, unknown]): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

export class RingInvalid extends InvalidField {
  constructor(field: string, problem: string) {
    super(field, problem);
    this.name = "RingInvalid";
    this.message = `invalid ring document: ${this.message}`;
  }
}

/** Larger rings are untested. Preference lists grow with partitions × members. */
const MAX_MEMBERS = 10_000;
/** This limit matches the client API's (common/api/http.ts). */
export const MAX_TTL_SECONDS = 315_360_000;

const parametersSchema = Type.Object({
  partitions: Type.Refine(
    integer(8, MAX_PARTITIONS),
    (count) => Number.isInteger(Math.log2(count)),
    () => "must be a power of two",
  ),
  replicas: integer(1, 7),
  hash: Type.Literal("md5"),
  leafFormat: Type.Literal(1),
});

const memberSchema = Type.Object({
  id: nodeIdSchema,
  zone: Type.String({ maxLength: 255 }),
  state: Type.Enum(["active", "joining", "leaving"]),
  ringStore: randomIdSchema,
  forgotten: Type.Optional(Type.Literal(true)),
});

const partitionsSchema = Type.Array(integer(0, MAX_PARTITIONS - 1), { maxItems: MAX_PARTITIONS });
const lossSchema = Type.Object({
  lostPartitions: partitionsSchema,
  incompletePartitions: partitionsSchema,
  damagedPartitions: partitionsSchema,
  declaredMs: integer(0),
});

const changeSchema = Type.Object({
  changeId: stringWhere(/^[A-Za-z0-9._-]{1,128}$/, '1 to 128 letters, digits, ".", "_" and "-"'),
  type: Type.Enum(["join", "leave", "replace"]),
  phase: Type.Enum(["transfer", "cutover"]),
  nextOwners: Type.Array(integer(0)),
});

const bucketsSchema = Type.Array(
  Type.Object({
    name: stringWhere(isBucketName, `1 to ${MAX_BUCKET_BYTES} bytes of UTF-8`),
    ttlSeconds: Type.Optional(integer(1, MAX_TTL_SECONDS)),
    maxAgeSeconds: Type.Optional(integer(1, MAX_TTL_SECONDS)),
    quotaBytes: Type.Optional(integer(1)),
    quotaKeys: Type.Optional(integer(1)),
    changesSeconds: Type.Optional(integer(60, 30 * 86_400)),
  }),
  { minItems: 1, maxItems: MAX_BUCKETS },
);

const formatSchema = Type.Refine(
  Type.Unknown(),
  (format) => format === 1,
  (format) => `unsupported format ${quote(format)}; this version reads only format 1, so upgrade this node`,
);

const checkFormat = validator(Type.Object({ format: formatSchema }), RingInvalid);
const checkParameters = validator(Type.Object({ parameters: parametersSchema }), RingInvalid);
const checkBucketFields = validator(Type.Object({ buckets: bucketsSchema }), RingInvalid);
const checkRingFields = validator(
  Type.Object({
    format: Type.Literal(1),
    clusterId: stringWhere(/^[a-z0-9-]{1,63}$/, '1 to 63 characters of a-z, 0-9 and "-"'),
    generation: integer(0),
    epoch: integer(1),
    featureLevel: integer(1),
    parameters: parametersSchema,
    members: Type.Array(memberSchema, { minItems: 1, maxItems: MAX_MEMBERS }),
    owners: Type.Array(integer(0)),
    minAcceptedEpoch: integer(1),
    change: Type.Union([changeSchema, Type.Null()]),
    departed: Type.Optional(Type.Array(nodeIdSchema, { minItems: 1 })),
    buckets: Type.Optional(bucketsSchema),
    loss: Type.Optional(lossSchema),
  }),
  RingInvalid,
);

/** A ring embedded in another document. Validation throws RingInvalid, naming the field within the ring. */
export const ringSchema = Type.Unsafe<Ring>(
  Type.Refine(Type.Unknown(), (value) => checkRing(value) === value),
);

/**
 * Returns the value, including any unknown fields, if it is a complete and consistent ring document.
 * Otherwise throws RingInvalid for the first invalid field.
 */
export function checkRing(value: unknown): Ring {
  // Check the format first, because another format may have entirely different fields.
  checkFormat(value);
  const ring: Ring = checkRingFields(value);
  checkAscending(
    ring.members.map(({ id }) => id),
    (i) => `members[${i}].id`,
  );
  if (ring.members.every(({ forgotten }) => forgotten))
    throw new RingInvalid("members", "must include one that is not forgotten");
  checkOwners(ring, ring.owners, "owners");
  if (ring.minAcceptedEpoch > ring.epoch)
    throw new RingInvalid("minAcceptedEpoch", `must be <= epoch ${ring.epoch}`);
  if (ring.change !== null) checkOwners(ring, ring.change.nextOwners, "change.nextOwners");
  checkStates(ring);
  checkDeparted(ring);
  if (ring.buckets !== undefined) checkBuckets(ring.buckets);
  return ring;
}

/** Returns the value if it is a valid, non-empty list of bucket settings. Throws RingInvalid. */
export function checkBuckets(value: unknown): readonly BucketSettings[] {
  const { buckets } = checkBucketFields({ buckets: value });
  const names = new Set<string>();
  for (const [i, { name, ttlSeconds, maxAgeSeconds }] of buckets.entries()) {
    if (names.has(name)) throw new RingInvalid(`buckets[${i}].name`, `${quote(name)} is listed twice`);
    names.add(name);
    if (maxAgeSeconds === undefined) continue;
    const field = `buckets[${i}].maxAgeSeconds`;
    if (ttlSeconds === undefined) throw new RingInvalid(field, "requires ttlSeconds");
    if (maxAgeSeconds < ttlSeconds) throw new RingInvalid(field, `must be >= ttlSeconds (${ttlSeconds})`);
  }
  return buckets;
}

/** Whether the name is 1 to 255 bytes of well-formed UTF-8. */
export function isBucketName(name: string): boolean {
  return name !== "" && !/\p{Surrogate}/u.test(name) && utf8.encode(name).length <= MAX_BUCKET_BYTES;
}

function checkOwners({ parameters, members }: Ring, owners: readonly number[], field: string): void {
  if (owners.length !== parameters.partitions)
    throw new RingInvalid(field, `${owners.length} owners for ${parameters.partitions} partitions`);
  const invalid = owners.findIndex((owner) => owner >= members.length);
  if (invalid >= 0)
    throw new RingInvalid(`${field}[${invalid}]`, `must be < ${members.length}, the number of members`);
}

/** Checks that the member states are consistent with the change in progress. */
function checkStates({ change, members, owners }: Ring): void {
  if (change === null) {
    const inactive = members.findIndex(({ state }) => state !== "active");
    if (inactive >= 0)
      throw new RingInvalid(`members[${inactive}].state`, "must be active when no change is in progress");
    return;
  }
  const joiningOwner = owners.findIndex((owner) => members[owner]!.state === "joining");
  if (joiningOwner >= 0) throw new RingInvalid(`owners[${joiningOwner}]`, "must not be a joining member");
  const leavingOwner = change.nextOwners.findIndex((owner) => members[owner]!.state === "leaving");
  if (leavingOwner >= 0)
    throw new RingInvalid(`change.nextOwners[${leavingOwner}]`, "must not be a leaving member");
  if (members.every(({ state }) => state === "active"))
    throw new RingInvalid(
      "members",
      "must include a joining or leaving member while a change is in progress",
    );
}

function checkDeparted({ departed = [], members }: Ring): void {
  checkAscending(departed, (i) => `departed[${i}]`);
  const memberIds = new Set(members.map(({ id }) => id));
  const index = departed.findIndex((id) => memberIds.has(id));
  if (index >= 0) throw new RingInvalid(`departed[${index}]`, `${departed[index]} is a member`);
}

function checkAscending(ids: readonly NodeId[], fieldAt: (index: number) => string): void {
  for (const [i, id] of ids.entries()) {
    const previous = ids[i - 1] ?? "";
    if (previous === id) throw new RingInvalid(fieldAt(i), `${id} is listed twice`);
    if (previous > id) throw new RingInvalid(fieldAt(i), `${id} is not in ascending order`);
  }
}
