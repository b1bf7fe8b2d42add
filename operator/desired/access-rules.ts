import type { AccessRules, AccessUser } from "../../node/contract/access-types.ts";
import type { DynamoCluster } from "../api/v1alpha1/dynamo-cluster.ts";
import type { ClusterUser } from "./cluster-users.ts";

/**
 * A user, and the hash of the password that its Secret has or will have. Without a hash, the Secret could not
 * be read. Then the user keeps the passwords that it has.
 */
export type RuledUser = Pick<ClusterUser, "name" | "buckets"> & { readonly sha256: string | undefined };

/** A node takes eight. */
const PASSWORDS_MAX = 8;
/** For two passwords of each user there is always room (unfit-users.ts). */
const PASSWORDS_OF_FULL_MAX = 2;
/** Nodes take 1 MiB, with the version. */
const RULES_BYTES_MAX = 1023 * 1024;

/**
 * The access document of a cluster (node/contract/access-types.ts). `present`: the one that counts now. Times
 * are in the format that `Date` prints, so they can be compared as texts. If a
 * user has another password than there, the former ones stay good for a day. So applications that have read
 * the old Secret go on until they are started again.
 */
export function accessRules(
  { spec }: DynamoCluster,
  users: readonly RuledUser[],
  {
    present,
    now,
    tomorrow,
  }: { readonly present: AccessRules; readonly now: string; readonly tomorrow: string },
): AccessRules {
  const formerOf = (before: AccessUser["passwords"], sha256: string): AccessUser["passwords"] =>
    before
      .filter((password) => password.sha256 !== sha256)
      .map((password) => ({ sha256: password.sha256, until: password.until ?? tomorrow }))
      .filter(({ until }) => until > now);
  const sorted = users.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const rulesWith = (passwordsMax: number): AccessRules => ({
    anonymous: spec.access.anonymous,
    users: Object.fromEntries(
      sorted.flatMap(({ name, buckets, sha256 }) => {
        const before = present.users[name]?.passwords ?? [];
        const passwords = sha256 === undefined ? before : [{ sha256 }, ...formerOf(before, sha256)];
        const rights = buckets.map((bucket) => ({ ...bucket }));
        return passwords.length === 0
          ? []
          : [[name, { passwords: passwords.slice(0, passwordsMax), buckets: rights }] as const];
      }),
    ),
  });
  const rules = rulesWith(PASSWORDS_MAX);
  const fits = new TextEncoder().encode(JSON.stringify(rules)).length <= RULES_BYTES_MAX;
  return fits ? rules : rulesWith(PASSWORDS_OF_FULL_MAX);
}
