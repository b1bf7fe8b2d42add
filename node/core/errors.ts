/**
 * The core returns expected errors as values. `code` is for programs; `message` tells a person what is wrong
 * and what to do about it.
 */
export interface CoreError<Code extends string = string> {
  readonly kind: "failed";
  readonly code: Code;
  readonly message: string;
}

export function isError(value: unknown): value is CoreError {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "failed";
}

export function refuse<Code extends string>(code: Code, message: string): CoreError<Code> {
  return { kind: "failed", code, message };
}

/**
 * A broken invariant is a programming error. The process must not continue with a state that it does not
 * understand. Expected outcomes, such as a silent peer or bad input, are values and never use this.
 */
export function invariant(condition: boolean, explanation: string): asserts condition {
  if (!condition) throw new InvariantBroken(explanation);
}

export class InvariantBroken extends Error {
  constructor(explanation: string) {
    super(`invariant broken: ${explanation}`);
    this.name = "InvariantBroken";
  }
}
