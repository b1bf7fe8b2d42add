import * as Type from "typebox/type";
import { integer, nodeIdSchema, randomIdSchema, taggedValidator } from "../codec/schema.ts";
import { coreError } from "../errors.ts";
import type { Digester } from "../ports/runtime.ts";
import { ringSchema, withDigest } from "../ring/document.ts";
import type { RingWithDigest, RingVersion } from "../ring/ring.ts";
import { checkedJson, endpoint, json } from "../rpc/endpoint.ts";
import type { CallResult } from "../rpc/rpc.ts";
import type { Acceptance, PaxosResponse, PaxosRequest } from "./paxos.ts";
import type { RingState, RingErrorCode, RingError } from "./ring-state.ts";

/**
 * The endpoints with which nodes exchange rings and agree on new ones. Unknown fields are ignored. The
 * receiver always computes the digest of a ring in a message itself.
 */

const digestSchema = Type.String({ maxLength: 64 });

const summarySchema = Type.Object({
  clusterId: Type.String(),
  generation: integer(0),
  epoch: integer(0),
  digest: digestSchema,
  ring: Type.Optional(ringSchema),
});
const checkReport = taggedValidator("state", {
  none: Type.Object({ ringStore: randomIdSchema }),
  proposed: summarySchema,
  serving: summarySchema,
});
export type RingReport = ReturnType<typeof checkReport>;

const errorSchema = Type.Object({ code: Type.String(), message: Type.String() });
const checkAck = taggedValidator("kind", {
  done: Type.Object({ digest: digestSchema }),
  failed: errorSchema,
});
export type RingAck = ReturnType<typeof checkAck>;

export const ballotSchema = Type.Object({ round: integer(1), node: nodeIdSchema });
export const acceptanceSchema = Type.Object({ ballot: ballotSchema, ring: ringSchema });
const ballotFields = {
  base: Type.Object({ generation: integer(0), epoch: integer(0), digest: digestSchema }),
  ballot: ballotSchema,
};
const checkVoteRequest = taggedValidator("kind", {
  prepare: Type.Object(ballotFields),
  accept: Type.Object({ ...ballotFields, ring: ringSchema }),
});
const checkVoteResponse = taggedValidator("kind", {
  promised: Type.Object({ ...ballotFields, accepted: Type.Optional(acceptanceSchema) }),
  accepted: Type.Object(ballotFields),
  preempted: Type.Object({ ...ballotFields, promised: ballotSchema }),
  abstained: Type.Object({ ...ballotFields, reason: Type.String() }),
  decided: Type.Object({ ring: ringSchema }),
  failed: errorSchema,
});
type VoteRequest = ReturnType<typeof checkVoteRequest>;
type VoteResponse = ReturnType<typeof checkVoteResponse>;

const ringRequest = json(Type.Object({ ring: ringSchema }));

/** Each side reports which ring it has. */
export const RING_STATE = endpoint(
  "ring.state",
  checkedJson(checkReport),
  checkedJson(checkReport),
  "control",
);

/** Asks a member to persist a first ring or a new generation, without activating it. */
export const RING_PROPOSE = endpoint("ring.propose", ringRequest, checkedJson(checkAck), "control");

/** Activates a proposed ring, once all its members have accepted it. */
export const RING_COMMIT = endpoint("ring.commit", ringRequest, checkedJson(checkAck), "control");

/** Both phases of Paxos (paxos.ts). */
export const RING_VOTE = endpoint(
  "ring.vote",
  checkedJson(checkVoteRequest),
  checkedJson(checkVoteResponse),
  "control",
);

/** Announces a ring that Paxos has decided. */
export const RING_DECIDED = endpoint("ring.decided", ringRequest, checkedJson(checkAck), "control");

/** The ring that a peer reported. `document` is set only if the peer sent the entire ring. */
export type PeerRing =
  | { readonly state: "none"; readonly ringStore: string }
  | ({
      readonly state: "proposed" | "serving";
      readonly clusterId: string;
      readonly digest: string;
      readonly document: RingWithDigest | undefined;
    } & RingVersion);

/** `withRing` adds the entire document, which can be several hundred KiB. */
export function toReport(ringState: RingState, { withRing }: { withRing: boolean }): RingReport {
  if (ringState.state === "none") return { state: "none", ringStore: ringState.store };
  const { state, ring, digest } = ringState;
  const { clusterId, generation, epoch } = ring;
  return { state, clusterId, generation, epoch, digest, ...(withRing && { ring }) };
}

export function fromReport(report: RingReport, hash: Digester): PeerRing {
  if (report.state === "none") return { state: "none", ringStore: report.ringStore };
  const document = report.ring && withDigest(report.ring, hash);
  const { clusterId, generation, epoch } = report.ring ?? report;
  return { state: report.state, clusterId, generation, epoch, digest: (document ?? report).digest, document };
}

export type RingResult = { readonly kind: "done" } | RingError | { readonly kind: "no_response" };

const ERROR_CODES: readonly RingErrorCode[] = [
  "invalid_request",
  "ring_exists",
  "proposal_conflict",
  "storage_failed",
  "busy",
];
/** Text from a peer is truncated to this length, because it ends up in logs and error messages. */
const MAX_TEXT_LENGTH = 4_096;

export function toAck(result: RingResult, digest: string): RingAck {
  return result.kind === "failed" ? coreError(result.code, result.message) : { kind: "done", digest };
}

/** Returns "no_response" if there was no response, or if it acknowledges a ring with a different digest. */
export function fromAck(result: CallResult<RingAck>, digest: string): RingResult {
  if (result.status === "invalid") return coreError("invalid_request", result.reason);
  const ack = result.response;
  if (ack?.kind !== "failed") return { kind: ack?.digest === digest ? "done" : "no_response" };
  const code = ERROR_CODES.find((known) => known === ack.code) ?? "busy";
  return coreError(code, ack.message.slice(0, MAX_TEXT_LENGTH));
}

export function toVoteRequest(request: PaxosRequest): VoteRequest {
  if (request.kind === "prepare") return request;
  const { kind, base, ballot, value } = request;
  return { kind, base, ballot, ring: value.ring };
}

export function fromVoteRequest(request: VoteRequest, hash: Digester): PaxosRequest {
  const { base } = request;
  // The ballot is persisted, so unknown fields are dropped.
  const ballot = { round: request.ballot.round, node: request.ballot.node };
  return request.kind === "prepare"
    ? { kind: "prepare", base, ballot }
    : { kind: "accept", base, ballot, value: withDigest(request.ring, hash) };
}

export function toVoteResponse(response: PaxosResponse | RingError): VoteResponse {
  if (response.kind === "decided") return { kind: "decided", ring: response.ring.ring };
  if (response.kind !== "promised") return response;
  const { accepted, ...promise } = response;
  return { ...promise, ...(accepted && { accepted: toAcceptanceJson(accepted) }) };
}

/** Undefined for a rejection, which does not count as a vote. */
export function fromVoteResponse(response: VoteResponse, hash: Digester): PaxosResponse | undefined {
  if (response.kind === "failed") return undefined;
  if (response.kind === "decided") return { kind: "decided", ring: withDigest(response.ring, hash) };
  if (response.kind === "abstained")
    return { ...response, reason: response.reason.slice(0, MAX_TEXT_LENGTH) };
  if (response.kind !== "promised") return response;
  return { ...response, accepted: response.accepted && fromAcceptanceJson(response.accepted, hash) };
}

type AcceptanceJson = Type.Static<typeof acceptanceSchema>;

export function toAcceptanceJson({ ballot, value }: Acceptance): AcceptanceJson {
  return { ballot, ring: value.ring };
}

export function fromAcceptanceJson({ ballot, ring }: AcceptanceJson, hash: Digester): Acceptance {
  return { ballot, value: withDigest(ring, hash) };
}
