/**
 * Error handling in the core: components return expected errors as values. They throw only for a programming error, or
 * to abort a decoder, a database call or a round of repair, as with `MalformedBytes` and `DatabaseError`.
 */

/**
 * An expected error. `code` is for programs; `message` tells a person what is wrong and what to do about it.
 */
export interface CoreError<Code extends string = string> {
  readonly kind: "failed";
  readonly code: Code;
  readonly message: string;
}

export function isError(value: unknown): value is CoreError {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "failed";
}

export function coreError<Code extends string>(code: Code, message: string): CoreError<Code> {
  return { kind: "failed", code, message };
}

/**
 * Asserts a condition that only a programming error can violate. The process must not continue in an unknown
 * state, so the error is fatal. Never use this for expected failures such as a timeout or invalid input.
 */
export function invariant(condition: boolean, explanation: string): asserts condition {
  if (!condition) throw new InvariantViolation(explanation);
}

export class InvariantViolation extends Error {
  constructor(explanation: string) {
    super(`invariant violated: ${explanation}`);
    this.name = "InvariantViolation";
  }
}
