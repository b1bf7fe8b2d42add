import { expect } from "chai";
import fc from "fast-check";
import {
  type BeliefChange,
  DETECTOR,
  FailureDetector,
} from "../../../../../node/core/membership/failure-detector.ts";
import { scaled } from "../../../../property-defaults.ts";
import { nodeId } from "../reconfig/made-ring.ts";

const peer = nodeId(1);
const other = nodeId(2);

/** A failure detector with a manual clock. Ticks are on time unless the test stalls the node. */
class DetectorHarness {
  readonly changes: BeliefChange[] = [];
  readonly probes: { atMs: number; peer: string }[] = [];
  readonly detector: FailureDetector;
  nowMs = 0;
  stalls = 0;
  /**
   * Whether a peer responds to probes. The response is immediate and is reported like that of any other call.
   */
  answers: (peer: string) => boolean = () => false;

  constructor() {
    this.detector = new FailureDetector({
      nowMs: () => this.nowMs,
      onChange: (change) => void this.changes.push(change),
    });
    this.detector.start();
    for (const each of [peer, other]) this.detector.connected(each);
    this.changes.length = 0;
  }

  /** Runs the node for `ms`, calling `during` every 50 ms between the ticks. */
  run(ms: number, during: () => void = () => undefined): void {
    const endMs = this.nowMs + ms;
    while (this.nowMs < endMs) {
      this.nowMs += 50;
      during();
      if (this.nowMs % DETECTOR.tickMs === 0) this.#tick();
    }
  }

  /** Stalls the node for `ms`, then runs its next tick. */
  stall(ms: number): void {
    this.nowMs += ms;
    this.#tick();
  }

  answer(from = peer, waitedMs = 1, measured?: "replicate" | "read"): void {
    this.detector.heard(from);
    this.detector.answered(from, waitedMs, measured);
  }

  reasons(): string[] {
    return this.changes.map(({ belief, reason }) => `${belief} ${reason}`);
  }

  #tick(): void {
    const { probe, stalledMs } = this.detector.tick();
    if (stalledMs > 0) this.stalls += 1;
    for (const each of probe) {
      this.probes.push({ atMs: this.nowMs, peer: each });
      this.detector.sent(each);
      if (this.answers(each)) this.answer(each);
    }
  }
}

describe("failure detector", () => {
  it("knows nothing good of a peer that was never met, and takes a connection for a sign of life", () => {
    const detector = new FailureDetector({ nowMs: () => 7, onChange: () => undefined });
    expect(detector.health(peer)).to.deep.equal({ belief: "down", reason: "never_connected", sinceMs: 0 });
    detector.connected(peer);
    expect(detector.health(peer)).to.deep.equal({ belief: "up", reason: "heard", sinceMs: 7 });
    detector.disconnected(peer);
    expect(detector.health(peer)).to.include({ belief: "down", reason: "disconnected" });
    expect(detector.isHealthy(peer)).to.equal(false);
    expect(detector.connectedPeers()).to.deep.equal([]);
  });

  it("convicts a peer that was asked and stays silent, within 800 ms, not before 600 and not unprobed", () => {
    for (let phase = 0; phase < DETECTOR.tickMs; phase += 50) {
      const harness = new DetectorHarness();
      harness.run(phase);
      const sentMs = harness.nowMs;
      harness.detector.sent(peer);
      harness.run(550);
      expect(harness.detector.isHealthy(peer), `after 550 ms, phase ${phase}`).to.equal(true);
      harness.run(250);
      expect(harness.probes.filter(({ atMs }) => atMs < harness.changes[0]!.sinceMs)).to.have.lengthOf(2);
      expect(harness.reasons()).to.deep.equal(["down silent"]);
      expect(harness.changes[0]!.sinceMs - sentMs).to.be.within(600, 800);
    }
  });

  it("leaves a peer alone whose answers wait for its disk, as long as it answers probes", () => {
    const harness = new DetectorHarness();
    harness.answers = () => true;
    harness.detector.sent(peer);
    harness.run(10_000);
    expect(harness.changes).to.deep.equal([]);
  });

  it("takes back a verdict of silence at the first thing heard", () => {
    const harness = new DetectorHarness();
    harness.answers = (each) => each === other;
    harness.detector.sent(peer);
    harness.run(5_000);
    harness.answers = () => true;
    harness.detector.heard(peer);
    expect(harness.reasons()).to.deep.equal(["down silent", "up heard"]);
    harness.run(10_000);
    expect(harness.changes, "old calls stay unanswered, and say nothing").to.have.lengthOf(2);
  });

  it("lets a peer that is heard, but does not hear, come back for a moment only once", () => {
    const harness = new DetectorHarness();
    harness.answers = (each) => each === other;
    harness.detector.sent(peer);
    // The peer has marked this node down, and probes it with the same backoff that this node would use.
    for (const pauseMs of [1_000, 2_000, 4_000, 8_000, 10_000]) {
      harness.run(pauseMs);
      harness.detector.heard(peer);
      harness.run(200);
      harness.detector.heard(peer);
    }
    expect(harness.reasons().slice(0, 2)).to.deep.equal(["down silent", "up heard"]);
    expect(harness.changes.filter(({ belief }) => belief === "up").length).to.be.at.most(2);
    expect(harness.detector.isHealthy(peer)).to.equal(false);
  });

  it("asks a deaf peer again, a second after it is heard, and not before", () => {
    const harness = new DetectorHarness();
    harness.answers = (each) => each === other;
    harness.detector.sent(peer);
    harness.run(30_000, () => harness.detector.heard(peer));
    harness.probes.length = 0;
    harness.run(5_000, () => harness.detector.heard(peer));
    expect(harness.probes.filter((probe) => probe.peer === peer)).to.have.lengthOf(5);
    harness.answers = () => true;
    harness.run(1_000, () => harness.detector.heard(peer));
    expect(harness.detector.isHealthy(peer)).to.equal(true);
  });

  it("probes a silent peer after 1, 2, 4, 8 and then every 10 seconds", () => {
    const harness = new DetectorHarness();
    harness.detector.sent(peer);
    harness.run(1_000);
    const downMs = harness.changes[0]!.sinceMs;
    harness.probes.length = 0;
    harness.answers = (each) => each === other;
    harness.run(40_000);
    const atSeconds = harness.probes
      .filter((each) => each.peer === peer)
      .map(({ atMs }) => (atMs - downMs) / 1_000);
    expect(atSeconds).to.deep.equal([1, 3, 7, 15, 25, 35]);
  });

  it("finds a peer frozen within 3 seconds though nobody wants anything of it", () => {
    const harness = new DetectorHarness();
    harness.answers = (each) => each !== peer || harness.nowMs < 5_000;
    harness.run(20_000);
    const [change] = harness.changes;
    expect(harness.reasons()).to.deep.equal(["down silent"]);
    expect(change!.peer).to.equal(peer);
    expect(change!.sinceMs).to.be.within(5_000, 8_000);
  });

  it("tells slow from dead: three late writes in a row make a peer slow, a prompt one clears it", () => {
    const harness = new DetectorHarness();
    harness.answers = () => true;
    harness.detector.late(peer, harness.nowMs, "replicate");
    harness.detector.late(peer, harness.nowMs, "replicate");
    harness.answer(peer, 900, "replicate");
    expect(harness.detector.isSlow(peer), "two are not enough").to.equal(false);
    harness.detector.late(peer, harness.nowMs, "replicate");
    expect(harness.detector.isSlow(peer)).to.equal(true);
    expect(harness.detector.isHealthy(peer)).to.equal(true);
    harness.answer(peer, 3, "read");
    expect(harness.detector.isSlow(peer), "its reads are another matter").to.equal(true);
    harness.answer(peer, 20, "replicate");
    expect(harness.reasons()).to.deep.equal(["slow late", "up heard"]);
  });

  it("gives a slow peer its place back after 10 s without another late answer", () => {
    const harness = new DetectorHarness();
    harness.answers = () => true;
    for (let i = 0; i < 3; i++) harness.detector.late(peer, harness.nowMs, "read");
    harness.run(9_800);
    expect(harness.detector.isSlow(peer)).to.equal(true);
    harness.run(400);
    expect(harness.detector.isSlow(peer)).to.equal(false);
    harness.detector.late(peer, harness.nowMs, "read");
    expect(harness.detector.isSlow(peer), "it starts anew").to.equal(false);
  });

  it("convicts a peer that is heard all the while and answers nothing, until it answers", () => {
    const harness = new DetectorHarness();
    harness.detector.sent(peer);
    harness.run(4_000, () => {
      harness.detector.heard(peer);
      harness.answer(other);
    });
    expect(harness.reasons()).to.deep.equal(["down deaf"]);
    expect(harness.probes.length, "not on the strength of a disk that takes its time").to.be.within(2, 4);
    harness.detector.heard(peer);
    expect(harness.detector.isHealthy(peer), "being heard is not news").to.equal(false);
    harness.answer();
    expect(harness.detector.isHealthy(peer)).to.equal(true);
  });

  it("sends no more probes to a thousand idle peers than to a hundred, and every peer gets its own", () => {
    const probesOf = (count: number): Map<string, number> => {
      const harness = new DetectorHarness();
      const peers = Array.from({ length: count }, (_, n) => nodeId(n + 1));
      for (const each of peers) harness.detector.connected(each);
      harness.answers = () => true;
      harness.run(60_000);
      const counts = new Map(peers.map((each): [string, number] => [each, 0]));
      for (const probe of harness.probes) counts.set(probe.peer, counts.get(probe.peer)! + 1);
      return counts;
    };
    const sum = (counts: Map<string, number>): number => [...counts.values()].reduce((all, n) => all + n, 0);
    const [few, hundred, thousand] = [probesOf(10), probesOf(100), probesOf(1_000)];
    expect([...new Set(few.values())], "every two seconds").to.deep.equal([30]);
    expect(sum(hundred)).to.equal(3_000);
    expect(sum(thousand)).to.be.at.most(3_000);
    expect(Math.min(...thousand.values())).to.be.at.least(2);
  });

  it("convicts nobody for the time in which this node itself was stopped", () => {
    for (const stallMs of [750, 3_000, 60_000]) {
      const harness = new DetectorHarness();
      harness.detector.sent(peer);
      harness.run(150);
      harness.stall(stallMs);
      expect(harness.stalls).to.equal(1);
      expect(harness.changes, `stopped for ${stallMs} ms`).to.deep.equal([]);
      // Messages that the peers sent during the stall are still in the socket and are read now.
      harness.answer();
      harness.answer(other);
      harness.answers = () => true;
      harness.run(2_000);
      expect(harness.changes).to.deep.equal([]);
    }
  });

  it("notices that it was stopped before its first tick, too", () => {
    const harness = new DetectorHarness();
    harness.stall(1_500);
    expect(harness.stalls).to.equal(1);
  });

  it("does not call a peer slow for answers that this node could not read while it was stopped", () => {
    const harness = new DetectorHarness();
    const sentMs = harness.nowMs;
    harness.stall(2_000);
    for (let i = 0; i < 5; i++) harness.detector.late(peer, sentMs, "replicate");
    expect(harness.changes).to.deep.equal([]);
  });

  it("does not flap under overload: a peer whose event loop stops for up to 500 ms at a time stays up", () => {
    const stops = fc.array(fc.tuple(fc.integer({ min: 50, max: 500 }), fc.integer({ min: 50, max: 300 })), {
      minLength: 20,
      maxLength: 60,
    });
    fc.assert(
      fc.property(stops, (episodes) => {
        const harness = new DetectorHarness();
        for (const [stoppedMs, runningMs] of episodes) {
          harness.run(stoppedMs, () => {
            harness.detector.sent(peer);
            harness.answer(other);
          });
          harness.run(runningMs, () => {
            harness.answer(peer, stoppedMs, "replicate");
            harness.answer(other);
          });
        }
        expect(harness.changes).to.deep.equal([]);
      }),
      { numRuns: scaled(100) },
    );
  });

  it("has no verdict without the silence, and no silence without the verdict, whatever happens", () => {
    const facts = fc.array(
      fc.record({
        kind: fc.constantFrom("sent", "heard", "answered", "pass", "stall", "disconnect", "connect"),
        ms: fc.integer({ min: 1, max: 30 }).map((n) => n * 50),
      }),
      { maxLength: 80 },
    );
    fc.assert(
      fc.property(facts, (steps) => {
        const harness = new DetectorHarness();
        let connected = true;
        for (const { kind, ms } of steps) {
          if (kind === "sent") harness.detector.sent(peer);
          if (kind === "heard" && connected) harness.detector.heard(peer);
          if (kind === "answered" && connected) harness.answer();
          if (kind === "pass") harness.run(ms, () => harness.answer(other));
          if (kind === "stall") harness.stall(Math.max(ms, 750));
          if (kind === "disconnect") harness.detector.disconnected(peer);
          if (kind === "connect") harness.detector.connected(peer);
          if (kind === "disconnect") connected = false;
          if (kind === "connect") connected = true;
          const { belief, reason } = harness.detector.health(peer);
          if (!connected) expect(reason).to.equal("disconnected");
          else if (kind === "answered" || kind === "connect") expect(belief).to.not.equal("down");
          else if (kind === "heard") expect(reason).to.not.equal("silent");
        }
        for (const change of harness.changes) if (change.peer === other) expect(change.belief).to.equal("up");
      }),
    );
  });
});
