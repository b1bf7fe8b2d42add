import * as fc from "fast-check";
import type { GcCandidateRow } from "../../../../../node/core/version/gc.ts";
import { type ActorId, emptyVectorClock, withDot } from "../../../../../node/core/version/vector-clock.ts";

const dot = fc
  .record({ actor: fc.nat(5), n: fc.integer({ min: 1, max: 9 }) })
  .map(({ actor, n }) => ({ actor: `${actor.toString(16).padStart(16, "0")}#1` as ActorId, n }));
const name = fc.uint8Array({ maxLength: 40 });

export const rank = fc.record({ era: fc.nat(), ms: fc.maxSafeNat(), tieBreak: fc.nat(), step: fc.nat() });

export const gcCandidateRow: fc.Arbitrary<GcCandidateRow> = fc.record({
  position: fc.uint8Array({ minLength: 16, maxLength: 16 }),
  bucket: name,
  key: name,
  vectorClock: fc.array(dot, { maxLength: 8 }).map((dots) => dots.reduce(withDot, emptyVectorClock)),
  dots: fc.array(dot, { maxLength: 4 }),
  endedMs: fc.oneof(fc.constant(Infinity), fc.nat()),
  rank: fc.option(rank, { nil: undefined }),
  consensus: fc.option(
    fc.record({
      ballot: fc.record({ generation: fc.nat(), epoch: fc.nat(), counter: fc.nat(), member: fc.nat() }),
      isCommitted: fc.boolean(),
      retainUntilMs: fc.oneof(fc.constant(Infinity), fc.nat()),
    }),
    { nil: undefined },
  ),
});
