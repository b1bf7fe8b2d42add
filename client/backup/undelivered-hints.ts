import { setTimeout as pause } from "node:timers/promises";
import type { AdminCluster } from "../../node/contract/cluster-types.ts";

/** A node delivers hints when their owner connects, and every 10 s. */
const WAIT_MS_MAX = 60_000;
const PAUSE_MS = 1_000;

/**
 * Waits until no member keeps a write for another one that is up, from before this call. A scan reads owners
 * alone, so it would not find a write that only stand-ins have. Returns what was still open after a minute,
 * in words.
 *
 * @param look asks a node for the whole cluster
 */
export async function awaitHints(
  look: () => Promise<AdminCluster>,
  { waitMsMax = WAIT_MS_MAX, pauseMs = PAUSE_MS } = {},
): Promise<string[]> {
  const endMs = performance.now() + waitMsMax;
  let open = undelivered(await look());
  while (open.length > 0 && performance.now() < endMs) {
    await pause(pauseMs);
    const now = new Set(undelivered(await look()));
    // Once there was none, all that is kept now was written after this call began.
    open = open.filter((each) => now.has(each));
  }
  return open;
}

/** What a member keeps for one that is away is no matter: the other owners have it too. */
export function undelivered({ nodes }: AdminCluster): string[] {
  const up = new Map(nodes.filter(({ answered }) => answered).map(({ id, name }) => [id, name]));
  return nodes.flatMap(({ name, report }) =>
    Object.entries(report?.keptFor ?? {})
      .filter(([owner, writes]) => writes > 0 && up.has(owner))
      .map(([owner]) => `${name} keeps writes for ${up.get(owner)}`),
  );
}
