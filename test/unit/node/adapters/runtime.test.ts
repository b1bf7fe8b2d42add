import { createHash, createHmac } from "node:crypto";
import { expect } from "chai";
import fc from "fast-check";
import {
  CryptoRandom,
  KeyedHash,
  LifeTimers,
  nodeTimers,
  wallClock,
} from "../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../node/adapters/secret.ts";
import { InvariantBroken } from "../../../../node/core/errors.ts";

describe("crypto random", () => {
  it("gives as many bytes as asked for, never the same ones twice", () => {
    const random = new CryptoRandom();
    const seen = new Set<string>();
    for (let i = 0; i < 2_000; i++) seen.add(Buffer.from(random.bytes(12)).toString("hex"));
    expect(seen.size).to.equal(2_000);
    for (const length of [0, 1, 1_024, 1_025, 100_000]) expect(random.bytes(length)).to.have.length(length);
  });

  it("gives bytes that later calls do not change", () => {
    const random = new CryptoRandom();
    const kept = random.bytes(16);
    const before = Buffer.from(kept).toString("hex");
    for (let i = 0; i < 1_000; i++) random.bytes(16);
    expect(Buffer.from(kept).toString("hex")).to.equal(before);
  });

  it("stays below every limit", () => {
    const random = new CryptoRandom();
    fc.assert(
      fc.property(fc.integer({ min: 1, max: 2 ** 32 }), (limit) => {
        const value = random.below(limit);
        return Number.isInteger(value) && value >= 0 && value < limit;
      }),
    );
    expect(random.below(1)).to.equal(0);
  });

  it("favours no result: 60,000 throws of a die are within six standard deviations", () => {
    const random = new CryptoRandom();
    const counts = Array.from({ length: 6 }, () => 0);
    for (let i = 0; i < 60_000; i++) counts[random.below(6)]!++;
    for (const count of counts) expect(Math.abs(count - 10_000)).to.be.lessThan(548);
  });

  it("refuses limits that are none", () => {
    const random = new CryptoRandom();
    for (const limit of [0, -1, 1.5, NaN, 2 ** 32 + 1]) {
      expect(() => random.below(limit), String(limit)).to.throw(InvariantBroken);
    }
  });
});

describe("keyed hash", () => {
  it("is HMAC-SHA-256 cut to 16 bytes, for keys and texts of any length", () => {
    fc.assert(
      fc.property(
        fc.uint8Array({ minLength: 16, maxLength: 200 }),
        fc.array(
          fc.oneof(fc.uint8Array({ maxLength: 300 }), fc.uint8Array({ minLength: 4_090, maxLength: 4_100 })),
          {
            maxLength: 4,
          },
        ),
        (key, texts) => {
          const hash = new KeyedHash(
            new ClusterSecret([{ id: 3, bytes: key, retiredMs: undefined }], Date.now),
          );
          for (const text of texts) {
            const expected = createHmac("sha256", key).update(text).digest().subarray(0, 16);
            expect(Buffer.from(hash.mac(3, text)!).toString("hex")).to.equal(expected.toString("hex"));
          }
        },
      ),
    );
  });

  it("knows no tag of a key that is unknown or was retired too long ago", () => {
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

  it("answers MD5 beside it", () => {
    const hash = new KeyedHash(
      new ClusterSecret([{ id: 1, bytes: new Uint8Array(16), retiredMs: undefined }], Date.now),
    );
    const expected = createHash("md5").update("cart").digest("hex");
    expect(Buffer.from(hash.md5(new TextEncoder().encode("cart"))).toString("hex")).to.equal(expected);
  });
});

describe("node timers", () => {
  it("runs once after the delay, or never when cancelled", async () => {
    const ran: string[] = [];
    nodeTimers.after(5, () => ran.push("kept"));
    const cancel = nodeTimers.after(5, () => ran.push("cancelled"));
    cancel();
    expect(ran).to.deep.equal([]);
    await new Promise<void>((resolve) => nodeTimers.after(30, resolve));
    expect(ran).to.deep.equal(["kept"]);
  });

  it("does not run at once what is due after more than 24 days", async () => {
    let ran = false;
    const cancel = nodeTimers.after(2 ** 40, () => (ran = true));
    await new Promise<void>((resolve) => nodeTimers.after(10, resolve));
    cancel();
    expect(ran).to.equal(false);
  });

  it("runs `soon` after the promises that are already settled", async () => {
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

  it("of a life that has ended run no more", async () => {
    const [ended, other] = [new LifeTimers(), new LifeTimers()];
    const ran: string[] = [];
    for (const [name, timers] of Object.entries({ ended, other })) {
      timers.after(5, () => ran.push(`${name} after`));
      timers.soon(() => ran.push(`${name} soon`));
    }
    ended.end();
    await new Promise<void>((resolve) => nodeTimers.after(30, resolve));
    // If this process stalls, timers come first.
    await new Promise<void>((resolve) => nodeTimers.soon(resolve));
    expect(ran).to.have.members(["other soon", "other after"]);
  });
});

describe("wall clock", () => {
  it("counts forward in milliseconds, and knows today's date", async () => {
    const startMs = performance.now();
    const before = wallClock.monotonicMs();
    await new Promise((resolve) => setTimeout(resolve, 20));
    expect(wallClock.monotonicMs() - before).to.be.within(15, performance.now() - startMs + 1);
    expect(wallClock.wallMs()).to.be.greaterThan(Date.parse("2025-01-01"));
  });
});
