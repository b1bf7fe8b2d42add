import { expect } from "chai";
import {
  type ActorId,
  ActorAllocator,
  emptyVectorClock,
} from "../../../../../node/core/version/vector-clock.ts";

const DB = "00000000000000aa";
const seen = emptyVectorClock;

function clockOf(actor: string, n: number) {
  return { vector: [{ actor: actor as ActorId, n }], dotCloud: new Map<ActorId, number[]>() };
}

describe("ActorAllocator", () => {
  it("starts a new epoch for each row that has no local actor", () => {
    const actors = new ActorAllocator(() => DB);
    expect(actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen })).to.deep.equal({
      actor: `${DB}#1`,
      n: 1,
    });
    expect(actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen })).to.deep.equal({
      actor: `${DB}#3`,
      n: 1,
    });
  });

  it("takes a new prefix before the other thread runs out of epochs", () => {
    let prefixes = 0;
    const actors = new ActorAllocator(() => String(++prefixes).padStart(16, "0"));
    const first = actors.prefix;
    actors.rotateBeforeEnd(`${first}#2`);
    expect(actors.prefix).to.equal(first);
    for (let i = 0; i < 2; i++) actors.rotateBeforeEnd(`${first}#${2 ** 32 - 1_000}`);
    expect(actors.prefix).to.equal("0000000000000002");
  });

  it("continues the counter of a row's local actor", () => {
    const actors = new ActorAllocator(() => DB);
    const localActor = actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen }).actor;
    expect(actors.nextDot({ localActor, vectorClock: clockOf(localActor, 4), seen })).to.deep.equal({
      actor: localActor,
      n: 5,
    });
  });

  it("starts a new epoch if the row's local actor belongs to another process", () => {
    const actors = new ActorAllocator(() => DB);
    const localActor = "00000000000000bb#7";
    expect(actors.nextDot({ localActor, vectorClock: clockOf(localActor, 4), seen }).actor).to.equal(
      `${DB}#1`,
    );
  });

  it("starts a new epoch if the row's vector clock lacks its local actor", () => {
    const actors = new ActorAllocator(() => DB);
    const localActor = actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen }).actor;
    expect(actors.nextDot({ localActor, vectorClock: emptyVectorClock, seen }).actor).to.equal(`${DB}#3`);
  });

  it("starts a new epoch if the client has seen a higher counter for the actor than the row has", () => {
    const actors = new ActorAllocator(() => DB);
    const localActor = actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen }).actor;
    const dot = actors.nextDot({
      localActor,
      vectorClock: clockOf(localActor, 3),
      seen: clockOf(localActor, 5),
    });
    expect(dot).to.deep.equal({ actor: `${DB}#3`, n: 1 });
  });

  it("skips its own epochs that a peer claims to have seen, and abandons an actor whose counter has used its 32 bits", () => {
    const actors = new ActorAllocator(() => DB);
    const forged = {
      vector: [{ actor: `${DB}#1` as ActorId, n: 3 }],
      dotCloud: new Map([[`${DB}#3` as ActorId, [7]]]),
    };
    expect(actors.nextDot({ localActor: "", vectorClock: forged, seen })).to.deep.equal({
      actor: `${DB}#5`,
      n: 1,
    });
    const localActor = `${DB}#5` as ActorId;
    const exhausted = clockOf(localActor, 2 ** 32 - 1);
    expect(actors.nextDot({ localActor, vectorClock: exhausted, seen })).to.deep.equal({
      actor: `${DB}#7`,
      n: 1,
    });
  });

  it("reuses no earlier actor after it is rotated", () => {
    const ids = [DB, "00000000000000cc"];
    const actors = new ActorAllocator(() => ids.shift()!);
    const localActor = actors.nextDot({ localActor: "", vectorClock: emptyVectorClock, seen }).actor;
    actors.rotate();
    expect(actors.nextDot({ localActor, vectorClock: clockOf(localActor, 3), seen }).actor).to.equal(
      "00000000000000cc#1",
    );
  });
});
