import { BUCKET_BYTES_MAX } from "../../node/contract/http-headers.ts";
import type { ClusterUser } from "./cluster-users.ts";

/** Nodes take 1 MiB. The rest is for users with more than two passwords (access-rules.ts). */
const USERS_BYTES_MAX = 960 * 1024;
/** A password, and the one before it. */
const PASSWORDS_BYTES = 210;

/**
 * The users for which nodes would refuse the whole access document, each with the reason. They are left out.
 * Otherwise one DynamoUser could keep every other from being added or removed. Users that are in the document
 * keep their place, unless they grow beyond the room that is left.
 */
export function unfitUsers(users: readonly ClusterUser[]): ReadonlyMap<ClusterUser, string> {
  const unfit = new Map<ClusterUser, string>();
  let bytes = 0;
  for (const user of users.toSorted((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1))) {
    // The API server counts characters, and nodes count bytes.
    const long = user.buckets.findIndex(({ name }) => bytesOf(name.replace(/\*$/, "")) > BUCKET_BYTES_MAX);
    const own = bytesOf(JSON.stringify({ [user.name]: { buckets: user.buckets } })) + PASSWORDS_BYTES;
    if (long >= 0)
      unfit.set(user, `spec.buckets[${long}].name has more than ${BUCKET_BYTES_MAX} bytes. Shorten it`);
    else if (bytes + own > USERS_BYTES_MAX) unfit.set(user, NO_ROOM);
    else bytes += own;
  }
  return unfit;
}

const NO_ROOM =
  "the cluster has no room for more users and rights. Delete some, or name many buckets with one `*`";

/** First come those with a Secret and the same rights, then those with other rights, then the rest. */
function rankOf({ asked, name }: ClusterUser): string {
  if (asked === undefined) return "";
  const { metadata, status } = asked;
  const group = status?.binding === undefined ? 2 : status.observedGeneration === metadata.generation ? 0 : 1;
  return `${group} ${metadata.creationTimestamp} ${name}`;
}

function bytesOf(text: string): number {
  return new TextEncoder().encode(text).length;
}
