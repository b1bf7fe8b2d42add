import { MalformedBytes } from "../codec/bytes.ts";
import { decode as decodeAs, encode, type StorePoint } from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { ReplicaRead, Stored } from "../ports/replica-store.ts";
import type { Digester, World } from "../ports/runtime.ts";
import { type PageQuery, pageQueryShape, type PageRead, pageReadShape } from "../ports/scan.ts";
import type { Lane } from "../ports/transport.ts";
import type { PlanningRing } from "../ring/preference-list.ts";
import type { RingNumber } from "../ring/ring.ts";
import { compareBytes } from "../version/record.ts";
import {
  decodeReplicaRead,
  decodeStale,
  decodeStored,
  type ReadRequest,
  type ReplicateRequest,
} from "./messages.ts";
import type { PeerAnswer, PeerCalls } from "./rpc.ts";

/** A coordinator's two requests to a replica: store and read. Every outcome is a value, even no answer. */

export interface CallTerms {
  readonly timeoutMs: number;
  readonly lane: Lane;
  /** The ring by which the replica was chosen. */
  readonly planned: RingNumber;
}

/** The replica refused the request: its ring does not accept plans as old as this one. */
export interface StaleRing {
  readonly status: "stale";
  readonly theirs: RingNumber;
}

export interface CallParts extends Pick<World, "observer"> {
  readonly calls: PeerCalls;
  /** Called with the point that the peer's store had reached when it acknowledged (recovery/). */
  readonly acknowledged?: (peer: NodeId, at: StorePoint) => void;
  /** Called with a later ring that the peer has. Until this node has it too, replicas refuse its plans. */
  readonly outdated?: (peer: NodeId, theirs: RingNumber) => void;
}

/** `ok` only if the peer has the record on stable storage. */
export async function askToStore(
  node: NodeId,
  body: ReplicateRequest,
  terms: CallTerms,
  parts: CallParts,
): Promise<Stored> {
  const stored = await offerToStore(node, body, terms, parts);
  if (stored === "not_sent") return { ok: false, code: "storage_failed", message: stored };
  return "status" in stored ? { ok: false, code: "storage_failed", message: stored.status } : stored;
}

/** Like `askToStore`, but "not_sent" if nothing was sent: not connected, or the window is full. */
export async function offerToStore(
  node: NodeId,
  body: ReplicateRequest,
  terms: CallTerms,
  parts: CallParts,
): Promise<Stored | StaleRing | "not_sent"> {
  const { planned } = terms;
  const answer = await parts.calls.call(node, { kind: "replicate", body, planned }, terms);
  if (answer.status === "not_sent") return answer.status;
  if (answer.status !== "answered") return { ok: false, code: "storage_failed", message: answer.status };
  const stored = understood(node, answer, decodeStored, parts);
  if (stored === undefined) return { ok: false, code: "storage_failed", message: "malformed" };
  if ("status" in stored) return stored;
  if (stored.ok && stored.at !== undefined) parts.acknowledged?.(node, stored.at);
  return stored;
}

/** What the owner lists. A refusal by a later ring is a failure, and comes once this node has that ring. */
export async function askForPage(
  node: NodeId,
  query: PageQuery,
  terms: CallTerms,
  parts: CallParts & { readonly ring: Pick<PlanningRing, "catchUp"> },
): Promise<PageRead> {
  const { planned } = terms;
  const body = encode(pageQueryShape, query);
  const answer = await parts.calls.call(node, { kind: "page", body, planned }, terms);
  if (answer.status !== "answered") return { status: "failed", message: answer.status };
  const read = understood(node, answer, (bytes) => decodeAs(pageReadShape, bytes), parts);
  if (read === undefined) return { status: "failed", message: "malformed" };
  if (read.status === "stale") {
    await parts.ring.catchUp(node, read.theirs);
    return { status: "failed", message: read.status };
  }
  return read;
}

/** A record that does not match its digest was damaged on the way. That is a failure. */
export async function askToRead(
  node: NodeId,
  body: ReadRequest,
  terms: CallTerms,
  parts: CallParts & { readonly hash: Digester },
): Promise<ReplicaRead | StaleRing> {
  const { planned } = terms;
  const answer = await parts.calls.call(node, { kind: "read", body, planned }, terms);
  if (answer.status !== "answered") return { status: "failed", message: answer.status };
  const read = understood(node, answer, decodeReplicaRead, parts);
  if (read === undefined) return { status: "failed", message: "malformed" };
  if (read.status !== "found") return read;
  if ((read.record === undefined) !== (body.want === "digest"))
    return { status: "failed", message: "malformed" };
  if (read.record !== undefined && compareBytes(parts.hash.md5(read.record), read.digest) !== 0) {
    parts.observer.event({
      kind: "peer_message_refused",
      peerId: node,
      reason: "record does not match its digest",
    });
    return { status: "failed", message: "damaged" };
  }
  return read;
}

function understood<T>(
  node: NodeId,
  answer: Extract<PeerAnswer, { status: "answered" }>,
  decode: (bytes: Uint8Array) => T,
  parts: CallParts,
): T | StaleRing | undefined {
  try {
    const theirs = decodeStale(answer.body);
    if (theirs === undefined) return decode(answer.body);
    parts.outdated?.(node, theirs);
    return { status: "stale", theirs };
  } catch (error) {
    if (!(error instanceof MalformedBytes)) throw error;
    parts.observer.event({ kind: "peer_message_refused", peerId: node, reason: error.message });
    return undefined;
  }
}
