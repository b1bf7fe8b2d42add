import { MalformedBytes } from "../codec/bytes.ts";
import { parseBoundedJson } from "../codec/json.ts";
import type { Digester } from "../ports/runtime.ts";

/** Somebody whose requests are let in. */
export class Caller {
  /** Empty for a request without credentials. */
  readonly name: string;
  readonly #grants: readonly Grant[];

  constructor(name: string, buckets: readonly BucketRights[]) {
    this.name = name;
    this.#grants = buckets.map(grantOf);
  }

  /** `bucket`: the bytes of its name. Undefined if the request is about all buckets. */
  may(right: Right, bucket: Uint8Array | undefined): boolean {
    return this.#grants.some((grant) => grant[right] && isNamedBy(grant, bucket));
  }
}

/** A user whose password was right. */
export interface SignedIn {
  readonly caller: Caller;
  /** When the password ends, in milliseconds since 1970. It may be infinite. */
  readonly untilMs: number;
}

/**
 * Decides who may do what, by one state of the access document. It never changes: another state of the
 * document makes another `Access`.
 */
export class Access {
  /** What requests without credentials may do. Undefined if they may do nothing. */
  readonly anonymous: Caller | undefined;
  /** The user that always exists (common/api/credentials.ts). */
  readonly cluster = new Caller("cluster", everywhere("write"));
  readonly #users: ReadonlyMap<string, { passwords: readonly AccessPassword[]; caller: Caller }>;

  constructor({ anonymous, users }: AccessRules) {
    this.anonymous = anonymous === "none" ? undefined : new Caller("", everywhere(anonymous));
    this.#users = new Map(
      Object.entries(users).map(([name, { passwords, buckets }]) => [
        name,
        { passwords, caller: new Caller(name, buckets) },
      ]),
    );
  }

  /** `sha256`: of the password that was shown, in hex. Undefined if the user or the password is unknown. */
  signIn(name: string, sha256: string, nowMs: number): SignedIn | undefined {
    const user = this.#users.get(name);
    const ends = user?.passwords.filter((password) => password.sha256 === sha256).map(endOf) ?? [];
    const untilMs = Math.max(...ends, -Infinity);
    return user === undefined || untilMs <= nowMs ? undefined : { caller: user.caller, untilMs };
  }
}

function everywhere(right: Exclude<Anonymous, "none">): readonly BucketRights[] {
  return [{ name: "*", can: right === "write" ? ["read", "write"] : ["read"] }];
}

interface Grant {
  readonly read: boolean;
  readonly write: boolean;
  readonly bytes: Uint8Array;
  /** Whether names may go on after `bytes`. */
  readonly isPrefix: boolean;
}

const utf8 = new TextEncoder();

function grantOf({ name, can }: BucketRights): Grant {
  const isPrefix = name.endsWith("*");
  const bytes = utf8.encode(isPrefix ? name.slice(0, -1) : name);
  return { read: can.includes("read"), write: can.includes("write"), bytes, isPrefix };
}

function isNamedBy({ bytes, isPrefix }: Grant, bucket: Uint8Array | undefined): boolean {
  if (bucket === undefined) return isPrefix && bytes.length === 0;
  if (isPrefix ? bucket.length < bytes.length : bucket.length !== bytes.length) return false;
  for (let i = 0; i < bytes.length; i++) if (bucket[i] !== bytes[i]) return false;
  return true;
}

function endOf({ until }: AccessPassword): number {
  return until === undefined ? Infinity : (utcMs(until) ?? -Infinity);
}

/**
 * Who may read and write what, as one document for the whole cluster. Each change gives it the next version.
 * acl.ts checks one that comes from outside.
 */
export interface AccessDocument extends AccessRules {
  /** From 1 on. */
  readonly version: number;
}

export interface AccessRules {
  /** What a request without credentials may do, in every bucket. */
  readonly anonymous: Anonymous;
  readonly users: Readonly<Record<string, AccessUser>>;
}

/** "write": read and write. */
export type Anonymous = "none" | "read" | "write";
export type Right = "read" | "write";

export interface AccessUser {
  /** Each of them is good. So a password is replaced without a gap. */
  readonly passwords: readonly AccessPassword[];
  readonly buckets: readonly BucketRights[];
}

export interface AccessPassword {
  /** Of the password, in hex. Passwords are long and random, so that a fast hash protects them. */
  readonly sha256: string;
  /** ISO 8601, in UTC. Without it, the password is good until it is removed. */
  readonly until?: string;
}

export interface BucketRights {
  /** The name of a bucket, or the beginning of names before one final `*`. */
  readonly name: string;
  readonly can: readonly Right[];
}

/** Names one state of the document. Nodes gossip it. */
export interface AccessStamp {
  readonly version: number;
  readonly hash: string;
}

/** Positive if `a` is the later state. Two nodes may give out one version. Then the greater hash wins. */
export function compareAccess(a: AccessStamp, b: AccessStamp): number {
  return a.version - b.version || (a.hash < b.hash ? -1 : a.hash === b.hash ? 0 : 1);
}

/** Equal documents have equal bytes, if acl.ts has made both. */
export function accessBytes(document: AccessDocument): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(document));
}

export function stampOfAccess(document: AccessDocument, hash: Digester): AccessStamp {
  const digest = Array.from(hash.md5(accessBytes(document)), (byte) => byte.toString(16).padStart(2, "0"));
  return { version: document.version, hash: digest.join("") };
}

/**
 * Checks an access document that comes from a person, a peer or a file. The result is a new object, with
 * its fields and users in a fixed order. A field that this version does not know is refused: it could be a
 * restriction, and must not be passed over.
 */
export class AccessInvalid extends Error {
  /** `field`: its path, such as "users.shop.buckets[2].name". */
  constructor(field: string, problem: string) {
    super(`${field}: ${problem}`);
    this.name = "AccessInvalid";
  }
}

export const ACCESS_BYTES_MAX = 1024 * 1024;
/** It always exists, with a password made from the cluster secret (common/api/credentials.ts). */
const CLUSTER_USER = "cluster";
const USER_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,319}$/;
const SHA256 = /^[0-9a-f]{64}$/;
const PASSWORDS_MAX = 8;
const BUCKETS_MAX = 256;
/** As common/api/http.ts has it for clients. */
const BUCKET_BYTES_MAX = 255;
const VERSION_MAX = 2 ** 52;
const LONE_SURROGATE = /\p{Surrogate}/u;

/** Throws AccessInvalid. */
export function parseAccess(bytes: Uint8Array): AccessDocument {
  if (bytes.length > ACCESS_BYTES_MAX)
    throw new AccessInvalid("the document", `${bytes.length} bytes exceed ${ACCESS_BYTES_MAX}`);
  try {
    return checkAccess(parseBoundedJson(bytes));
  } catch (error) {
    if (error instanceof MalformedBytes) throw new AccessInvalid("the document", error.message);
    throw error;
  }
}

/** Throws AccessInvalid. */
export function checkAccess(value: unknown): AccessDocument {
  const { version, ...rules } = objectIn(value, "the document");
  if (!Number.isSafeInteger(version) || (version as number) < 1 || (version as number) > VERSION_MAX)
    throw new AccessInvalid("version", `${show(version)} is not a whole number from 1 on`);
  return { version: version as number, ...checkAccessRules(rules) };
}

/** Throws AccessInvalid. */
export function checkAccessRules(value: unknown): AccessRules {
  const { anonymous, users } = fields(value, "the document", ["anonymous", "users"]);
  if (anonymous !== "none" && anonymous !== "read" && anonymous !== "write")
    throw new AccessInvalid("anonymous", `${show(anonymous)} is not none, read or write`);
  const checked = Object.entries(objectIn(users, "users"))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, user]): [string, AccessUser] => [userName(name), checkUser(user, `users.${name}`)]);
  return { anonymous, users: Object.fromEntries(checked) };
}

function userName(name: string): string {
  if (name === CLUSTER_USER)
    throw new AccessInvalid("users", `${CLUSTER_USER} always exists, and cannot be described here`);
  if (USER_NAME.test(name)) return name;
  const rule = `1 to 320 letters, digits, ".", "_" and "-" that begin with a letter or digit`;
  throw new AccessInvalid("users", `the name ${show(name)} is not ${rule}`);
}

function checkUser(value: unknown, field: string): AccessUser {
  const user = fields(value, field, ["passwords", "buckets"]);
  const passwords = listIn(user["passwords"], `${field}.passwords`, { min: 1, max: PASSWORDS_MAX });
  const buckets = listIn(user["buckets"], `${field}.buckets`, { min: 0, max: BUCKETS_MAX });
  return {
    passwords: passwords.map((password, i) => checkPassword(password, `${field}.passwords[${i}]`)),
    buckets: buckets.map((bucket, i) => checkBucket(bucket, `${field}.buckets[${i}]`)),
  };
}

function checkPassword(value: unknown, field: string): AccessPassword {
  const { sha256, until } = fields(value, field, ["sha256", "until"]);
  if (typeof sha256 !== "string" || !SHA256.test(sha256))
    throw new AccessInvalid(`${field}.sha256`, "is not the SHA-256 of a password, as 64 hex digits");
  if (until === undefined) return { sha256 };
  if (typeof until !== "string" || utcMs(until) === undefined)
    throw new AccessInvalid(
      `${field}.until`,
      `${show(until)} is not a time in UTC, such as 2030-01-31T10:00:00Z`,
    );
  return { sha256, until };
}

function checkBucket(value: unknown, field: string): BucketRights {
  const { name, can } = fields(value, field, ["name", "can"]);
  const bytes = typeof name === "string" && !LONE_SURROGATE.test(name) ? utf8.encode(name).length : 0;
  // The final star is no byte of a name.
  const bytesMax = BUCKET_BYTES_MAX + (typeof name === "string" && name.endsWith("*") ? 1 : 0);
  if (bytes === 0 || bytes > bytesMax)
    throw new AccessInvalid(`${field}.name`, `${show(name)} is not a text of 1 to ${BUCKET_BYTES_MAX} bytes`);
  const rights = listIn(can, `${field}.can`, { min: 1, max: 2 });
  const odd = rights.find((right) => right !== "read" && right !== "write");
  if (odd !== undefined) throw new AccessInvalid(`${field}.can`, `${show(odd)} is neither read nor write`);
  return {
    name: name as string,
    can: (["read", "write"] as const).filter((right) => rights.includes(right)),
  };
}

function fields(value: unknown, field: string, known: readonly string[]): Record<string, unknown> {
  const given = objectIn(value, field);
  const unknown = Object.keys(given).find((name) => !known.includes(name));
  if (unknown === undefined) return given;
  throw new AccessInvalid(field, `has an unknown field ${show(unknown)}; it has ${known.join(" and ")}`);
}

function objectIn(value: unknown, field: string): Record<string, unknown> {
  if (typeof value === "object" && value !== null && !Array.isArray(value))
    return value as Record<string, unknown>;
  throw new AccessInvalid(field, value === undefined ? "is missing" : `${show(value)} is not an object`);
}

function listIn(
  value: unknown,
  field: string,
  { min, max }: { min: number; max: number },
): readonly unknown[] {
  if (Array.isArray(value) && value.length >= min && value.length <= max) return value;
  throw new AccessInvalid(field, `is not a list of ${min} to ${max}`);
}

/** It may be anything, so it is cut short. */
function show(value: unknown): string {
  const shown = JSON.stringify(value) ?? "undefined";
  return shown.length > 80 ? `${shown.slice(0, 80)}…` : shown;
}

/** A time as people write it, without the machine's calendar: the core has no `Date`. */
const UTC_TIME = /^(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,3}))?Z$/;
const DAY_MS = 86_400_000;

/** Milliseconds since 1970. Undefined unless the text is ISO 8601 in UTC, and that day exists. */
export function utcMs(text: string): number | undefined {
  const parts = UTC_TIME.exec(text);
  if (parts === null) return undefined;
  const [year, month, day, hour, minute, second] = parts.slice(1, 7).map(Number) as Six;
  if (month < 1 || month > 12 || day < 1 || hour > 23 || minute > 59 || second > 59) return undefined;
  const first = daysUntil(year, month);
  if (day > daysUntil(month === 12 ? year + 1 : year, (month % 12) + 1) - first) return undefined;
  const seconds = (hour * 60 + minute) * 60 + second;
  return (first + day - 1) * DAY_MS + seconds * 1_000 + Number((parts[7] ?? "").padEnd(3, "0"));
}

type Six = [number, number, number, number, number, number];

/** From 1970 to the first day of the month. Years begin in March here, so that a leap day is the last one. */
function daysUntil(year: number, month: number): number {
  const marchYear = month > 2 ? year : year - 1;
  const months = (month + 9) % 12;
  const leapDays = Math.floor(marchYear / 4) - Math.floor(marchYear / 100) + Math.floor(marchYear / 400);
  // Five months have 153 days, in turns of 31 and 30.
  return marchYear * 365 + leapDays + Math.floor((153 * months + 2) / 5) - DAYS_BEFORE_1970;
}

/** From March of the year 0. */
const DAYS_BEFORE_1970 = 719_468;
