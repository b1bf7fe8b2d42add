import type { RedisAddress } from "./address.ts";
import { Connection, type Server, SourceError } from "./connection.ts";
import { Info } from "./info.ts";

/** Finds the servers that together have every key: a single one, or the primaries of a Cluster. */

export interface Shard {
  readonly connection: Connection;
  readonly info: Info;
}

const SLOTS = 16_384;

/**
 * Lets `read` use the shards, and closes their connections. Rejects with a SourceError unless they had all keys, and
 * each had the same slots, before and after. A key that moves between shards could otherwise escape every scan.
 *
 * @param admit gets each primary's first reply, and throws if that server must not be sent anything more
 */
export async function* withShards<T>(
  address: RedisAddress,
  admit: (info: Info) => void,
  read: (shards: readonly Shard[]) => AsyncIterable<T> | Iterable<T>,
): AsyncGenerator<T, void, undefined> {
  const seed = new Connection(address, address);
  let primaries: Connection[] = [];
  try {
    const info = await Info.read(seed);
    const { isCluster } = info;
    if (!isCluster) assertPrimary(info);
    if (!info.isReplica) admit(info);
    if (isCluster)
      primaries = (await listPrimaries(seed, address)).map((each) => new Connection(each, address));
    for (const primary of primaries) admit(await readPrimaryInfo(primary));
    const before = await readLayout(primaries);
    if (isCluster && before.slots !== SLOTS)
      throw unstable(`its primaries have ${before.slots} slots instead of ${SLOTS}`);
    yield* read(await Promise.all((isCluster ? primaries : [seed]).map(describeShard)));
    if ((await readLayout(primaries)).text !== before.text)
      throw unstable("slots have moved during the scan");
  } finally {
    for (const connection of [seed, ...primaries]) connection.close();
  }
}

function assertPrimary(info: Info): void {
  const primary = `${info.text("master_host")}:${info.text("master_port")}`;
  const problem =
    info.text("sentinel_masters") !== undefined
      ? "a Sentinel, which has no keys; name the primary"
      : info.isReplica && `a replica, which may lack keys; name its primary, ${primary}`;
  if (problem !== false)
    throw new SourceError(`Redis at ${info.server} is ${problem}`, { isTransient: false });
}

async function readPrimaryInfo(connection: Connection): Promise<Info> {
  const info = await Info.read(connection);
  if (info.isReplica) throw unstable(`${info.server} is no longer a primary`);
  return info;
}

async function listPrimaries(seed: Connection, address: RedisAddress): Promise<Server[]> {
  type Range = [first: number, last: number, primary: [host: Buffer | null, port: number]];
  const ranges = await seed.call<Range[]>("CLUSTER", "SLOTS");
  // No host stands for the one that was asked.
  const servers = ranges.map(([, , [host, port]]) => ({ host: String(host ?? "") || address.host, port }));
  return [...new Map(servers.map((server) => [`${server.host} ${server.port}`, server])).values()];
}

/** Asks each primary about itself, because the others hear of a change late, and never of a slot that is moving. */
async function readLayout(primaries: readonly Connection[]): Promise<{ slots: number; text: string }> {
  const layout = { slots: 0, text: "" };
  for (const primary of primaries) {
    const lines = String(await primary.call("CLUSTER", "NODES")).split("\n");
    const own = lines.map((line) => line.trim().split(" ")).find(([, , flags]) => flags?.includes("myself"));
    const [id, , , , , , epoch, , ...ranges] = own ?? [];
    for (const range of ranges) {
      const [first, last = first] = range.match(/\d+/g)!.map(Number);
      if (range.startsWith("[")) throw unstable(`slot ${first} is moving to or from ${primary.name}`);
      layout.slots += last! - first! + 1;
    }
    layout.text += `${id} ${epoch} ${ranges.join()}\n`;
  }
  return layout;
}

function unstable(problem: string): SourceError {
  const advice = "let a resharding or failover finish, or see `redis-cli --cluster check`";
  return new SourceError(`cannot read all of the Redis Cluster: ${problem}; ${advice}`, {
    isTransient: true,
  });
}

async function describeShard(connection: Connection): Promise<Shard> {
  // A server that is loading its data replies to INFO with too few keys, but refuses this.
  await connection.call("DBSIZE");
  return { connection, info: await readPrimaryInfo(connection) };
}
