import { expect } from "chai";
import { DotAllocator } from "../../../../../../node/core/coordinator/quorum/dot-allocator.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  join,
  parseActorId,
  withDot,
} from "../../../../../../node/core/version/vector-clock.ts";

let randomCalls = 0;
const random = { bytes: (length: number) => new Uint8Array(length).fill((randomCalls += 1)), below: () => 0 };
const formatDot = ({ actor, n }: Dot): string => `${actor}:${n}`;

describe("DotAllocator", () => {
  it("continues from the dots that the client has seen, so that a key's vector clock stays small", () => {
    const dots = new DotAllocator(random);
    let seen = emptyVectorClock;
    for (let i = 0; i < 50; i++) seen = withDot(seen, dots.next(seen));
    expect(seen.vector.map(({ n }) => n)).to.deep.equal([50]);
    expect(seen.dotCloud.size).to.equal(0);
  });

  it("starts a new actor after a read that lacks its latest dot, so that no counter continues from an old total", () => {
    const dots = new DotAllocator(random);
    const stale = withDot(emptyVectorClock, dots.next(emptyVectorClock));
    const latest = dots.next(stale);
    expect(dots.next(stale).actor).to.not.equal(latest.actor);
  });

  it("never allocates a dot twice, whatever contexts clients send", () => {
    const dots = new DotAllocator(random);
    const contexts: VectorClock[] = [emptyVectorClock];
    const allocated = new Set<string>();
    for (let i = 0; i < 5_000; i++) {
      const [one, other] = [contexts[(i * 7) % contexts.length]!, contexts[(i * 13) % contexts.length]!];
      const seen = i % 3 === 0 ? join(one, other) : one;
      const dot = dots.next(seen);
      expect(covers(seen, dot), formatDot(dot)).to.equal(false);
      allocated.add(formatDot(dot));
      contexts.push(withDot(seen, dot));
      if (contexts.length > 40) contexts.splice(i % contexts.length, 1);
    }
    expect(allocated.size).to.equal(5_000);
  });

  it("starts a new actor if the dot came from another process or its latest counter is no longer tracked", () => {
    const dots = new DotAllocator(random);
    const foreignDot = { actor: parseActorId("00000000000000ff#1"), n: 4 };
    expect(dots.next(withDot(emptyVectorClock, foreignDot)).n).to.equal(1);
    const first = dots.next(emptyVectorClock);
    for (let epoch = 0; epoch < 2 ** 20; epoch++) dots.next(emptyVectorClock);
    expect(dots.next(withDot(emptyVectorClock, first))).to.include({ n: 1 });
  });

  it("keeps an actor that is in use, however many others begin", () => {
    const dots = new DotAllocator(random);
    let seen = emptyVectorClock;
    for (let epoch = 0; epoch < 2 ** 20 + 2 ** 18; epoch++) {
      if (epoch % 2 ** 17 === 0) seen = withDot(seen, dots.next(seen));
      dots.next(emptyVectorClock);
    }
    expect(seen.vector.length).to.equal(1);
  }).timeout(20_000);
});
