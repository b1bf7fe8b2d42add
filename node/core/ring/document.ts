import { MalformedBytes } from "../codec/bytes.ts";
import { parseBoundedJson } from "../codec/json.ts";
import { isNodeId, type NodeId, parseNodeId } from "../node-id.ts";
import type { Digester } from "../ports/runtime.ts";
import { claim } from "./claim.ts";
import {
  BUCKETS_MAX,
  type BucketSettings,
  FORMED,
  type Ring,
  type RingChange,
  type RingMember,
  type RingParameters,
} from "./ring.ts";

/**
 * The ring as bytes. Two nodes agree on a ring if they agree on the digest of its canonical bytes. These are
 * JSON without spaces: the known fields in a fixed order, then all others by name.
 *
 * Unknown fields are kept. A newer peer may have added them, and each reader must get the same digest.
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
  "acceptsFrom",
  "departed",
  "buckets",
] as const satisfies readonly (keyof Ring)[];
const PARAMETERS = [
  "partitions",
  "replicas",
  "hash",
  "leafFormat",
] as const satisfies readonly (keyof RingParameters)[];
const MEMBER = ["id", "zone", "state", "ringStore"] as const satisfies readonly (keyof RingMember)[];
const CHANGE = ["changeId", "type", "phase", "nextOwners"] as const satisfies readonly (keyof RingChange)[];

const BUCKET = [
  "name",
  "ttlSeconds",
  "maxAgeSeconds",
  "conflicts",
] as const satisfies readonly (keyof BucketSettings)[];

/** Longer documents are refused unread. 65,536 partitions and 10,000 members take less than 2 MiB. */
const RING_BYTES_MAX = 4 * 1024 * 1024;

/** Canonical bytes: equal documents have equal bytes, in whatever order their fields came. */
export function ringBytes(ring: Ring): Uint8Array {
  const document = {
    ...ring,
    parameters: ordered(ring.parameters, PARAMETERS),
    members: ring.members.map((member) => ordered(member, MEMBER)),
    change: ring.change === null ? null : ordered(ring.change, CHANGE),
    buckets: ring.buckets?.map((settings) => ordered(settings, BUCKET)),
  };
  return new TextEncoder().encode(JSON.stringify(ordered(document, FIELDS)));
}

/** Throws RingInvalid, which names the field, unless the bytes are a complete ring of a known format. */
export function parseRing(bytes: Uint8Array): Ring {
  if (bytes.length > RING_BYTES_MAX)
    throw new RingInvalid("document", `${bytes.length} bytes exceed ${RING_BYTES_MAX}`);
  let document: unknown;
  try {
    document = parseBoundedJson(bytes);
  } catch (error) {
    if (!(error instanceof MalformedBytes)) throw error;
    throw new RingInvalid("document", error.message);
  }
  return checkRing(document);
}

/** Hex MD5 of the canonical bytes, 32 characters. */
export function ringDigest(ring: Ring, hash: Digester): string {
  return Array.from(hash.md5(ringBytes(ring)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export interface Formation {
  readonly clusterId: string;
  /** In any order. */
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
  readonly parameters: RingParameters;
}

/** The first ring of a cluster, with the ring store of each member. Throws RingInvalid. */
export function formedRing(
  { clusterId, members, parameters }: Formation,
  ringStores: ReadonlyMap<NodeId, string>,
): Ring {
  const { partitions, replicas, hash, leafFormat } = checkParameters(parameters);
  const unclaimed = checkRing({
    format: 1,
    clusterId,
    ...FORMED,
    parameters: { partitions, replicas, hash, leafFormat },
    featureLevel: 1,
    members: members
      .map(({ id, zone }) => ({ id, zone, state: "active", ringStore: ringStores.get(id) }))
      .sort((a, b) => (a.id < b.id ? -1 : 1)),
    owners: new Array<number>(partitions).fill(0),
    change: null,
    acceptsFrom: FORMED.epoch,
  });
  return { ...unclaimed, owners: claim({ partitions, replicas, members }) };
}

function ordered(value: object, first: readonly string[]): object {
  const entries = new Map<string, unknown>(Object.entries(value));
  const known = first.map((name): [string, unknown] => [name, entries.get(name)]);
  const unknown = [...entries].filter(([name]) => !first.includes(name)).sort(byName);
  return Object.fromEntries([
    ...known,
    ...unknown.map(([name, extra]): [string, unknown] => [name, sorted(extra)]),
  ]);
}

/** The same value with the fields of all objects in order of their names. */
function sorted(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sorted);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .sort(byName)
      .map(([name, part]) => [name, sorted(part)]),
  );
}

function byName([a]: [string, unknown], [b]: [string, unknown]): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/**
 * Checks that a parsed JSON value is a complete and consistent ring document. Peers and files are not
 * trusted. So every field that this version uses is checked, and the error names the first wrong one. Unknown
 * fields are kept.
 */
export class RingInvalid extends Error {
  /** Path of the field, such as "members[2].zone". */
  readonly field: string;
  readonly problem: string;
  constructor(field: string, problem: string) {
    super(`ring document refused: ${field}: ${problem}`);
    this.name = "RingInvalid";
    this.field = field;
    this.problem = problem;
  }
}

/** Larger rings were not tested. Preference lists grow with partitions times members. */
const MEMBERS_MAX = 10_000;
const TEXT_LENGTH_MAX = 255;
const CLUSTER_ID = /^[a-z0-9-]{1,63}$/;
/** The id of a ring store (ring.ts `RingMember`). */
export const RING_STORE = /^[0-9a-f]{16}$/;
const CHANGE_ID = /^[A-Za-z0-9._-]{1,128}$/;
/** As common/api/http.ts has them for clients. */
export const BUCKET_BYTES_MAX = 255;
export const TTL_SECONDS_MAX = 315_360_000;
const LONE_SURROGATE = /\p{Surrogate}/u;
const utf8 = new TextEncoder();
const MEMBER_STATES = ["active", "joining", "leaving"] as const;
const CHANGE_TYPES = ["join", "leave", "replace"] as const;
const CHANGE_PHASES = ["transfer", "flipped"] as const;

/** Returns the same value, now known to be a ring. Throws RingInvalid. */
export function checkRing(value: unknown): Ring {
  const ring = record(value, "document");
  // This check comes first, because another format may have quite different fields.
  if (ring["format"] !== 1) {
    throw new RingInvalid(
      "format",
      `${show(ring["format"])}, this version reads format 1 only; upgrade this node`,
    );
  }
  const clusterId = ring["clusterId"];
  if (typeof clusterId !== "string" || !CLUSTER_ID.test(clusterId)) {
    throw new RingInvalid("clusterId", `${show(clusterId)} is not 1 to 63 characters of a-z, 0-9 and "-"`);
  }
  whole(ring["generation"], "generation", { min: 0 });
  const epoch = whole(ring["epoch"], "epoch", { min: 1 });
  whole(ring["featureLevel"], "featureLevel", { min: 1 });
  const { partitions } = checkParameters(ring["parameters"]);
  const memberCount = checkMembers(ring["members"]);
  checkOwners(ring["owners"], "owners", { partitions, memberCount });
  whole(ring["acceptsFrom"], "acceptsFrom", { min: 1, max: epoch });
  if (ring["change"] !== null) checkChangeFields(ring["change"], { partitions, memberCount });
  checkStates(value as Ring);
  checkDeparted(value as Ring);
  if (ring["buckets"] !== undefined) checkBuckets(ring["buckets"]);
  return value as Ring;
}

/** Checks that the states of the members match the change. */
function checkStates({ change, members, owners }: Ring): void {
  if (change === null) {
    const odd = members.findIndex(({ state }) => state !== "active");
    if (odd >= 0) throw new RingInvalid(`members[${odd}].state`, "is not active, and no change is under way");
    return;
  }
  const early = owners.findIndex((owner) => members[owner]!.state === "joining");
  if (early >= 0) throw new RingInvalid(`owners[${early}]`, "is a member that only joins");
  const late = change.nextOwners.findIndex((owner) => members[owner]!.state === "leaving");
  if (late >= 0) throw new RingInvalid(`change.nextOwners[${late}]`, "is a member that leaves");
  if (members.every(({ state }) => state === "active"))
    throw new RingInvalid("members", "neither join nor leave, though a change is under way");
}

/** Throws RingInvalid, which names the field. */
function checkDeparted({ departed, members }: Ring): void {
  if (departed === undefined) return;
  if (!Array.isArray(departed) || departed.length === 0)
    throw new RingInvalid("departed", "is no list of node ids, or an empty one");
  const listed = new Set(members.map(({ id }) => id));
  const ids: readonly unknown[] = departed;
  ids.forEach((id, i) => {
    if (!isNodeId(id)) throw new RingInvalid(`departed[${i}]`, "is no node id");
    if (listed.has(id)) throw new RingInvalid(`departed[${i}]`, `${id} is a member`);
    if (i > 0 && departed[i - 1]! >= id)
      throw new RingInvalid(`departed[${i}]`, `${id} is not in ascending order`);
  });
}

/** Throws RingInvalid unless this is the list of a ring with bucket settings. */
export function checkBuckets(value: unknown): readonly BucketSettings[] {
  const list = array(value, "buckets");
  if (list.length === 0) throw new RingInvalid("buckets", "is empty, and must be left out then");
  if (list.length > BUCKETS_MAX) throw new RingInvalid("buckets", `${list.length} exceed ${BUCKETS_MAX}`);
  const names = list.map((entry, i) => bucketSettings(entry, `buckets[${i}]`).name);
  const again = names.findIndex((name, i) => names.indexOf(name) < i);
  if (again >= 0) throw new RingInvalid(`buckets[${again}].name`, `${show(names[again])} is there twice`);
  return value as readonly BucketSettings[];
}

function bucketSettings(value: unknown, field: string): BucketSettings {
  const { name, ttlSeconds, maxAgeSeconds, conflicts } = record(value, field);
  const bytes = typeof name === "string" && !LONE_SURROGATE.test(name) ? utf8.encode(name).length : 0;
  if (bytes === 0 || bytes > BUCKET_BYTES_MAX)
    throw new RingInvalid(`${field}.name`, `${show(name)} is not a text of 1 to ${BUCKET_BYTES_MAX} bytes`);
  if (conflicts !== undefined) oneOf(conflicts, `${field}.conflicts`, ["latest"]);
  if (ttlSeconds !== undefined) whole(ttlSeconds, `${field}.ttlSeconds`, { min: 1, max: TTL_SECONDS_MAX });
  if (maxAgeSeconds === undefined) return value as BucketSettings;
  if (ttlSeconds === undefined) throw new RingInvalid(`${field}.maxAgeSeconds`, "needs ttlSeconds beside it");
  whole(maxAgeSeconds, `${field}.maxAgeSeconds`, { min: ttlSeconds as number, max: TTL_SECONDS_MAX });
  return value as BucketSettings;
}

/** Throws RingInvalid unless this version can serve a ring with these parameters. */
export function checkParameters(value: unknown): RingParameters {
  const given = record(value, "parameters");
  const partitions = whole(given["partitions"], "parameters.partitions", { min: 8, max: 65_536 });
  if (!Number.isInteger(Math.log2(partitions))) {
    throw new RingInvalid("parameters.partitions", `${partitions} is not a power of two`);
  }
  whole(given["replicas"], "parameters.replicas", { min: 1, max: 7 });
  oneOf(given["hash"], "parameters.hash", ["md5"]);
  if (given["leafFormat"] !== 1)
    throw new RingInvalid("parameters.leafFormat", `${show(given["leafFormat"])} is not 1`);
  return value as RingParameters;
}

function checkMembers(value: unknown): number {
  const list = array(value, "members");
  if (list.length === 0) throw new RingInvalid("members", "names nobody");
  if (list.length > MEMBERS_MAX) throw new RingInvalid("members", `${list.length} exceed ${MEMBERS_MAX}`);
  const ids = list.map((entry, i) => member(entry, `members[${i}]`).id);
  ids.forEach((id, i) => {
    const before = ids[i - 1] ?? "";
    if (before === id) throw new RingInvalid(`members[${i}].id`, `${id} is there twice`);
    if (before > id) throw new RingInvalid(`members[${i}].id`, `${id} is not in ascending order`);
  });
  return list.length;
}

function member(value: unknown, field: string): RingMember {
  const given = record(value, field);
  const id = text(given["id"], `${field}.id`);
  try {
    parseNodeId(id);
  } catch (error) {
    throw new RingInvalid(`${field}.id`, error instanceof Error ? error.message : "not a node id");
  }
  text(given["zone"], `${field}.zone`);
  oneOf(given["state"], `${field}.state`, MEMBER_STATES);
  const { ringStore } = given;
  if (typeof ringStore !== "string" || !RING_STORE.test(ringStore))
    throw new RingInvalid(`${field}.ringStore`, `${show(ringStore)} is not 16 hex digits`);
  return value as RingMember;
}

interface Sizes {
  readonly partitions: number;
  readonly memberCount: number;
}

function checkOwners(value: unknown, field: string, { partitions, memberCount }: Sizes): void {
  const list = array(value, field);
  if (list.length !== partitions)
    throw new RingInvalid(field, `${list.length} owners for ${partitions} partitions`);
  list.forEach((owner, i) => whole(owner, `${field}[${i}]`, { min: 0, max: memberCount - 1 }));
}

function checkChangeFields(value: unknown, sizes: Sizes): void {
  const given = record(value, "change");
  if (!CHANGE_ID.test(text(given["changeId"], "change.changeId")))
    throw new RingInvalid("change.changeId", 'is not 1 to 128 letters, digits, ".", "_" and "-"');
  oneOf(given["type"], "change.type", CHANGE_TYPES);
  oneOf(given["phase"], "change.phase", CHANGE_PHASES);
  checkOwners(given["nextOwners"], "change.nextOwners", sizes);
}

function record(value: unknown, field: string): Record<string, unknown> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    throw new RingInvalid(field, `${show(value)} is not an object`);
  }
  return value as Record<string, unknown>;
}

function array(value: unknown, field: string): readonly unknown[] {
  if (!Array.isArray(value)) throw new RingInvalid(field, `${show(value)} is not an array`);
  return value;
}

function text(value: unknown, field: string): string {
  if (typeof value !== "string") throw new RingInvalid(field, `${show(value)} is not a string`);
  if (value.length > TEXT_LENGTH_MAX) {
    throw new RingInvalid(field, `${value.length} characters exceed ${TEXT_LENGTH_MAX}`);
  }
  return value;
}

function whole(
  value: unknown,
  field: string,
  { min, max = Number.MAX_SAFE_INTEGER }: { min: number; max?: number },
): number {
  if (!Number.isSafeInteger(value) || (value as number) < min || (value as number) > max) {
    throw new RingInvalid(field, `${show(value)} is not a whole number from ${min} to ${max}`);
  }
  return value as number;
}

function oneOf(value: unknown, field: string, allowed: readonly string[]): void {
  if (typeof value !== "string" || !allowed.includes(value)) {
    throw new RingInvalid(field, `${show(value)} is not one of ${allowed.join(", ")}`);
  }
}

/** The value for an error message. It may be anything, so it is cut short. */
function show(value: unknown): string {
  const shown = JSON.stringify(value) ?? "undefined";
  return shown.length > 80 ? `${shown.slice(0, 80)}…` : shown;
}
