import type { NodeId } from "../../node/core/node-id.ts";
import { decodeEnvelope, KIND } from "../../node/core/rpc/messages.ts";

/** A message that a node is about to send: as the proposer, or as an owner that answers a prepare or an accept. */
export interface RoundStep {
  readonly step: "prepare" | "accept" | "commit" | "vote";
  readonly node: NodeId;
  readonly to: NodeId;
}

/** Recognizes the steps of conditional requests' rounds among all messages. */
export class RoundObserver {
  onStep: (step: RoundStep) => void = () => undefined;
  /** The step of the latest message, if it is one. */
  sending: RoundStep["step"] | undefined;
  /** The calls that an owner has yet to answer. */
  readonly #calls = new Set<string>();
  /** The links on which the next replicated write is most likely a commit. */
  readonly #accepting = new Set<string>();

  onReceive(from: NodeId, to: NodeId, message: Uint8Array): void {
    if (message[0] === KIND["conditional.prepare.batch"] || message[0] === KIND["conditional.accept.batch"])
      this.#calls.add(`${from} ${to} ${decodeEnvelope(message).call}`);
  }

  onSend(node: NodeId, to: NodeId, message: Uint8Array): void {
    this.sending = this.#toStep(node, to, message);
    if (this.sending !== undefined) this.onStep({ step: this.sending, node, to });
  }

  #toStep(from: NodeId, to: NodeId, message: Uint8Array): RoundStep["step"] | undefined {
    const [kind] = message;
    if (kind === KIND["conditional.prepare.batch"]) return "prepare";
    if (kind === KIND["conditional.accept.batch"]) {
      this.#accepting.add(`${from} ${to}`);
      return "accept";
    }
    if (kind === KIND.replicate) return this.#accepting.delete(`${from} ${to}`) ? "commit" : undefined;
    if (kind !== KIND.response || this.#calls.size === 0) return undefined;
    return this.#calls.delete(`${to} ${from} ${decodeEnvelope(message).call}`) ? "vote" : undefined;
  }
}
