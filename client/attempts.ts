/**
 * The number of a write's next attempt, after one that has failed (docs/clients.md, rule 2). Only an
 * attempt that may have been applied counts, because a key remembers a limited number of retries.
 *
 * Example: a node that has lost its peers holds a first attempt, and refuses all later writes. If each of those went to
 * another node as a retry, the key would soon forget the one true retry. When the node returned, its first attempt would
 * count as a new write, and bring back a deleted value.
 *
 * This module does no I/O, so that the simulator's clients can use it too.
 */
export function nextAttempt(attempt: number, failure: { readonly maybeApplied: boolean }): number {
  return failure.maybeApplied ? attempt + 1 : attempt;
}
