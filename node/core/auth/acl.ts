import * as Type from "typebox/type";
import { dictionary, InvalidField, quote, stringWhere, validator } from "../codec/schema.ts";
import { isBucketName } from "../ring/document.ts";
import { MAX_BUCKET_BYTES } from "../ring/ring.ts";
import { stemLength } from "../version/kind.ts";

const utf8 = new TextEncoder();

/** The cluster-wide access control list (ACL), as administrators read and write it. */
export interface AccessRules {
  /** The permissions of unauthenticated requests, in every bucket. */
  readonly anonymous: Anonymous;
  readonly users: Readonly<Record<string, AccessUser>>;
}

/** In ascending order: "write" includes "read". */
export const ANONYMOUS_LEVELS = ["none", "read", "write"] as const;
export type Anonymous = (typeof ANONYMOUS_LEVELS)[number];
export type Permission = "read" | "write";

export interface AccessUser {
  /** Any of them is accepted, so that a password can be rotated without downtime. */
  readonly passwords: readonly AccessPassword[];
  readonly buckets: readonly BucketPermissions[];
  /** The permission on the admin API, where "write" includes "read". It grants no access to buckets. */
  readonly admin?: Permission;
}

export interface AccessPassword {
  /** The hex SHA-256 of the password. A fast hash suffices because passwords are long and random. */
  readonly sha256: string;
  /** ISO 8601 in UTC. Without it, the password is valid until it is removed. */
  readonly expiresAt?: string;
}

export interface BucketPermissions {
  /**
   * A bucket name, or a prefix followed by `*`. A prefix is compared with the bucket's name without its kind suffix.
   * For example, `carts.doc` counts as `carts`, so `carts.*` does not match it.
   */
  readonly name: string;
  readonly permissions: readonly Permission[];
}

/** The identity on whose behalf a request runs. */
export class Principal {
  /** Empty for an unauthenticated request. */
  readonly name: string;
  /** Undefined unless this is an administrator. */
  readonly admin: Permission | undefined;
  readonly #grants: readonly Grant[];

  constructor(name: string, buckets: readonly BucketPermissions[], admin?: Permission) {
    this.name = name;
    this.admin = admin;
    this.#grants = buckets.map(toGrant);
  }

  /** `bucket` is the bucket's name, or undefined if the request concerns all buckets. */
  hasPermission(permission: Permission, bucket: Uint8Array | undefined): boolean {
    return this.#grants.some((grant) => grant[permission] && matchesBucket(grant, bucket));
  }
}

/** The message for a missing permission. It reveals nothing about what is stored. */
export function explainDenial(user: string, permission: Permission, bucket: Uint8Array | undefined): string {
  const who = user === "" ? "a client without credentials" : `user ${user}`;
  const where =
    bucket === undefined ? "all buckets" : `bucket ${JSON.stringify(new TextDecoder().decode(bucket))}`;
  const fix =
    user === ""
      ? "authenticate as a user who has it"
      : "with the operator, see the DynamoUser and, under a quota, the DynamoBucket; otherwise, use `dynamokv user set`";
  return `permission denied: ${who} has no ${permission} permission on ${where}; ${fix}`;
}

/** The result of a successful authentication. */
export interface Authentication {
  readonly principal: Principal;
  /** When the password expires, in milliseconds since the Unix epoch, or Infinity. */
  readonly untilMs: number;
}

/** An immutable, compiled form of one ACL version, used for authentication and authorization. */
export class Access {
  /** The principal for unauthenticated requests, or undefined if they have no permissions. */
  readonly anonymous: Principal | undefined;
  /** The built-in user (common/api/credentials.ts). */
  readonly cluster = new Principal("cluster", allBuckets("write"));
  readonly #users: ReadonlyMap<string, { passwords: readonly AccessPassword[]; principal: Principal }>;

  constructor({ anonymous, users }: AccessRules) {
    this.anonymous = anonymous === "none" ? undefined : new Principal("", allBuckets(anonymous));
    this.#users = new Map(
      Object.entries(users).map(([name, { passwords, buckets, admin }]) => [
        name,
        { passwords, principal: new Principal(name, buckets, admin) },
      ]),
    );
  }

  hasUser(name: string): boolean {
    return this.#users.has(name);
  }

  /** `sha256` is the hex hash of the presented password. Returns undefined if the credentials are invalid. */
  authenticate(name: string, sha256: string, nowMs: number): Authentication | undefined {
    const user = this.#users.get(name);
    const expiries = user?.passwords.filter((password) => password.sha256 === sha256).map(expiryMs) ?? [];
    const untilMs = Math.max(...expiries, -Infinity);
    return user === undefined || untilMs <= nowMs ? undefined : { principal: user.principal, untilMs };
  }
}

function allBuckets(permission: Exclude<Anonymous, "none">): readonly BucketPermissions[] {
  return [{ name: "*", permissions: permission === "write" ? ["read", "write"] : ["read"] }];
}

interface Grant {
  readonly read: boolean;
  readonly write: boolean;
  readonly bytes: Uint8Array;
  /** Whether `bytes` is a prefix rather than an exact name. */
  readonly isPrefix: boolean;
}

function toGrant({ name, permissions }: BucketPermissions): Grant {
  const isPrefix = name.endsWith("*");
  const bytes = utf8.encode(isPrefix ? name.slice(0, -1) : name);
  return { read: permissions.includes("read"), write: permissions.includes("write"), bytes, isPrefix };
}

function matchesBucket({ bytes, isPrefix }: Grant, bucket: Uint8Array | undefined): boolean {
  if (bucket === undefined) return isPrefix && bytes.length === 0;
  if (isPrefix ? bucket.length < bytes.length : bucket.length !== bytes.length) return false;
  for (let i = 0; i < bytes.length; i++) if (bucket[i] !== bytes[i]) return false;
  return !isPrefix || bytes.length === 0 || bytes.length <= stemLength(bucket);
}

/** Whether `outer` matches every bucket that `inner` does. Both are names as in BucketPermissions. */
export function containsPattern(outer: string, inner: string): boolean {
  if (!outer.endsWith("*")) return outer === inner;
  if (inner.endsWith("*")) return inner.slice(0, -1).startsWith(outer.slice(0, -1));
  return matchesBucket(toGrant({ name: outer, permissions: [] }), utf8.encode(inner));
}

/** In milliseconds since the Unix epoch, or Infinity. */
export function expiryMs({ expiresAt }: AccessPassword): number {
  return expiresAt === undefined ? Infinity : (parseUtcMs(expiresAt) ?? -Infinity);
}

export class AccessInvalid extends InvalidField {
  override name = "AccessInvalid";
}

/** The limit for the rules as JSON. */
export const MAX_ACCESS_BYTES = 1024 * 1024;
/** Per user. */
export const MAX_BUCKET_PATTERNS = 256;
/** Per user. */
export const MAX_PASSWORDS = 8;
/** The built-in user, whose password is derived from the cluster secret (common/api/credentials.ts). */
const CLUSTER_USER = "cluster";
const USER_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,319}$/;
export const PERMISSIONS = ["read", "write"] as const;

/** Unknown fields are rejected, because ignoring a restriction from a newer version would grant access. */
export const strict = { additionalProperties: false };

const passwordSchema = Type.Object(
  {
    sha256: stringWhere(/^[0-9a-f]{64}$/, "the SHA-256 of a password, as 64 hex digits"),
    expiresAt: Type.Optional(
      stringWhere((text) => parseUtcMs(text) !== undefined, "a time in UTC, such as 2030-01-31T10:00:00Z"),
    ),
  },
  strict,
);

const bucketPermissionsSchema = Type.Object(
  {
    name: stringWhere(
      (name) => name === "*" || isBucketName(name.replace(/\*$/, "")),
      `1 to ${MAX_BUCKET_BYTES} bytes of UTF-8, or a prefix followed by "*"`,
    ),
    permissions: Type.Array(Type.Enum([...PERMISSIONS]), { minItems: 1, maxItems: 2 }),
  },
  strict,
);

export const userSchema = Type.Object(
  {
    passwords: Type.Array(passwordSchema, { minItems: 1, maxItems: MAX_PASSWORDS }),
    buckets: Type.Array(bucketPermissionsSchema, { maxItems: MAX_BUCKET_PATTERNS }),
    admin: Type.Optional(Type.Enum([...PERMISSIONS])),
  },
  strict,
);

export const anonymousSchema = Type.Enum([...ANONYMOUS_LEVELS]);
const checkRuleFields = validator(
  Type.Object({ anonymous: anonymousSchema, users: dictionary(userSchema) }, strict),
  AccessInvalid,
);

/** Validates the rules and returns them in canonical form. Throws AccessInvalid. */
export function checkAccessRules(value: unknown): AccessRules {
  return canonicalize(checkRuleFields(value));
}

/** Validates the user names, and sorts users, fields and permissions so that equal rules have equal bytes. */
function canonicalize({ anonymous, users }: AccessRules): AccessRules {
  const entries = Object.entries(users)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([userName, { passwords, buckets, admin }]): [string, AccessUser] => [
      checkUserName(userName),
      {
        passwords: passwords.map(({ sha256, expiresAt }) =>
          expiresAt === undefined ? { sha256 } : { sha256, expiresAt },
        ),
        buckets: buckets.map(({ name, permissions }) => ({
          name,
          permissions: PERMISSIONS.filter((permission) => permissions.includes(permission)),
        })),
        ...adminField(admin),
      },
    ]);
  return { anonymous, users: Object.fromEntries(entries) };
}

/** In canonical form, a user who is not an administrator has no `admin` field. */
export function adminField(admin: Permission | undefined): Pick<AccessUser, "admin"> {
  return admin === undefined ? {} : { admin };
}

function checkUserName(name: string): string {
  if (name === CLUSTER_USER)
    throw new AccessInvalid("users", `the name ${CLUSTER_USER} is reserved for the built-in user`);
  if (USER_NAME.test(name)) return name;
  const rule = '1 to 320 letters, digits, ".", "_" and "-", starting with a letter or digit';
  throw new AccessInvalid("users", `invalid user name ${quote(name)}: must be ${rule}`);
}

/** ISO 8601 timestamps are parsed by hand, because the core does not use `Date`. */
const UTC_TIME = /^(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,3}))?Z$/;
const DAY_MS = 86_400_000;

/**
 * Returns milliseconds since the Unix epoch, or undefined unless the text is a valid ISO 8601 time in UTC.
 */
export function parseUtcMs(text: string): number | undefined {
  const match = UTC_TIME.exec(text);
  if (match === null) return undefined;
  const [year, month, day, hour, minute, second] = match.slice(1, 7).map(Number) as DateTimeFields;
  if (month < 1 || month > 12 || day < 1 || hour > 23 || minute > 59 || second > 59) return undefined;
  const first = daysUntil(year, month);
  if (day > daysUntil(month === 12 ? year + 1 : year, (month % 12) + 1) - first) return undefined;
  const seconds = (hour * 60 + minute) * 60 + second;
  return (first + day - 1) * DAY_MS + seconds * 1_000 + Number((match[7] ?? "").padEnd(3, "0"));
}

type DateTimeFields = [number, number, number, number, number, number];

/** Days from 1970 to the first of the month. Years start in March here, so that the leap day comes last. */
function daysUntil(year: number, month: number): number {
  const marchYear = month > 2 ? year : year - 1;
  const months = (month + 9) % 12;
  const leapDays = Math.floor(marchYear / 4) - Math.floor(marchYear / 100) + Math.floor(marchYear / 400);
  // From March on, every five months have 153 days, alternating between 31 and 30.
  return marchYear * 365 + leapDays + Math.floor((153 * months + 2) / 5) - DAYS_BEFORE_1970;
}

/** Counted from March 1 of year 0. */
const DAYS_BEFORE_1970 = 719_468;
