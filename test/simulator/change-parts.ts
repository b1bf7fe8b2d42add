import type { NodeId } from "../../node/core/node-id.ts";
import { decodeMessage, KIND } from "../../node/core/rpc/messages.ts";
import type { Mark } from "./coverage-marks.ts";
import type { SimulatedHost } from "./world/simulated-host.ts";

/**
 * Finds a node's part in a ring change. So the marks show whether kills have hit every part in every phase.
 */
export class ChangeParts {
  /** When each proposer last asked for votes. */
  readonly #proposedMs = new Map<NodeId, number>();

  sent({ id }: SimulatedHost, message: Uint8Array, nowMs: number): void {
    if (message[0] !== KIND.control) return;
    const decoded = decodeMessage(message);
    if (decoded.kind !== "request" || decoded.request.kind !== "control") return;
    const { type } = JSON.parse(utf8.decode(decoded.request.body)) as { type: string };
    if (type === "ring.prepare" || type === "ring.accept") this.#proposedMs.set(id, nowMs);
  }

  /** The parts of a running node. */
  of({ id, node }: SimulatedHost, nowMs: number): readonly Mark[] {
    const ring = node?.ring.current();
    if (ring === undefined) return [];
    const phase = ring.change?.phase ?? "settled";
    const state = ring.members.find((member) => member.id === id)?.state;
    const marks: Mark[] = [];
    if (nowMs - (this.#proposedMs.get(id) ?? -Infinity) < BALLOT_MS) marks.push(PROPOSER_KILLED[phase]);
    if (phase === "settled" || state === undefined) return marks;
    return [...marks, (state === "joining" ? JOINING_KILLED : SOURCE_KILLED)[phase]];
  }
}

const utf8 = new TextDecoder();

/** The time from a ballot's question to its decision. */
const BALLOT_MS = 200;

const PROPOSER_KILLED = {
  settled: "proposer of a begin killed",
  transfer: "proposer of a flip or cancel killed",
  flipped: "proposer of an end killed",
} as const;
const JOINING_KILLED = {
  transfer: "joining node killed in transfer",
  flipped: "joining node killed after the flip",
} as const;
const SOURCE_KILLED = {
  transfer: "source killed in transfer",
  flipped: "source killed after the flip",
} as const;
