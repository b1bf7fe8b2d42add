import type { V1OwnerReference, V1Secret } from "@kubernetes/client-node";
import type { AccessRules, AccessUser, BucketPermissions } from "../../common/api/auth.ts";
import { CA_FIELD, REDIS_PORT, TLS_CLIENT_PORT } from "../../common/api/deployment.ts";
import { MAX_BUCKET_BYTES } from "../../common/api/http.ts";
import { CLUSTER_LABEL, USER_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { DynamoUser } from "../api/v1beta1/user.ts";
import { ALL_NAMESPACES, type BucketPlan } from "./buckets.ts";
import { covers, grantOf, intersect, notGranted, type Rejection } from "./grants.ts";
import {
  appSecretName,
  clientEndpoint,
  clientHost,
  ownerReference,
  withTrackedInherited,
} from "./metadata.ts";

/** Builds a cluster's ACL and its users' Secrets. */

/** A user of a cluster and the Secret that provides its password to applications. */
export interface ClusterUser {
  /** The username that clients authenticate with. */
  readonly name: string;
  readonly buckets: readonly BucketPermissions[];
  /** The patterns for which the user asks for Write, but that match no bucket that a quota lets it write to. */
  readonly undeclared?: readonly string[];
  /** The patterns that the user could get by asking. */
  readonly allowed?: Readonly<Record<"read" | "write", readonly string[]>>;
  /** Why the user gets less than it asks for. */
  readonly rejection?: Rejection | undefined;
  readonly admin?: AccessUser["admin"] | undefined;
  readonly secret: { readonly namespace: string; readonly name: string };
  /**
   * The value of the Secret's user label. A Secret with the same name but without it belongs to someone else.
   */
  readonly label: string;
  readonly owner: V1OwnerReference;
  /** How long a previous password stays valid. */
  readonly graceSeconds: number;
  /** Undefined for the built-in user `app`. */
  readonly resource: DynamoUser | undefined;
}

const APP = "app";
const DEFAULT_GRACE_SECONDS = 86_400;

/**
 * `resources` are the DynamoUsers that refer to this cluster, and `declared` comes from its BucketPlan. Each user gets
 * the part of its request that is granted. Those from namespaces without a grant are left out. On an `undecided`
 * bucket, a user has Write only if the `current` ACL lists it.
 */
export function clusterUsers(
  cluster: DynamoCluster,
  resources: readonly DynamoUser[],
  declared: BucketPlan["declared"] = new Map(),
  {
    undecided = [],
    current,
  }: { undecided?: BucketPlan["undecided"]; current?: AccessRules["users"] | undefined } = {},
): readonly ClusterUser[] {
  const { passwordGraceSeconds: graceSeconds = DEFAULT_GRACE_SECONDS } = cluster.spec.access;
  const app: ClusterUser = {
    name: APP,
    buckets: [{ name: "*", permissions: ["read", "write"] }],
    secret: { namespace: cluster.metadata.namespace, name: appSecretName(cluster) },
    label: APP,
    owner: ownerReference(cluster),
    graceSeconds,
    resource: undefined,
  };
  return [
    ...(cluster.spec.access.app ? [app] : []),
    ...resources
      .filter(({ metadata }) => {
        const { readable, writable } = grantOf(cluster, metadata.namespace);
        return readable.length + writable.length > 0;
      })
      .map((user) => {
        const { namespace } = user.metadata;
        const base = toClusterUser(user, graceSeconds);
        const writable = patternsWith("write", current?.[base.name]?.buckets);
        const kept = undecided
          .filter(({ metadata, spec }) => metadata.namespace === namespace && covers(writable, spec.name))
          .map(({ spec }) => spec.name);
        const withQuota = kept.concat(declared.get(ALL_NAMESPACES) ?? [], declared.get(namespace) ?? []);
        return { ...base, ...permissionsOf(cluster, user, withQuota) };
      }),
  ];
}

/**
 * Under a quota, Write on a pattern becomes Write on the buckets in it that have a quota. Other namespaces'
 * DynamoBuckets do not count, because they could otherwise use up this one's share of the ACL.
 */
function permissionsOf(
  cluster: DynamoCluster,
  user: DynamoUser,
  withQuota: readonly string[],
): Pick<ClusterUser, "allowed" | "buckets" | "admin" | "undeclared" | "rejection"> {
  const { namespace } = user.metadata;
  const { readable, writable, unlimited } = grantOf(cluster, namespace);
  const rejections: Rejection[] = [];
  const granted = (permission: "Read" | "Write", patterns: readonly string[]): readonly string[] =>
    requestedBuckets(user).flatMap(({ name, permissions }, index) => {
      if (!permissions.includes(permission)) return [];
      if (!covers(patterns, name)) rejections.push(notGranted(cluster, `${permission} on ${name}`));
      const names = intersect([name], patterns);
      // The API server counts characters, whereas nodes count bytes.
      if (names.every((each) => byteLength(each.replace(/\*$/, "")) <= MAX_BUCKET_BYTES)) return names;
      rejections.push(failed(`spec.buckets[${index}].name exceeds ${MAX_BUCKET_BYTES} bytes. Shorten it`));
      return [];
    });
  const [read, write] = [granted("Read", readable), granted("Write", writable)];
  const open = unlimited.concat(withQuota);
  const { admin } = user.spec;
  const isForeign = namespace !== cluster.metadata.namespace;
  if (admin !== "None" && isForeign) rejections.push(failed(FOREIGN_ADMIN));
  return {
    buckets: toPermissions((permission) => (permission === "read" ? read : intersect(write, open))),
    admin: admin === "None" || isForeign ? undefined : lowerCase(admin),
    allowed: { read: readable, write: intersect(writable, open) },
    undeclared: write.filter((pattern) => intersect([pattern], open).length === 0),
    rejection: rejections[0],
  };
}

function toPermissions(
  patternsFor: (permission: "read" | "write") => readonly string[],
): BucketPermissions[] {
  const names = { read: new Set(patternsFor("read")), write: new Set(patternsFor("write")) };
  return [...new Set([...names.read, ...names.write])].map((name) => ({
    name,
    permissions: (["read", "write"] as const).filter((permission) => names[permission].has(name)),
  }));
}

function requestedBuckets({ spec: { redis, buckets = [] } }: DynamoUser): typeof buckets {
  return redis === undefined
    ? buckets
    : [{ name: `redis.${redis.database}`, permissions: ["Read", "Write"] }];
}

/** Converts an enum value of the Kubernetes API to that of the nodes' API. */
function lowerCase<Value extends string>(value: Value): Lowercase<Value> {
  return value.toLowerCase() as Lowercase<Value>;
}

function toClusterUser(user: DynamoUser, maxGraceSeconds: number): Omit<ClusterUser, "buckets"> {
  const { metadata, spec, apiVersion, kind } = user;
  const { namespace, name, uid } = metadata;
  return {
    // Namespace names cannot contain dots, so usernames are unique.
    name: `${name}.${namespace}`,
    secret: { namespace, name },
    label: name,
    owner: { apiVersion, kind, name, uid, controller: true, blockOwnerDeletion: true },
    graceSeconds: Math.min(spec.passwordGraceSeconds ?? Infinity, maxGraceSeconds),
    resource: user,
  };
}

/**
 * The Secret that an application needs to connect, in the format of the Service Binding specification
 * (servicebinding.io). `ca` is the CA of the node certificates, as PEM.
 */
export function bindingSecret(
  cluster: DynamoCluster,
  user: ClusterUser,
  { password, ca }: { readonly password: string; readonly ca: string },
): V1Secret {
  const labels = {
    "app.kubernetes.io/name": "dynamokv",
    "app.kubernetes.io/managed-by": "dynamokv-operator",
    [CLUSTER_LABEL]: cluster.metadata.name,
    [USER_LABEL]: user.label,
  };
  // Labels and annotations instruct other controllers, so a cluster's author may not set them elsewhere.
  const isLocal = user.secret.namespace === cluster.metadata.namespace;
  const isRetained = user.resource === undefined && cluster.spec.storage.reclaimPolicy === "Retain";
  return {
    apiVersion: "v1",
    kind: "Secret",
    metadata: {
      ...user.secret,
      ...(isLocal ? withTrackedInherited(cluster, { labels }) : { labels }),
      ...(isRetained ? {} : { ownerReferences: [user.owner] }),
    },
    type: `servicebinding.io/${user.resource?.spec.redis === undefined ? "dynamokv" : "redis"}`,
    stringData: {
      ...connectionFields(cluster, user, password),
      provider: "dynamokv",
      host: clientHost(cluster),
      username: user.name,
      password,
      [CA_FIELD]: ca,
      certificates: ca,
    },
  };
}

/** Redis clients are configured with a single URL, so it includes the password. */
function connectionFields(
  cluster: DynamoCluster,
  { name, resource }: ClusterUser,
  password: string,
): Record<string, string> {
  const redis = resource?.spec.redis;
  if (redis === undefined)
    return { type: "dynamokv", port: String(TLS_CLIENT_PORT), uri: clientEndpoint(cluster), routing: "true" };
  const [port, database] = [String(REDIS_PORT), String(redis.database)];
  const uri = `rediss://${name}:${encodeURIComponent(password)}@${clientHost(cluster)}:${port}/${database}`;
  return { type: "redis", port, database, uri };
}

/**
 * A user and the hash of its current or future password. The hash is null if the Secret holds no valid
 * password, and undefined if it could not be read, in which case the user keeps its existing passwords.
 */
export type AclUser = Pick<ClusterUser, "name" | "buckets" | "admin" | "graceSeconds"> & {
  readonly sha256: string | null | undefined;
};

/** The most passwords per user that a node accepts. */
const MAX_PASSWORDS = 8;
/** The limit if the ACL would be too large. `fitUsers` reserves space for two passwords per user. */
const MAX_PASSWORDS_WHEN_FULL = 2;
/** Nodes accept 1 MiB. */
const MAX_RULES_BYTES = 1023 * 1024;

/**
 * Builds a cluster's ACL (common/api/auth.ts) from the desired users and the `current` ACL. `timeIn` returns
 * the time that many seconds from now as an ISO string from `Date`, so that times can be compared lexically.
 *
 * When a user's password changes, the previous ones stay valid for its grace period, so applications that
 * read the old Secret keep working until they reload it.
 */
export function buildAcl(
  { spec }: DynamoCluster,
  users: readonly AclUser[],
  { current, timeIn }: { readonly current: AccessRules; readonly timeIn: (seconds: number) => string },
): AccessRules {
  const passwordsOf = ({ name, sha256, graceSeconds }: AclUser): AccessUser["passwords"] => {
    const existing = current.users[name]?.passwords ?? [];
    if (sha256 === undefined) return existing;
    const latest = timeIn(graceSeconds);
    const previous = existing
      .filter((password) => password.sha256 !== sha256)
      .map(({ sha256: hash, expiresAt = latest }) => ({
        sha256: hash,
        expiresAt: expiresAt < latest ? expiresAt : latest,
      }))
      .filter(({ expiresAt }) => expiresAt > timeIn(0));
    return sha256 === null ? previous : [{ sha256 }, ...previous];
  };
  const sorted = users.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const rulesWith = (maxPasswords: number): AccessRules => ({
    anonymous: lowerCase(spec.access.anonymous),
    users: Object.fromEntries(
      sorted.flatMap((user) => {
        const { name, buckets, admin } = user;
        const passwords = passwordsOf(user);
        const permissions = { buckets: buckets.map((bucket) => ({ ...bucket })), ...(admin && { admin }) };
        return passwords.length === 0
          ? []
          : [[name, { passwords: passwords.slice(0, maxPasswords), ...permissions }] as const];
      }),
    ),
  });
  const rules = rulesWith(MAX_PASSWORDS);
  const fits = new TextEncoder().encode(JSON.stringify(rules)).length <= MAX_RULES_BYTES;
  return fits ? rules : rulesWith(MAX_PASSWORDS_WHEN_FULL);
}

/** Nodes accept 1 MiB. The remainder is for users with more than two passwords. */
const MAX_USERS_BYTES = 960 * 1024;
/** The most that a node accepts for one user. */
const MAX_BUCKET_PATTERNS = 256;
/** Keeps one team from taking all of the ACL. The cluster's own namespace is exempt. */
const MAX_NAMESPACE_BYTES = 32 * 1024;
/** Space for the current and the previous password. */
const PASSWORDS_BYTES = 210;

/**
 * Keeps the users within the limits of the ACL, because the nodes would reject all of it. A user that does not fit
 * keeps what it has in the `current` ACL and still asks for, or is in `omitted` with the reason.
 *
 * The cluster's own namespace takes precedence, so that its owner can always add an administrator. After that, what
 * is in the ACL goes before what is added.
 */
export function fitUsers(
  users: readonly ClusterUser[],
  current: AccessRules["users"] = {},
): { readonly admitted: readonly ClusterUser[]; readonly omitted: ReadonlyMap<DynamoUser, Rejection> } {
  const admitted = new Map<string, ClusterUser>();
  const omitted = new Map<DynamoUser, Rejection>();
  let bytes = 0;
  const bytesByNamespace = new Map<string, number>();
  const admit = (user: ClusterUser): Rejection | undefined => {
    const addedBytes = aclBytes(user) - aclBytes(admitted.get(user.name));
    const namespaceBytes = (bytesByNamespace.get(user.secret.namespace) ?? 0) + addedBytes;
    if (user.buckets.length > MAX_BUCKET_PATTERNS) return failed(TOO_MANY_PATTERNS);
    if (namespaceBytes > MAX_NAMESPACE_BYTES && !isInClusterNamespace(user)) return failed(SHARE_FULL);
    if (bytes + addedBytes > MAX_USERS_BYTES) return failed(ACL_FULL);
    bytes += addedBytes;
    bytesByNamespace.set(user.secret.namespace, namespaceBytes);
    admitted.set(user.name, user);
    return undefined;
  };
  const byAge = users.toSorted((a, b) => (ageKey(a) < ageKey(b) ? -1 : 1));
  for (const isOwn of [true, false]) {
    const group = byAge.filter((user) => isInClusterNamespace(user) === isOwn);
    for (const user of group)
      if (user.resource === undefined) admit(user);
      else if (user.name in current) admit({ ...user, buckets: stillWanted(current[user.name]!, user) });
    for (const user of group) {
      const kept = admitted.get(user.name);
      // A new user that would get nothing needs no Secret.
      const isUseless = kept === undefined && user.buckets.length === 0 && user.admin === undefined;
      const rejection = (isUseless ? user.rejection : undefined) ?? admit(user);
      if (rejection === undefined) continue;
      if (kept === undefined) omitted.set(user.resource!, rejection);
      else admitted.set(user.name, { ...kept, rejection });
    }
  }
  return { admitted: users.flatMap(({ name }) => admitted.get(name) ?? []), omitted };
}

function patternsWith(permission: "read" | "write", buckets: readonly BucketPermissions[] = []): string[] {
  return buckets.flatMap(({ name, permissions }) => (permissions.includes(permission) ? name : []));
}

/**
 * What the user has and still asks for. A pattern is kept whole if any part of it is wanted, because listing the parts
 * may be what exceeds the limit.
 */
function stillWanted(current: AccessUser, desired: ClusterUser): BucketPermissions[] {
  return toPermissions((permission) => {
    const wanted = patternsWith(permission, desired.buckets);
    return patternsWith(permission, current.buckets).filter(
      (name) => covers(desired.allowed?.[permission] ?? wanted, name) && intersect([name], wanted).length > 0,
    );
  });
}

function aclBytes(user: ClusterUser | undefined): number {
  if (user === undefined) return 0;
  const { name, buckets, admin } = user;
  return byteLength(JSON.stringify({ [name]: { buckets, admin } })) + PASSWORDS_BYTES;
}

function isInClusterNamespace({ resource, secret }: ClusterUser): boolean {
  return (resource?.spec.cluster.namespace ?? secret.namespace) === secret.namespace;
}

const failed = (message: string): Rejection => ({ reason: "Failed", message });
const FOREIGN_ADMIN = "spec.admin is allowed only in the namespace of the cluster. Remove it";
const TOO_MANY_PATTERNS = `spec.buckets and the declared buckets that it matches exceed ${MAX_BUCKET_PATTERNS} names. List fewer`;
const SHARE_FULL =
  `the users of this namespace have used up its ${MAX_NAMESPACE_BYTES / 1024} KiB of the cluster's ACL. Delete ` +
  "some users or permissions";
const ACL_FULL =
  "the cluster's ACL has reached its size limit. Delete some users or permissions, or cover several " +
  "buckets with one `*` pattern";

function ageKey({ resource, name }: ClusterUser): string {
  return `${resource?.metadata.creationTimestamp ?? ""} ${name}`;
}

function byteLength(text: string): number {
  return new TextEncoder().encode(text).length;
}
