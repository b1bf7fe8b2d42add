import { createHash } from "node:crypto";
import { expect } from "chai";
import { KeyedHash, ScopedTimers, nodeTimers, wallClock } from "../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../node/adapters/secret.ts";

describe("keyed hash", () => {
  it("computes HMAC-SHA-256 truncated to 16 bytes (RFC 4231, test case 5)", () => {
    const key = { id: 3, bytes: new Uint8Array(20).fill(0x0c), retiredMs: undefined };
    const tag = new KeyedHash(new ClusterSecret([key], Date.now)).mac(3, Buffer.from("Test With Truncation"));
    expect(Buffer.from(tag!).toString("hex")).to.equal("a3b6167473100ee06e0c796c2955552b");
  });

  it("returns no MAC for a key that is unknown or was retired too long ago", () => {
    const bytes = new Uint8Array(16);
    const keys = [
      { id: 1, bytes, retiredMs: undefined },
      { id: 2, bytes: new Uint8Array(16).fill(2), retiredMs: 0 },
    ];
    let nowMs = 0;
    const hash = new KeyedHash(new ClusterSecret(keys, () => nowMs));
    expect(hash.currentKeyId()).to.equal(1);
    expect(hash.mac(2, bytes)).to.have.length(16);
    nowMs = 31 * 24 * 60 * 60 * 1000;
    expect(hash.mac(2, bytes)).to.equal(undefined);
    expect(hash.mac(9, bytes)).to.equal(undefined);
  });

  it("computes MD5", () => {
    const hash = new KeyedHash(
      new ClusterSecret([{ id: 1, bytes: new Uint8Array(16), retiredMs: undefined }], Date.now),
    );
    const expected = createHash("md5").update("cart").digest("hex");
    expect(Buffer.from(hash.md5(new TextEncoder().encode("cart"))).toString("hex")).to.equal(expected);
  });
});

describe("node timers", () => {
  it("runs a callback once after the delay, unless it is canceled", async () => {
    const ran: string[] = [];
    nodeTimers.after(5, () => ran.push("kept"));
    const cancel = nodeTimers.after(5, () => ran.push("canceled"));
    cancel();
    expect(ran).to.deep.equal([]);
    await new Promise<void>((resolve) => nodeTimers.after(30, resolve));
    expect(ran).to.deep.equal(["kept"]);
  });

  it("does not fire immediately for a delay of more than 24 days", async () => {
    let ran = false;
    const cancel = nodeTimers.after(2 ** 40, () => (ran = true));
    await new Promise<void>((resolve) => nodeTimers.after(10, resolve));
    cancel();
    expect(ran).to.equal(false);
  });

  it("runs `soon` callbacks after those of already settled promises", async () => {
    const order: string[] = [];
    const soon = new Promise<void>((resolve) =>
      nodeTimers.soon(() => {
        order.push("soon");
        resolve();
      }),
    );
    void Promise.resolve().then(() => order.push("promise"));
    await soon;
    expect(order).to.deep.equal(["promise", "soon"]);
  });

  it("runs no scoped timer after its scope is stopped", async () => {
    const [stopped, other] = [new ScopedTimers(), new ScopedTimers()];
    const ran: string[] = [];
    for (const [name, timers] of Object.entries({ stopped, other })) {
      timers.after(5, () => ran.push(`${name} after`));
      timers.soon(() => ran.push(`${name} soon`));
    }
    stopped.stop();
    await new Promise<void>((resolve) => nodeTimers.after(30, resolve));
    // If this process stalls, the timers fire before the `soon` callbacks.
    await new Promise<void>((resolve) => nodeTimers.soon(resolve));
    expect(ran).to.have.members(["other soon", "other after"]);
  });
});

describe("wall clock", () => {
  it("advances monotonically in milliseconds and returns the current date", async () => {
    const startMs = performance.now();
    const before = wallClock.monotonicMs();
    await new Promise((resolve) => setTimeout(resolve, 20));
    expect(wallClock.monotonicMs() - before).to.be.within(15, performance.now() - startMs + 1);
    expect(wallClock.wallMs()).to.be.greaterThan(Date.parse("2025-01-01"));
  });
});
