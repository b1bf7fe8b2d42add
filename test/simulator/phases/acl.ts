import { isDeepStrictEqual } from "node:util";
import {
  Access,
  type AccessRules,
  type AccessUser,
  ANONYMOUS_LEVELS,
  checkAccessRules,
  PERMISSIONS,
} from "../../../node/core/auth/acl.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { reconnect } from "./settle.ts";

/** The ACL phase: nodes change the ACL while they cannot reach each other. */

const ROUNDS = 8;
const LIMIT_MS = 60_000;
const USERS = ["ada", "bob", "constructor"];
const PATTERNS = ["*", "a*", "ab*", "ab", "b"];
/** One bucket for each combination of patterns that can match. */
const BUCKETS = ["a", "ab", "abc", "b", "c"];
const EXPIRY_YEARS = [2030, 2031];

/**
 * The ACL invariants: after a network partition all nodes converge on rules that deny whatever any side had
 * revoked, that include every change to a user whom only one side changed, and that accept the new passwords of
 * concurrent rotations.
 *
 * The check uses only the rules that were submitted and the requests that the result allows.
 */
export async function checkAcl(cluster: Cluster): Promise<void> {
  const random = cluster.random.fork("acl");
  const { members } = cluster;
  if (members.length < 2) return;
  const users = Object.fromEntries(USERS.map((name) => [name, generateUser(random)]));
  let base = checkAccessRules({ anonymous: "write", users });
  await submit(cluster, members[0]!, base);
  await converge(cluster, members);
  for (let round = 1; round <= ROUNDS && cluster.violations.length === 0; round++) {
    const authors = random.shuffled(members).slice(0, 3);
    for (const author of authors)
      for (const { id } of cluster.hosts) if (id !== author.id) cluster.network.disconnect(author.id, id);
    const sides: Side[] = [];
    for (const author of authors) sides.push(await changeInIsolation(cluster, author, random));
    cluster.network.heal();
    const merged = await converge(cluster, members);
    if (cluster.violations.length === 0) checkMerge(cluster, { base, sides, merged });
    base = merged;
  }
}

interface Side {
  readonly rules: AccessRules;
  /** The users that it added, changed or removed. */
  readonly touched: ReadonlySet<string>;
  readonly removed: ReadonlySet<string>;
}

async function changeInIsolation(cluster: Cluster, host: SimulatedHost, random: SeededRandom): Promise<Side> {
  let rules = host.node!.acl.rules();
  const [touched, removed] = [new Set<string>(), new Set<string>()];
  for (let changes = 1 + random.below(3); changes > 0; changes--) {
    if (random.chance(0.2)) {
      rules = { ...rules, anonymous: random.pick(ANONYMOUS_LEVELS) };
    } else {
      // Most changes go to one user, so that they often conflict.
      const name = random.chance(0.6) ? USERS[0]! : random.pick(USERS);
      const users = new Map(Object.entries(rules.users));
      const user = users.has(name) ? changeUser(users.get(name)!, random) : generateUser(random);
      if (user === undefined) users.delete(name);
      else users.set(name, user);
      if (user === undefined) removed.add(name);
      touched.add(name);
      rules = checkAccessRules({ ...rules, users: Object.fromEntries(users) });
    }
    await submit(cluster, host, rules);
    if (!random.chance(0.1)) continue;
    cluster.recordDisruption("crash", [host.id]);
    host.crash("power");
    host.start();
  }
  return { rules, touched, removed };
}

function generateUser(random: SeededRandom): AccessUser {
  const permissions = (): string[] => random.pick([["read"], ["read", "write"]]);
  return {
    passwords: [{ sha256: Buffer.from(random.bytes(32)).toString("hex") }],
    buckets: [1, 2].map(() => ({ name: random.pick(PATTERNS), permissions: permissions() })),
  } as AccessUser;
}

/** Removes the user, replaces its buckets, or rotates its password. */
function changeUser(user: AccessUser, random: SeededRandom): AccessUser | undefined {
  const { passwords, buckets } = generateUser(random);
  const previous = { ...user.passwords[0]!, expiresAt: `${random.pick(EXPIRY_YEARS)}-01-01T00:00:00Z` };
  if (random.chance(0.2)) return undefined;
  return random.pick([
    { ...user, buckets },
    { ...user, passwords: [...passwords, previous] },
  ]);
}

async function submit(cluster: Cluster, host: SimulatedHost, rules: AccessRules): Promise<void> {
  const { acl } = host.node!;
  let error: string | undefined = "no response";
  void acl
    .replace(rules, acl.etag())
    .then((result) => (error = "kind" in result ? result.message : undefined));
  await cluster.loop.runUntil(cluster.loop.nowMs + LIMIT_MS, () => error !== "no response");
  if (error !== undefined)
    cluster.reportViolation("wrongly_rejected", `ACL update on ${host.id.slice(-2)}: ${error}`);
}

async function converge(cluster: Cluster, members: readonly SimulatedHost[]): Promise<AccessRules> {
  const { loop } = cluster;
  const isConverged = (): boolean => new Set(members.map(({ node }) => node?.acl.etag())).size === 1;
  await reconnect(cluster);
  await loop.runUntil(loop.nowMs + LIMIT_MS, isConverged);
  if (!isConverged()) cluster.reportViolation("not_converged", "the members have different ACLs");
  // A node persists a fetched ACL after it takes effect, and the next round may crash the node.
  await loop.runUntil(loop.nowMs + 100);
  return members[0]!.node!.acl.rules();
}

function checkMerge(
  cluster: Cluster,
  { base, sides, merged }: { base: AccessRules; sides: readonly Side[]; merged: AccessRules },
): void {
  const allowed = (rules: AccessRules): Set<string> => allowedRequests(rules, base);
  const [before, after] = [allowed(base), allowed(merged)];
  for (const side of sides) {
    const kept = allowed(side.rules);
    const undone = [...before].find((request) => !kept.has(request) && after.has(request));
    if (undone !== undefined) cluster.reportViolation("revocation_undone", `allowed again: ${undone}`);
  }
  for (const name of USERS) {
    const [author, other] = sides.filter(({ touched }) => touched.has(name));
    if (other !== undefined) cluster.marks.hit("user changed concurrently");
    else if (!isDeepStrictEqual(merged.users[name], (author?.rules ?? base).users[name]))
      cluster.reportViolation("acl_change_lost", `user ${name} differs from its only change`);
    if (!Object.hasOwn(base.users, name) || sides.some(({ removed }) => removed.has(name))) continue;
    const hashesIn = ({ users }: AccessRules): string[] =>
      Object.hasOwn(users, name) ? users[name]!.passwords.map(({ sha256 }) => sha256) : [];
    const known = [...hashesIn(base), ...hashesIn(merged)];
    if (sides.some(({ rules }) => hashesIn(rules).some((hash) => !known.includes(hash))))
      cluster.reportViolation("acl_change_lost", `a new password of user ${name} does not work`);
  }
}

/** The requests that `rules` allow without credentials or with one of the passwords in `base`. */
function allowedRequests(rules: AccessRules, base: AccessRules): Set<string> {
  const access = new Access(rules);
  const principals = new Map([["anonymous", access.anonymous]]);
  for (const [name, { passwords }] of Object.entries(base.users))
    for (const { sha256 } of passwords)
      for (const year of [2029, ...EXPIRY_YEARS]) {
        const { principal } = access.authenticate(name, sha256, Date.UTC(year, 6)) ?? {};
        principals.set(`${name} with ${sha256.slice(0, 8)} in ${year}`, principal);
      }
  const requests = new Set<string>();
  for (const [who, principal] of principals)
    for (const bucket of BUCKETS)
      for (const permission of PERMISSIONS)
        if (principal?.hasPermission(permission, Buffer.from(bucket)) === true)
          requests.add(`${permission} ${bucket} as ${who}`);
  return requests;
}
