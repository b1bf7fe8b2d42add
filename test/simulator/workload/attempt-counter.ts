import { nextAttempt } from "../../../client/attempts.ts";
import type { Scenario } from "../scenario.ts";
import type { CallResult } from "./client-link.ts";

export interface NumberedAttempt {
  /** Its position among the attempts of its write, from 1. Unlike `number`, it is unique. */
  readonly ordinal: number;
  /** What the client sends as the attempt number. */
  readonly number: number;
  /**
   * Whether it may take a place among the retries that a key remembers. For a shipped client, that requires an earlier
   * attempt that may have been applied. It is derived from the responses, and not from `number`, which is under test.
   */
  readonly isRetry: boolean;
}

/**
 * Numbers the attempts of one write. If the scenario has shipped clients, their code does that. Otherwise every attempt
 * counts, as it may in a handwritten client.
 */
export class AttemptCounter {
  readonly #isShipped: boolean;
  #latest: NumberedAttempt = { ordinal: 0, number: 0, isRetry: false };
  /** Whether the client has been told that its latest attempt was not applied. */
  #wasRejected = false;

  constructor({ hasShippedClients = false }: Pick<Scenario, "hasShippedClients">) {
    this.#isShipped = hasShippedClients;
  }

  get latest(): NumberedAttempt {
    return this.#latest;
  }

  /** Begins an attempt. The previous one may have been applied, unless `onResult` has said otherwise by now. */
  next(): NumberedAttempt {
    const { ordinal, number, isRetry } = this.#latest;
    const maybeApplied = !this.#wasRejected;
    this.#wasRejected = false;
    this.#latest =
      this.#isShipped && ordinal > 0
        ? {
            ordinal: ordinal + 1,
            number: nextAttempt(number, { maybeApplied }),
            isRetry: isRetry || maybeApplied,
          }
        : { ordinal: ordinal + 1, number: number + 1, isRetry: ordinal > 0 };
    return this.#latest;
  }

  /**
   * Takes the result of an attempt. A client has given up on all but its latest, so it ignores their results. If it
   * continues after a success, the response counts as lost.
   */
  onResult(attempt: NumberedAttempt, call: CallResult<{ kind: string; maybeApplied?: boolean }>): void {
    if (attempt !== this.#latest) return;
    this.#wasRejected =
      call.kind === "response"
        ? call.result.kind === "failed" && call.result.maybeApplied === false
        : call.kind === "not_connected";
  }
}
