import { parseNodeId } from "../node-id.ts";
import type { Digester } from "../ports/runtime.ts";
import type { ControlMessage } from "../ports/transport.ts";
import { checkRing, RING_STORE, ringDigest, RingInvalid } from "../ring/document.ts";
import type { NumberedRing, RingNumber } from "../ring/ring.ts";
import type { Acceptance, Ballot, Base, PaxosMessage } from "./paxos.ts";
import type { KeptRing, RefusalCode, RingRefusal } from "./ring-state.ts";

/**
 * Messages between nodes about rings. Requests: `ring.state` (this is what I have; what have you?),
 * `ring.propose` (accept this ring), `ring.commit` (all its members accepted it). Answers: `ring.state`,
 * `ring.done`, `ring.refused`.
 *
 * Every incoming field is checked here. Unknown fields are ignored.
 */

/** What a peer says it has. `numbered` is there only if the peer sent its whole ring. */
export type PeerRing =
  | { readonly state: "none"; readonly ringStore: string }
  | ({
      readonly state: "proposed" | "serving";
      readonly clusterId: string;
      readonly digest: string;
      readonly numbered: NumberedRing | undefined;
    } & RingNumber);

/** `withRing` adds the whole document: some hundred bytes to some hundred KiB. */
export function stateMessage(kept: KeptRing, { withRing }: { withRing: boolean }): ControlMessage {
  if (kept.state === "none") return { type: "ring.state", state: "none", ringStore: kept.store };
  const { clusterId, generation, epoch } = kept.ring;
  const summary = {
    type: "ring.state",
    state: kept.state,
    clusterId,
    generation,
    epoch,
    digest: kept.digest,
  };
  return withRing ? { ...summary, ring: kept.ring } : summary;
}

/** Throws RingInvalid. If there is a whole ring, its digest is computed here, not taken from the message. */
export function parseState(message: ControlMessage, hash: Digester): PeerRing {
  if (message.type !== "ring.state") throw new RingInvalid("type", `${message.type} is not ring.state`);
  const { state, ringStore, clusterId, generation, epoch, digest, ring } = message;
  if (state === "none") return { state, ringStore: ringStoreFromJson(ringStore) };
  if (state !== "proposed" && state !== "serving")
    throw new RingInvalid("state", "is neither none, proposed nor serving");
  if (ring !== undefined) {
    const numbered = parseRingField(message, hash);
    const number = { generation: numbered.ring.generation, epoch: numbered.ring.epoch };
    return { state, clusterId: numbered.ring.clusterId, digest: numbered.digest, numbered, ...number };
  }
  if (typeof clusterId !== "string" || typeof digest !== "string")
    throw new RingInvalid("digest", "is missing");
  if (!isCount(generation) || !isCount(epoch)) throw new RingInvalid("epoch", "is not a whole number");
  return { state, clusterId, digest, generation, epoch, numbered: undefined };
}

/** The ring of a proposal or commit. Throws RingInvalid. */
export function parseRingField(message: ControlMessage, hash: Digester): NumberedRing {
  return numberedFromJson(message["ring"], hash);
}

export function proposeMessage({ ring }: NumberedRing): ControlMessage {
  return { type: "ring.propose", ring };
}

export function commitMessage({ ring }: NumberedRing): ControlMessage {
  return { type: "ring.commit", ring };
}

/** Says that this node has stored the proposal or commit of the ring with this digest. */
export function doneMessage(digest: string): ControlMessage {
  return { type: "ring.done", digest };
}

export function refusedMessage({ code, message }: Pick<RingRefusal, "code" | "message">): ControlMessage {
  return { type: "ring.refused", code, message };
}

const REFUSALS: readonly string[] = [
  "invalid_request",
  "ring_exists",
  "proposal_conflict",
  "storage_failed",
  "busy",
] satisfies RefusalCode[];

export type Answer = { readonly kind: "done" } | RingRefusal | { readonly kind: "silent" };

/** "silent" if there is no answer, or if it is not about the ring with this digest. */
export function parseAnswer(message: ControlMessage | undefined, digest: string): Answer {
  if (message?.type === "ring.done" && message["digest"] === digest) return { kind: "done" };
  if (message?.type !== "ring.refused") return { kind: "silent" };
  const code =
    typeof message["code"] === "string" && REFUSALS.includes(message["code"]) ? message["code"] : "busy";
  const text =
    typeof message["message"] === "string" ? message["message"].slice(0, 4_096) : "refused without a reason";
  return { kind: "refused", code: code as RefusalCode, message: text };
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/**
 * Ballots on the control lane, as JSON: `ring.prepare`, `ring.accept`, and the answers `ring.promised`,
 * `ring.accepted`, `ring.overtaken`, `ring.abstained`, `ring.decided`.
 *
 * Every incoming field is checked here. The digest of a ring is computed, not taken from the message. Unknown
 * fields are ignored. Another version answers `ring.refused`, which does not count as a vote.
 */
export function paxosToControl(message: PaxosMessage): ControlMessage {
  const type = `ring.${message.kind}`;
  switch (message.kind) {
    case "decided":
      return { type, ring: message.ring.ring };
    case "accept":
      return { type, base: message.base, ballot: message.ballot, ring: message.value.ring };
    case "promised": {
      const { base, ballot, accepted } = message;
      return { type, base, ballot, ...(accepted && { accepted: acceptanceToJson(accepted) }) };
    }
    case "prepare":
    case "accepted":
      return { type, base: message.base, ballot: message.ballot };
    case "overtaken":
      return { type, base: message.base, ballot: message.ballot, promised: message.promised };
    case "abstained":
      return { type, base: message.base, ballot: message.ballot, reason: message.reason };
  }
}

/** Undefined for a message of another type. Throws RingInvalid, which names the field. */
export function paxosFromControl(message: ControlMessage, hash: Digester): PaxosMessage | undefined {
  const common = () => ({
    base: baseFromJson(message["base"]),
    ballot: ballotFromJson(message["ballot"], "ballot"),
  });
  switch (message.type) {
    case "ring.prepare":
      return { kind: "prepare", ...common() };
    case "ring.accept":
      return { kind: "accept", ...common(), value: numberedFromJson(message["ring"], hash) };
    case "ring.promised":
      return { kind: "promised", ...common(), accepted: acceptanceFromJson(message["accepted"], hash) };
    case "ring.accepted":
      return { kind: "accepted", ...common() };
    case "ring.overtaken":
      return { kind: "overtaken", ...common(), promised: ballotFromJson(message["promised"], "promised") };
    case "ring.abstained":
      return { kind: "abstained", ...common(), reason: reasonFromJson(message["reason"]) };
    case "ring.decided":
      return { kind: "decided", ring: numberedFromJson(message["ring"], hash) };
    default:
      return undefined;
  }
}

export function acceptanceToJson({ ballot, value }: Acceptance): object {
  return { ballot, ring: value.ring };
}

export function acceptanceFromJson(value: unknown, hash: Digester): Acceptance | undefined {
  if (value === undefined) return undefined;
  const { ballot, ring } = fieldsOf(value, "accepted");
  return { ballot: ballotFromJson(ballot, "accepted.ballot"), value: numberedFromJson(ring, hash) };
}

export function ballotFromJson(value: unknown, field: string): Ballot {
  const { round, node } = fieldsOf(value, field);
  if (!Number.isSafeInteger(round) || (round as number) < 1)
    throw new RingInvalid(`${field}.round`, "is not a whole number from 1");
  if (typeof node !== "string") throw new RingInvalid(`${field}.node`, "is not a string");
  try {
    return { round: round as number, node: parseNodeId(node) };
  } catch (error) {
    throw new RingInvalid(`${field}.node`, error instanceof Error ? error.message : "is no node id");
  }
}

export function numberedFromJson(value: unknown, hash: Digester): NumberedRing {
  const ring = checkRing(value);
  return { ring, digest: ringDigest(ring, hash) };
}

/** The id of a ring store (ring.ts `RingMember`). Throws RingInvalid. */
export function ringStoreFromJson(value: unknown): string {
  if (typeof value !== "string" || !RING_STORE.test(value))
    throw new RingInvalid("ringStore", "is not 16 hex digits");
  return value;
}

function baseFromJson(value: unknown): Base {
  const { generation, epoch, digest } = fieldsOf(value, "base");
  for (const [field, count] of Object.entries({ generation, epoch })) {
    if (!Number.isSafeInteger(count) || (count as number) < 0)
      throw new RingInvalid(`base.${field}`, "is not a whole number");
  }
  if (typeof digest !== "string" || digest.length > DIGEST_LENGTH_MAX)
    throw new RingInvalid("base.digest", "is not a digest");
  return { generation: generation as number, epoch: epoch as number, digest };
}

const DIGEST_LENGTH_MAX = 64;
const REASON_LENGTH_MAX = 4_096;

function reasonFromJson(value: unknown): string {
  return typeof value === "string" ? value.slice(0, REASON_LENGTH_MAX) : "abstained without a reason";
}

function fieldsOf(value: unknown, field: string): Readonly<Record<string, unknown>> {
  if (typeof value !== "object" || value === null) throw new RingInvalid(field, "is not an object");
  return value as Readonly<Record<string, unknown>>;
}
