import { expect } from "chai";
import * as fc from "fast-check";
import {
  type PeerStatusChange,
  DETECTOR,
  FailureDetector,
} from "../../../../../node/core/membership/failure-detector.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";

const peer = nodeId(1);
const other = nodeId(2);

/** A failure detector with a manual clock. Ticks are on time unless the test stalls the node. */
class DetectorHarness {
  readonly changes: PeerStatusChange[] = [];
  readonly probes: { atMs: number; peer: string }[] = [];
  readonly detector: FailureDetector;
  monotonicMs = 0;
  wallOffsetMs = 0;
  stalls = 0;
  /**
   * Whether a peer responds to probes. The response is immediate and is reported like that of any other call.
   */
  responds: (peer: string) => boolean = () => false;

  constructor(timeoutScale = 1) {
    this.detector = new FailureDetector({
      timeoutScale,
      oldestWriteAgeMs: () => 0,
      monotonicMs: () => this.monotonicMs,
      wallMs: () => this.monotonicMs + this.wallOffsetMs,
      onChange: (change) => void this.changes.push(change),
    });
    this.detector.start();
    for (const each of [peer, other]) this.detector.connected(each);
    this.changes.length = 0;
  }

  /** Runs the node for `ms`, calling `during` every 50 ms between the ticks. */
  run(ms: number, during: () => void = () => undefined): void {
    const endMs = this.monotonicMs + ms;
    while (this.monotonicMs < endMs) {
      this.monotonicMs += 50;
      during();
      if (this.monotonicMs % DETECTOR.tickMs === 0) this.#tick();
    }
  }

  /** Stalls the node for `ms`, then runs its next tick. */
  stall(ms: number): void {
    this.monotonicMs += ms;
    this.#tick();
  }

  respond(from = peer, waitedMs = 1): void {
    this.detector.received(from);
    this.detector.responded(from, undefined, { elapsedMs: waitedMs, stalledMs: 0 });
  }

  reasons(): string[] {
    return this.changes.map(({ status, reason }) => `${status} ${reason}`);
  }

  #tick(): void {
    const { probe, stalledMs } = this.detector.tick();
    if (stalledMs > 0) this.stalls += 1;
    for (const each of probe) {
      this.probes.push({ atMs: this.monotonicMs, peer: each });
      this.detector.sent(each);
      if (this.responds(each)) this.respond(each);
    }
  }
}

describe("failure detector", () => {
  it("treats a peer as down until it first connects, and again after it disconnects", () => {
    const detector = new FailureDetector({
      monotonicMs: () => 7,
      wallMs: () => 7,
      timeoutScale: 1,
      oldestWriteAgeMs: () => 0,
      onChange: () => undefined,
    });
    expect(detector.health(peer)).to.deep.equal({ status: "down", reason: "never_connected", sinceMs: 0 });
    detector.connected(peer);
    expect(detector.health(peer)).to.deep.equal({ status: "up", reason: "responsive", sinceMs: 7 });
    detector.disconnected(peer);
    expect(detector.health(peer)).to.include({ status: "down", reason: "disconnected" });
    expect(detector.isHealthy(peer)).to.equal(false);
    expect(detector.connectedPeers()).to.deep.equal([]);
  });

  it("marks a peer down 600 to 800 ms after an unanswered request, and only after probing it", () => {
    for (let phase = 0; phase < DETECTOR.tickMs; phase += 50) {
      const harness = new DetectorHarness();
      harness.run(phase);
      const sentMs = harness.monotonicMs;
      harness.detector.sent(peer);
      harness.run(550);
      expect(harness.detector.isHealthy(peer), `after 550 ms, phase ${phase}`).to.equal(true);
      harness.run(250);
      expect(harness.probes.filter(({ atMs }) => atMs < harness.changes[0]!.sinceMs)).to.have.lengthOf(2);
      expect(harness.reasons()).to.deep.equal(["down timeout"]);
      expect(harness.changes[0]!.sinceMs - sentMs).to.be.within(600, 800);
    }
  });

  it("multiplies its patience with peers and with its own stalls by the timeout scale", () => {
    const harness = new DetectorHarness(10);
    harness.responds = (each) => each === other;
    harness.detector.sent(peer);
    harness.run(7_800);
    expect(harness.changes).to.deep.equal([]);
    harness.run(200);
    expect(harness.reasons()).to.deep.equal(["down timeout"]);
    harness.stall(5_200);
    expect(harness.detector.stallFreeMs()).to.equal(13_200);
    harness.stall(5_400);
    expect(harness.detector.stallFreeMs()).to.equal(0);
  });

  it("counts a suspension as a stall, even before its next tick, but not a wall clock that is set back", () => {
    const harness = new DetectorHarness();
    const { detector } = harness;
    harness.responds = () => true;
    harness.run(1_000);
    harness.wallOffsetMs -= 60_000;
    harness.run(1_000);
    expect([detector.stalledMs(), detector.stallFreeMs()]).to.deep.equal([0, 2_000]);
    harness.wallOffsetMs += 60_000;
    expect([detector.stalledMs(), detector.stallFreeMs()]).to.deep.equal([60_000, 0]);
    harness.run(1_000);
    expect([detector.stalledMs(), detector.stallFreeMs(), harness.stalls]).to.deep.equal([60_200, 800, 1]);
  });

  it("adds up the time for which a peer is down, from its last message on", () => {
    const harness = new DetectorHarness();
    harness.run(5_000);
    harness.detector.disconnected(peer);
    harness.run(1_000);
    harness.detector.connected(peer);
    harness.responds = () => true;
    harness.run(5_000);
    expect(harness.detector.downMs(peer)).to.equal(6_000);
  });

  it("keeps a peer up while its responses wait for its disk, as long as it responds to probes", () => {
    const harness = new DetectorHarness();
    harness.responds = () => true;
    harness.detector.sent(peer);
    harness.run(10_000);
    expect(harness.changes).to.deep.equal([]);
  });

  it("marks a timed-out peer up as soon as any message arrives from it", () => {
    const harness = new DetectorHarness();
    harness.responds = (each) => each === other;
    harness.detector.sent(peer);
    harness.run(5_000);
    harness.responds = () => true;
    harness.detector.received(peer);
    expect(harness.reasons()).to.deep.equal(["down timeout", "up responsive"]);
    harness.run(10_000);
    expect(harness.changes, "calls from before the recovery do not count").to.have.lengthOf(2);
  });

  it("does not flap when a peer can send but cannot receive", () => {
    const harness = new DetectorHarness();
    harness.responds = (each) => each === other;
    harness.detector.sent(peer);
    // The peer has marked this node down, and probes it with the same backoff that this node would use.
    for (const pauseMs of [1_000, 2_000, 4_000, 8_000, 10_000]) {
      harness.run(pauseMs);
      harness.detector.received(peer);
      harness.run(200);
      harness.detector.received(peer);
    }
    expect(harness.reasons().slice(0, 2)).to.deep.equal(["down timeout", "up responsive"]);
    expect(harness.changes.filter(({ status }) => status === "up").length).to.be.at.most(2);
    expect(harness.detector.isHealthy(peer)).to.equal(false);
  });

  it("probes a peer with a one-way link once a second while its messages arrive", () => {
    const harness = new DetectorHarness();
    harness.responds = (each) => each === other;
    harness.detector.sent(peer);
    harness.run(30_000, () => harness.detector.received(peer));
    harness.probes.length = 0;
    harness.run(5_000, () => harness.detector.received(peer));
    expect(harness.probes.filter((probe) => probe.peer === peer)).to.have.lengthOf(5);
    harness.responds = () => true;
    harness.run(1_000, () => harness.detector.received(peer));
    expect(harness.detector.isHealthy(peer)).to.equal(true);
  });

  it("probes an unresponsive peer at intervals of 1, 2, 4, 8 and then 10 seconds", () => {
    const harness = new DetectorHarness();
    harness.detector.sent(peer);
    harness.run(1_000);
    const downMs = harness.changes[0]!.sinceMs;
    harness.probes.length = 0;
    harness.responds = (each) => each === other;
    harness.run(40_000);
    const atSeconds = harness.probes
      .filter((each) => each.peer === peer)
      .map(({ atMs }) => (atMs - downMs) / 1_000);
    expect(atSeconds).to.deep.equal([1, 3, 7, 15, 25, 35]);
  });

  it("detects a frozen peer within 3 seconds even without traffic", () => {
    const harness = new DetectorHarness();
    harness.responds = (each) => each !== peer || harness.monotonicMs < 5_000;
    harness.run(20_000);
    const [change] = harness.changes;
    expect(harness.reasons()).to.deep.equal(["down timeout"]);
    expect(change!.peer).to.equal(peer);
    expect(change!.sinceMs).to.be.within(5_000, 8_000);
  });

  it("marks a peer down if it keeps sending but never responds, until it does respond", () => {
    const harness = new DetectorHarness();
    harness.detector.sent(peer);
    harness.run(4_000, () => {
      harness.detector.received(peer);
      harness.respond(other);
    });
    expect(harness.reasons()).to.deep.equal(["down one_way_link"]);
    expect(harness.probes.length, "probed first, because its disk might just be slow").to.be.within(2, 4);
    harness.detector.received(peer);
    expect(harness.detector.isHealthy(peer), "only a response clears the status").to.equal(false);
    harness.respond();
    expect(harness.detector.isHealthy(peer)).to.equal(true);
  });

  it("sends no more probes to 1,000 idle peers than to 100, and probes each of them", () => {
    const countProbes = (count: number): Map<string, number> => {
      const harness = new DetectorHarness();
      const peers = Array.from({ length: count }, (_, n) => nodeId(n + 1));
      for (const each of peers) harness.detector.connected(each);
      harness.responds = () => true;
      harness.run(60_000);
      const counts = new Map(peers.map((each): [string, number] => [each, 0]));
      for (const probe of harness.probes) counts.set(probe.peer, counts.get(probe.peer)! + 1);
      return counts;
    };
    const sum = (counts: Map<string, number>): number => [...counts.values()].reduce((all, n) => all + n, 0);
    const [few, hundred, thousand] = [countProbes(10), countProbes(100), countProbes(1_000)];
    expect([...new Set(few.values())], "every two seconds").to.deep.equal([30]);
    expect(sum(hundred)).to.equal(3_000);
    expect(sum(thousand)).to.be.at.most(3_000);
    expect(Math.min(...thousand.values())).to.be.at.least(2);
  });

  it("does not count its own stall against its peers", () => {
    for (const stallMs of [750, 3_000, 60_000]) {
      const harness = new DetectorHarness();
      harness.detector.sent(peer);
      harness.run(150);
      harness.stall(stallMs);
      expect(harness.stalls).to.equal(1);
      expect(harness.changes, `stalled for ${stallMs} ms`).to.deep.equal([]);
      // Messages that the peers sent during the stall are still in the socket and are read now.
      harness.respond();
      harness.respond(other);
      harness.responds = () => true;
      harness.run(2_000);
      expect(harness.changes).to.deep.equal([]);
    }
  });

  it("detects a stall before its first tick", () => {
    const harness = new DetectorHarness();
    harness.stall(1_500);
    expect(harness.stalls).to.equal(1);
  });

  it("does not flap when an overloaded peer's event loop blocks for up to 500 ms at a time", async () => {
    const stalls = fc.array(fc.tuple(fc.integer({ min: 50, max: 500 }), fc.integer({ min: 50, max: 300 })), {
      minLength: 20,
      maxLength: 60,
    });
    await fc.assert(
      fc.property(stalls, (episodes) => {
        const harness = new DetectorHarness();
        for (const [blockedMs, runningMs] of episodes) {
          harness.run(blockedMs, () => {
            harness.detector.sent(peer);
            harness.respond(other);
          });
          harness.run(runningMs, () => {
            harness.respond(peer, blockedMs);
            harness.respond(other);
          });
        }
        expect(harness.changes).to.deep.equal([]);
      }),
      { numRuns: scaled(100) },
    );
  });

  it("keeps each peer's status consistent with its traffic for any sequence of events", async () => {
    const events = fc.array(
      fc.record({
        kind: fc.constantFrom("sent", "received", "responded", "advance", "stall", "disconnect", "connect"),
        ms: fc.integer({ min: 1, max: 30 }).map((n) => n * 50),
      }),
      { maxLength: 80 },
    );
    await fc.assert(
      fc.property(events, (steps) => {
        const harness = new DetectorHarness();
        let connected = true;
        for (const { kind, ms } of steps) {
          if (kind === "sent") harness.detector.sent(peer);
          if (kind === "received" && connected) harness.detector.received(peer);
          if (kind === "responded" && connected) harness.respond();
          if (kind === "advance") harness.run(ms, () => harness.respond(other));
          if (kind === "stall") harness.stall(Math.max(ms, 750));
          if (kind === "disconnect") harness.detector.disconnected(peer);
          if (kind === "connect") harness.detector.connected(peer);
          if (kind === "disconnect") connected = false;
          if (kind === "connect") connected = true;
          const { status, reason } = harness.detector.health(peer);
          if (!connected) expect(reason).to.equal("disconnected");
          else if (kind === "responded" || kind === "connect") expect(status).to.not.equal("down");
          else if (kind === "received") expect(reason).to.not.equal("timeout");
        }
        for (const change of harness.changes) if (change.peer === other) expect(change.status).to.equal("up");
      }),
    );
  });
});
