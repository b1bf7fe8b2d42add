import type { AdminTop, Rates } from "../../../common/api/top.ts";
import { NodeNames } from "../../../common/format.ts";
import type { Principal } from "../../core/auth/acl.ts";
import { addCounts, type Counts, noCounts, requestsOf, type Usage } from "../../server/request-monitor.ts";
import type { ClusterView } from "./cluster.ts";
import type { NodeStatus } from "./status.ts";

interface TopDeps {
  readonly cluster: Pick<ClusterView, "countRequests">;
  readonly status: Pick<NodeStatus, "preferenceList">;
}

/** Has all members count their requests for `seconds`, and returns the `limit` busiest keys, buckets and users. */
export async function findTop(
  { seconds, limit }: { readonly seconds: number; readonly limit: number },
  caller: Principal,
  { cluster, status }: TopDeps,
): Promise<AdminTop> {
  const { usages, missingNodes } = await cluster.countRequests(seconds);
  const toRates = ({ reads, writes, bytes, failures }: Counts): Rates => ({
    reads: reads / seconds,
    writes: writes / seconds,
    bytes: bytes / seconds,
    failures: failures / seconds,
  });
  const busiest = (list: Exclude<keyof Usage, "total">): [name: string, rates: Rates][] => {
    const sums = new Map<string, Counts>();
    for (const [name, counts] of usages.flatMap((usage) => usage[list]))
      addCounts(sums.get(name) ?? sums.set(name, noCounts()).get(name)!, counts);
    return [...sums]
      .sort(([, a], [, b]) => requestsOf(b) - requestsOf(a))
      .slice(0, limit)
      .map(([name, counts]) => [name, toRates(counts)]);
  };
  const describeKey = (path: string): Omit<AdminTop["keys"][number], keyof Rates> => {
    const [bucket = "", key = ""] = path.split("/");
    const name = { bucket: percentDecode(bucket), key: percentDecode(key) };
    const { position = "", owners = [] } = status.preferenceList(name) ?? {};
    const names = new NodeNames(owners);
    const isReadable = caller.hasPermission("read", name.bucket);
    return { bucket, ...(isReadable && { key }), position, owners: owners.map(({ id }) => names.of(id)) };
  };
  const total = noCounts();
  for (const usage of usages) addCounts(total, usage.total);
  return {
    seconds,
    total: toRates(total),
    keys: busiest("keys").map(([path, rates]) => ({ ...describeKey(path), ...rates })),
    buckets: busiest("buckets").map(([bucket, rates]) => ({ bucket, ...rates })),
    users: busiest("users").map(([user, rates]) => ({ user, ...rates })),
    missingNodes,
  };
}

/** Unlike the parser of request targets, it accepts every name that Redis clients can use. */
function percentDecode(text: string): Uint8Array {
  return Buffer.from(unescape(text), "latin1");
}
