import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDirectory } from "../../core/ports/transport.ts";
import type { RingKeeper } from "../../core/ring-change/ring-keeper.ts";

/**
 * A node that lost its volume starts with a new id, but the ring waits for the old one. An operator may tell
 * the node to take over the old id. Co-owners then recognise a member that lost its disk: they do not rely on
 * its copies, and fill it (docs/explanation/decisions). The node refuses if this could put two nodes behind
 * one id, or data behind a wrong one.
 */
export interface AdoptionFacts {
  readonly self: NodeId;
  readonly ring: RingKeeper;
  readonly directory: PeerDirectory;
  /** Rows in both databases. */
  readonly rows: number;
}

/** The reason to refuse. Undefined if the node may take over the id. */
export function objectionTo(id: NodeId, { self, ring, directory, rows }: AdoptionFacts): string | undefined {
  if (id === self) return undefined;
  const { state } = ring.kept();
  if (state !== "none")
    return `${nodeName(self)} ${state === "serving" ? "has a ring" : "is about to form a ring"}: ${ONLY_EMPTY}`;
  if (rows > 0) return `${nodeName(self)} has ${rows} rows: ${ONLY_EMPTY}`;
  const peers = directory.peers().filter(({ connected }) => connected);
  if (peers.length === 0)
    return `${nodeName(self)} has no connection yet, and cannot know whether ${nodeName(id)} runs. Retry in a few seconds.`;
  if (peers.some((peer) => peer.id === id)) return `${nodeName(id)} still runs: this node is connected to it`;
  return undefined;
}

const ONLY_EMPTY = "only an empty node may take over an id";
