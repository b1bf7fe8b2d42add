import * as Type from "typebox/type";
import { toHex } from "../codec/bytes.ts";
import { dictionary, integer, parseDocument, randomIdSchema, validator } from "../codec/schema.ts";
import type { Digester } from "../ports/runtime.ts";
import {
  AccessInvalid,
  type AccessPassword,
  type AccessRules,
  type AccessUser,
  adminField,
  ANONYMOUS_LEVELS,
  type Anonymous,
  anonymousSchema,
  type BucketPermissions,
  containsPattern,
  expiryMs,
  MAX_BUCKET_PATTERNS,
  MAX_PASSWORDS,
  PERMISSIONS,
  strict,
  userSchema,
} from "./acl.ts";

/**
 * The replicated form of the ACL. Any node may update it without a majority, so documents are merged rather
 * than chosen between.
 *
 * Each setting that can be changed separately is a multi-value register: the anonymous permission, and each user's
 * existence, passwords and permissions. An update replaces the writes that it has seen, so a register holds several
 * only if they are concurrent, and the rules then allow only what all of them allow. The exception is a new password,
 * which is kept because the authors of concurrent writes cannot have revoked it. No tombstones are needed: if a
 * document lacks a write that its `vector` covers, the write was replaced or removed.
 *
 * Invariant: a revocation is never undone by a change whose author had not seen it, and concurrent changes to
 * different settings all take effect.
 */
export interface AclDocument {
  /** The number of updates that the document includes, by actor. An actor is one process of one node. */
  readonly vector: Readonly<Record<string, number>>;
  readonly anonymous: Register<Anonymous>;
  readonly users: Readonly<Record<string, UserRegisters>>;
}

interface UserRegisters {
  /** Written only when the user is added, so that a concurrent change to the other registers cannot undo a removal. */
  readonly exists: Register<true>;
  readonly passwords: Register<AccessUser["passwords"]>;
  /** The write that added each password (`additionOf`). It remains until an update removes that password. */
  readonly additions: Register<string>;
  readonly buckets: readonly PermissionsWrite[];
}

/** The admin permission is written with the buckets, so that it never passes to another user of that name. */
type PermissionsWrite = Write<AccessUser["buckets"]> & Pick<AccessUser, "admin">;

/** Writes that no update has replaced, in the order of `sortWrites`. */
type Register<Value> = readonly Write<Value>[];

interface Write<Value> {
  readonly actor: string;
  readonly counter: number;
  readonly value: Value;
}

/** Identifies a document in gossip. */
export interface AccessVersion {
  /** The number of updates that it includes. Different documents can have the same number. */
  readonly version: number;
  readonly hash: string;
}

export const EMPTY_ACL: AclDocument = { vector: {}, anonymous: [], users: {} };
const NO_USER: UserRegisters = { exists: [], passwords: [], additions: [], buckets: [] };

/**
 * Returns the document whose rules are `rules`, which must be in canonical form. Only the settings that differ are
 * written. `document` must include all earlier updates of `actor`.
 */
export function updateDocument(document: AclDocument, rules: AccessRules, actor: string): AclDocument {
  const counter = (document.vector[actor] ?? 0) + 1;
  const write = <Value>(value: Value): Register<Value> => [{ actor, counter, value }];
  const users = Object.entries(rules.users).map(([name, user]): [string, UserRegisters] => {
    const { passwords, buckets, admin } = user;
    const registers = registersOf(document, name);
    const current = resolveUser(registers);
    const exists = current === undefined ? write<true>(true) : registers.exists;
    const additions = [...new Set(passwords.map(({ sha256 }) => sha256))].flatMap((sha256) => {
      const addition = additionOf(sha256, exists);
      const isNew = current?.passwords.some((each) => each.sha256 === sha256) !== true;
      return isNew ? write(addition) : registers.additions.filter(({ value }) => value === addition);
    });
    return [
      name,
      {
        exists,
        passwords: isEqual(passwords, current?.passwords) ? registers.passwords : write(passwords),
        additions: sortWrites(additions),
        buckets:
          isEqual(buckets, current?.buckets) && admin === current?.admin
            ? registers.buckets
            : [{ actor, counter, value: buckets, ...adminField(admin) }],
      },
    ];
  });
  return {
    vector: sortedRecord(Object.entries({ ...document.vector, [actor]: counter })),
    anonymous: resolveAnonymous(document) === rules.anonymous ? document.anonymous : write(rules.anonymous),
    users: sortedRecord(users),
  };
}

/** Commutative, associative and idempotent, so nodes converge in whatever order they exchange documents. */
export function mergeAclDocuments(a: AclDocument, b: AclDocument): AclDocument {
  const isSeenBy = ({ vector }: AclDocument, { actor, counter }: Write<unknown>): boolean =>
    counter <= (vector[actor] ?? 0);
  const merge = <W extends Write<unknown>>(inA: readonly W[], inB: readonly W[]): readonly W[] =>
    sortWrites([
      ...inA.filter((write) => !isSeenBy(b, write) || inB.some((other) => isEqual(other, write))),
      ...inB.filter((write) => !isSeenBy(a, write)),
    ]);
  const users = Object.keys({ ...a.users, ...b.users }).map((name): [string, UserRegisters] => {
    const [inA, inB] = [registersOf(a, name), registersOf(b, name)];
    return [
      name,
      {
        exists: merge(inA.exists, inB.exists),
        passwords: merge(inA.passwords, inB.passwords),
        additions: merge(inA.additions, inB.additions),
        buckets: merge(inA.buckets, inB.buckets),
      },
    ];
  });
  const actors = Object.keys({ ...a.vector, ...b.vector });
  return {
    vector: sortedRecord(
      actors.map((actor) => [actor, Math.max(a.vector[actor] ?? 0, b.vector[actor] ?? 0)]),
    ),
    anonymous: merge(a.anonymous, b.anonymous),
    users: sortedRecord(users.filter(([, registers]) => !isEqual(registers, NO_USER))),
  };
}

/** The rules that a document puts into effect, in canonical form. */
export function resolveRules(document: AclDocument): AccessRules {
  const users = Object.entries(document.users).flatMap(([name, registers]): [string, AccessUser][] => {
    const user = resolveUser(registers);
    return user === undefined ? [] : [[name, user]];
  });
  return { anonymous: resolveAnonymous(document) ?? "none", users: Object.fromEntries(users) };
}

/** Describes the settings for which a concurrent change was overruled, such as "user shop". */
export function findConflicts(document: AclDocument): string[] {
  const isContested = (register: Register<unknown>): boolean =>
    register.some(({ value }) => !isEqual(value, register[0]!.value));
  const users = Object.entries(document.users).filter(
    ([, { exists, passwords, buckets }]) =>
      exists.length === 0 ||
      isContested(passwords) ||
      isContested(buckets) ||
      buckets.some(({ admin }) => admin !== buckets[0]!.admin),
  );
  return [
    ...(isContested(document.anonymous) ? ["anonymous access"] : []),
    ...users.map(([name]) => `user ${name}`),
  ];
}

function resolveAnonymous({ anonymous }: AclDocument): Anonymous | undefined {
  return ANONYMOUS_LEVELS.find((level) => anonymous.some(({ value }) => value === level));
}

/** Undefined if the user was removed, or if concurrent changes leave it without a password. */
function resolveUser(registers: UserRegisters): AccessUser | undefined {
  const passwords = resolvePasswords(registers);
  if (registers.exists.length === 0 || passwords.length === 0) return undefined;
  const lists = registers.buckets.map(({ value }) => value);
  const admins = registers.buckets.map(({ admin }) => admin);
  const lowest = admins.includes(undefined) ? undefined : PERMISSIONS.find((each) => admins.includes(each));
  return {
    passwords,
    buckets: lists.slice(1).reduce(intersectBuckets, lists[0] ?? []),
    ...adminField(lowest),
  };
}

/**
 * Merges concurrent lists of passwords. A password remains if all lists have it, or if some lack it only because their
 * authors had not seen it. It gets its earliest expiry, and the passwords that last longest come first.
 */
function resolvePasswords({ exists, passwords, additions }: UserRegisters): readonly AccessPassword[] {
  if (passwords.length === 1) return passwords[0]!.value;
  const isKept = ({ sha256 }: AccessPassword): boolean =>
    additions.some(({ value }) => value === additionOf(sha256, exists)) ||
    passwords.every(({ value }) => value.some((each) => each.sha256 === sha256));
  const latestFirst = (a: AccessPassword, b: AccessPassword): number =>
    expiryMs(a) === expiryMs(b) ? 0 : expiryMs(b) - expiryMs(a);
  const all = passwords.flatMap(({ value }) => value).sort(latestFirst);
  return all
    .filter((one, i) => isKept(one) && all.findLastIndex(({ sha256 }) => sha256 === one.sha256) === i)
    .slice(0, MAX_PASSWORDS);
}

/** Includes the writes that created the user, so that a password never passes to another user of that name. */
function additionOf(sha256: string, exists: Register<true>): string {
  return [sha256, ...exists.map(({ actor, counter }) => `${actor}.${counter}`)].join(" ");
}

/** What both lists allow. Two patterns overlap only if one contains the other, so no new pattern is needed. */
function intersectBuckets(
  a: readonly BucketPermissions[],
  b: readonly BucketPermissions[],
): BucketPermissions[] {
  const names = new Set([...a, ...b].map(({ name }) => name));
  const buckets = [...names].map((name) => ({
    name,
    permissions: PERMISSIONS.filter((permission) =>
      [a, b].every((list) =>
        list.some((each) => each.permissions.includes(permission) && containsPattern(each.name, name)),
      ),
    ),
  }));
  return buckets.filter(({ permissions }) => permissions.length > 0).slice(0, MAX_BUCKET_PATTERNS);
}

/** Ignores inherited properties, because "constructor" is a valid user name. */
function registersOf({ users }: AclDocument, name: string): UserRegisters {
  return Object.hasOwn(users, name) ? users[name]! : NO_USER;
}

function sortWrites<W extends Write<unknown>>(writes: readonly W[]): readonly W[] {
  return writes.toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));
}

function sortedRecord<Value>(entries: readonly (readonly [string, Value])[]): Record<string, Value> {
  return Object.fromEntries(entries.toSorted(([a], [b]) => (a < b ? -1 : 1)));
}

/** Both values must be in canonical form. */
export function isEqual(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}

/** Documents that include the same updates have the same bytes. */
export function encodeDocument(document: AclDocument): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(document));
}

export function computeAccessVersion(document: AclDocument, hash: Digester): AccessVersion {
  const version = Object.values(document.vector).reduce((sum, updates) => sum + updates, 0);
  return { version, hash: toHex(hash.md5(encodeDocument(document))) };
}

/** Throws AccessInvalid. There is no size limit, because a merge can exceed the limit of either side. */
export function decodeDocument(bytes: Uint8Array): AclDocument {
  return validateDocument(parseDocument(bytes, Infinity, AccessInvalid));
}

const counterSchema = integer(1, 2 ** 32);
const writeFields = { actor: randomIdSchema, counter: counterSchema };
const registerSchema = <Value extends Type.TSchema>(value: Value) =>
  Type.Array(Type.Object({ ...writeFields, value }, strict));
const permissionsWriteSchema = Type.Object(
  { ...writeFields, value: userSchema.properties.buckets, admin: userSchema.properties.admin },
  strict,
);

/** Throws AccessInvalid. */
export const validateDocument: (value: unknown) => AclDocument = validator(
  Type.Object(
    {
      vector: Type.Refine(
        dictionary(counterSchema),
        (vector) => Object.keys(vector).length > 0,
        () => "must not be empty",
      ),
      anonymous: registerSchema(anonymousSchema),
      users: dictionary(
        Type.Object(
          {
            exists: registerSchema(Type.Literal(true)),
            passwords: registerSchema(userSchema.properties.passwords),
            additions: registerSchema(Type.String()),
            buckets: Type.Array(permissionsWriteSchema),
          },
          strict,
        ),
      ),
    },
    strict,
  ),
  AccessInvalid,
);
