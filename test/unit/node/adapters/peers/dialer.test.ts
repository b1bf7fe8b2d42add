import { expect } from "chai";
import { defaultPeerLimits, type PeerLimits } from "../../../../../node/adapters/peers/connection.ts";
import {
  type DialResult,
  parsePeerAddress,
  type PeerAddress,
  PeerDialer,
} from "../../../../../node/adapters/peers/dialer.ts";
import { formatHostAndPort, isWildcard } from "../../../../../node/config/values.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { FakeClock } from "../../../fake-clock.ts";
import { until } from "../../../../support/until.ts";
import { newNodeId } from "../../../../support/real/peer-fixture.ts";

const ONE: PeerAddress = { host: "127.0.0.1", port: 1 };
const TWO: PeerAddress = { host: "127.0.0.1", port: 2 };

describe("peer dialer", () => {
  const clock = new FakeClock();
  let dialer: PeerDialer;
  let dials: { address: string; atMs: number; done: (result: DialResult) => void }[];
  let connected: Set<NodeId>;
  let members: Set<NodeId>;
  let events: string[];

  function start(seeds: PeerAddress[], limits: Partial<PeerLimits> = {}): void {
    clock.freeze();
    dials = [];
    events = [];
    connected = new Set();
    members = new Set();
    dialer = new PeerDialer(
      {
        limits: { ...defaultPeerLimits, minBackoffMs: 10, maxBackoffMs: 80, ...limits },
        log: ({ event }) => events.push(event),
        dial: ({ address }, done) =>
          dials.push({ address: formatHostAndPort(address), atMs: performance.now(), done }),
        isConnected: (peer) => connected.has(peer),
        isMember: (peer) => members.has(peer),
      },
      seeds,
    );
  }

  async function advanceToDial(count: number): Promise<void> {
    for (let i = 0; i < 1_000 && dials.length < count; i++) await clock.advance(1);
    expect(dials.length).to.be.at.least(count);
  }

  /** Fails each of the first `count` dials as soon as it is made. */
  async function failUntil(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      await advanceToDial(i + 1);
      dials[i]!.done({ kind: "failed" });
    }
  }

  async function expectNoDials(durationMs = 200): Promise<void> {
    const before = dials.length;
    await clock.advance(durationMs);
    expect(dials.length).to.equal(before);
  }

  afterEach(() => dialer.close());

  it("makes one attempt at a time, with a capped exponential backoff", async () => {
    start([ONE]);
    await advanceToDial(1);
    await expectNoDials();
    await failUntil(9);
    await advanceToDial(10);
    const delays = dials.slice(1).map((dial, i) => dial.atMs - dials[i]!.atMs);
    for (const delay of delays.slice(3)) expect(delay).to.be.within(40, 81);
  });

  it("does not dial a connected peer, and dials all its addresses when it disconnects", async () => {
    start([ONE]);
    const peer = newNodeId();
    await advanceToDial(1);
    connected.add(peer);
    dialer.learn(peer, TWO);
    dials[0]!.done({ kind: "connected", peer });
    await expectNoDials();
    connected.delete(peer);
    dialer.wake(peer);
    await advanceToDial(3);
    expect(new Set(dials.slice(1).map((dial) => dial.address))).to.deep.equal(
      new Set(["127.0.0.1:1", "127.0.0.1:2"]),
    );
  });

  it("removes a learned address that points to this node or is outdated, but never a seed", async () => {
    start([ONE], { maxBackoffMs: 20 });
    const peer = newNodeId();
    dialer.learn(peer, TWO);
    await advanceToDial(2);
    dials.find((dial) => dial.address === "127.0.0.1:2")!.done({ kind: "self" });
    await expectNoDials(100);
    const [seedDial] = dials.filter((dial) => dial.address === "127.0.0.1:1");
    dialer.learn(peer, ONE);
    dialer.forget(peer, ONE);
    seedDial!.done({ kind: "failed" });
    await advanceToDial(3);
    expect(dials[2]!.address).to.equal("127.0.0.1:1");
  });

  it("waits for the maximum backoff after being rejected", async () => {
    start([ONE], { maxBackoffMs: 300 });
    await advanceToDial(1);
    dials[0]!.done({ kind: "rejected" });
    await expectNoDials(150);
    await advanceToDial(2);
  });

  it("limits the number of addresses and logs those that it ignores", async () => {
    start([], { maxAddresses: 3 });
    for (let port = 1; port <= 5; port++) dialer.learn(newNodeId(), { host: "127.0.0.1", port });
    await advanceToDial(3);
    await expectNoDials(50);
    expect(dials).to.have.length(3);
    expect(events).to.deep.equal(["peer_address_ignored", "peer_address_ignored"]);
  });

  it("logs once when a seed name cannot be resolved", async () => {
    start([{ host: "no..host", port: 1 }], { resolveIntervalMs: 20 });
    await until("the warning", () => events.length > 0);
    expect(events).to.deep.equal(["peer_seed_resolution_failed"]);
    expect(dials).to.deep.equal([]);
  });

  it("evicts a learned address that has long been unreachable, unless it is a member's or a seed", async () => {
    const THREE = { host: "127.0.0.1", port: 3 };
    start([TWO], { evictAfterMs: 100 });
    const member = newNodeId();
    members.add(member);
    dialer.learn(newNodeId(), ONE);
    dialer.learn(member, THREE);
    const deadlineMs = performance.now() + 100;
    const lateFailures: string[] = [];
    const lateFailureCount = (port: number): number =>
      lateFailures.filter((each) => each.endsWith(`:${port}`)).length;
    for (let i = 0; lateFailureCount(2) < 6 || lateFailureCount(3) < 6; i++) {
      await advanceToDial(i + 1);
      if (performance.now() > deadlineMs) lateFailures.push(dials[i]!.address);
      dials[i]!.done({ kind: "failed" });
    }
    expect(lateFailureCount(1), "no further attempt after the first failure past the deadline").to.be.at.most(
      1,
    );
  });
});

describe("peer address", () => {
  it("round-trips host:port, with an IPv6 host in brackets", () => {
    for (const text of ["10.0.0.1:7081", "node-0.nodes.default.svc:1", "[fd00::2]:65535"]) {
      expect(formatHostAndPort(parsePeerAddress(text)!)).to.equal(text);
    }
    expect(parsePeerAddress("[::1]:7")).to.deep.equal({ host: "::1", port: 7 });
  });

  it("rejects any other format", () => {
    for (const text of [
      "",
      "host",
      ":1",
      "host:",
      "host:0",
      "host:65536",
      "::1:7",
      "[host]:1",
      "a b:1",
      "http://a:1",
    ]) {
      expect(parsePeerAddress(text), text).to.equal(undefined);
    }
  });

  it("recognizes wildcard hosts, which cannot be dialed", () => {
    expect(["0.0.0.0", "::", "127.0.0.1"].map(isWildcard)).to.deep.equal([true, true, false]);
  });
});
