import { expect } from "chai";
import {
  type FoundResponse,
  ReadQuorumTracker,
  resolveQuorum,
  type ReadResponse,
} from "../../../../../../node/core/coordinator/quorum/quorum.ts";
import { parseNodeId } from "../../../../../../node/core/node-id.ts";

const none = { r: undefined, w: undefined, pr: undefined, pw: undefined };
const defaults = { readQuorum: 2, writeQuorum: 2 };

describe("resolveQuorum", () => {
  it("uses the node's defaults if the request specifies no quorum", () => {
    expect(resolveQuorum(none, defaults, 3)).to.deep.equal({ n: 3, r: 2, w: 2, pr: 0, pw: 0 });
  });

  it("caps the defaults at the number of replicas, but rejects larger explicit values", () => {
    expect(resolveQuorum(none, defaults, 1)).to.deep.include({ n: 1, r: 1, w: 1 });
    expect(resolveQuorum({ ...none, w: 2 }, defaults, 1)).to.deep.include({ code: "invalid_quorum" });
  });

  it("raises r and w to pr and pw, because an owner's response counts toward both", () => {
    const resolved = resolveQuorum({ r: 1, w: 1, pr: 2, pw: 3 }, defaults, 3);
    expect(resolved).to.deep.equal({ n: 3, r: 2, w: 3, pr: 2, pw: 3 });
  });

  for (const [name, value] of [
    ["r", 0],
    ["r", 4],
    ["w", 1.5],
    ["w", -1],
    ["pr", -1],
    ["pw", 4],
  ] as const) {
    it(`rejects ${name}=${value} with N=3 and reports the valid range`, () => {
      const resolved = resolveQuorum({ ...none, [name]: value }, defaults, 3);
      expect(resolved).to.have.property("message").that.contains(`${name}=${value}`).and.to.contain("to 3");
    });
  }
});

const node = (i: number) => parseNodeId(`00000000-0000-4000-8000-00000000000${i}`);
const [a, b, c, fallback, other] = [node(1), node(2), node(3), node(4), node(5)];
const found: FoundResponse = { kind: "found", digest: new Uint8Array(16), record: undefined, hintFor: [] };
const hint: FoundResponse = { ...found, hintFor: [c] };
const notFound: ReadResponse = { kind: "not_found" };

describe("ReadQuorumTracker", () => {
  it("counts an owner's record and an owner's not-found", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b, c] });
    tracker.recordResponse(a, found);
    expect(tracker.reached).to.equal(false);
    tracker.recordResponse(b, notFound);
    expect(tracker.reached).to.equal(true);
    expect(tracker.ownersResponded).to.equal(2);
  });

  it("counts a hint for an owner that is down immediately", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(fallback, hint);
    tracker.recordResponse(a, notFound);
    expect(tracker.reached).to.equal(true);
  });

  it("counts two hints for the same owner as one until the healthy owners have responded", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(fallback, hint);
    tracker.recordResponse(other, hint);
    expect(tracker.reached).to.equal(false);
  });

  it("counts a record left on a former owner no earlier than a fallback node's not-found", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b, c] });
    tracker.recordResponse(a, found);
    tracker.recordResponse(other, found);
    expect(tracker.reached, "the former owner no longer receives writes").to.equal(false);
    tracker.dropUnhealthyOwners((owner) => owner === a);
    expect(tracker.reached, "no other owner is up").to.equal(true);
  });

  it("counts a fallback node's not-found only after every healthy owner has responded or is marked down", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a] });
    tracker.recordResponse(fallback, notFound);
    tracker.recordResponse(other, notFound);
    expect(tracker.reached, "two fallback nodes must not outvote the owner that has the key").to.equal(false);
    tracker.recordFailure(a);
    expect(tracker.reached, "a failed read is not a not-found").to.equal(false);
    tracker.dropUnhealthyOwners(() => false);
    expect(tracker.reached).to.equal(true);
    expect(tracker.ownersResponded).to.equal(0);
  });

  it("stops waiting for an owner that is marked down, but still counts its response", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(a, found);
    tracker.recordResponse(fallback, notFound);
    tracker.dropUnhealthyOwners(() => true);
    expect(tracker.reached).to.equal(false);
    tracker.dropUnhealthyOwners((owner) => owner !== b);
    expect(tracker.reached).to.equal(true);
    tracker.recordResponse(b, found);
    expect(tracker.ownersResponded).to.equal(2);
  });

  it("does not count a fallback node toward PR", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 2 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(a, found);
    tracker.recordResponse(fallback, hint);
    expect(tracker.reached).to.equal(false);
    tracker.recordResponse(b, found);
    expect(tracker.reached).to.equal(true);
  });

  it("withdraws a response if its record cannot be fetched", () => {
    const tracker = new ReadQuorumTracker({ r: 1, pr: 0 }, { owners: [a], healthyOwners: [a] });
    tracker.recordResponse(a, found);
    tracker.recordFailure(a);
    expect(tracker.reached).to.equal(false);
  });

  it("returns a recovering owner's record, but counts neither its record nor its not-found", () => {
    const tracker = new ReadQuorumTracker({ r: 1, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(fallback, notFound);
    tracker.recordRecovering(a, found);
    expect(tracker.reached).to.equal(false);
    expect(tracker.ownersResponded).to.equal(0);
    const foundOn: string[] = [];
    tracker.forEachFound((from) => foundOn.push(from));
    expect(foundOn).to.deep.equal([a]);
    tracker.recordRecovering(b, undefined);
    expect(tracker.reached, "every healthy owner has responded, so the fallback node counts").to.equal(true);
    expect(tracker.ownersResponded).to.equal(0);
  });

  it("does not count a fallback node's not-found if an owner returned a digest but not its record", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a, b] });
    tracker.recordResponse(a, notFound);
    tracker.recordResponse(b, found);
    tracker.recordFailure(b);
    tracker.recordResponse(fallback, notFound);
    expect(tracker.reached, "b has just reported that the key exists").to.equal(false);
    tracker.dropUnhealthyOwners((owner) => owner !== b);
    expect(tracker.reached, "b is down").to.equal(true);
  });

  it("does not report not found if the only reachable owners have lost their data", () => {
    const tracker = new ReadQuorumTracker({ r: 2, pr: 0 }, { owners: [a, b, c], healthyOwners: [a] });
    tracker.recordRecovering(a, undefined);
    tracker.recordResponse(fallback, notFound);
    tracker.recordResponse(other, notFound);
    expect(tracker.reached).to.equal(false);
    tracker.recordResponse(other, found);
    expect(tracker.reached, "a record counts as a response").to.equal(true);
  });
});
