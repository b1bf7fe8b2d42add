import { createHash } from "node:crypto";
import { expect } from "chai";
import * as fc from "fast-check";
import { DynamoError } from "../../../client/errors.ts";
import { EndpointPool, parseEndpoint } from "../../../client/endpoints.ts";
import { partitionOf, positionOf } from "../../../client/router.ts";
import * as core from "../../../node/core/ring/ring.ts";

describe("EndpointPool", () => {
  const [a, b, c] = ["http://a:1", "http://b:1", "http://c:1"];
  const neverAnswers = (): Promise<boolean> => Promise.resolve(false);

  it("picks endpoints round-robin", () => {
    const pool = new EndpointPool([a, b, c], 0, neverAnswers);
    expect([0, 1, 2, 3].map(() => pool.pick([], [], 0))).to.deep.equal([a, b, c, a]);
  });

  it("picks a preferred endpoint first, and another one for the retry", () => {
    const pool = new EndpointPool([a, b], 0, neverAnswers);
    expect(pool.pick(["http://owner:1"], [], 0)).to.equal("http://owner:1");
    expect(pool.pick(["http://owner:1"], ["http://owner:1"], 0)).to.be.oneOf([a, b]);
  });

  it("skips an unresponsive endpoint during its cooldown, then sends a single probe", () => {
    const pool = new EndpointPool([a, b], 0, neverAnswers);
    pool.markDown(a, 1_000);
    expect([1, 2, 3].map(() => pool.pick([], [], 1_100))).to.deep.equal([b, b, b]);
    const later = [1, 2, 3, 4].map(() => pool.pick([], [], 1_300));
    expect(later.filter((endpoint) => endpoint === a)).to.have.length(1);
    pool.markUp(a);
    expect([1, 2].map(() => pool.pick([], [], 1_301)).sort()).to.deep.equal([a, b]);
  });

  it("increases the cooldown with each consecutive failure, up to ten seconds", () => {
    const pool = new EndpointPool([a, b], 0, neverAnswers);
    for (let i = 0; i < 20; i++) pool.markDown(a, 0);
    const picks = (monotonicMs: number): string[] => [1, 2].map(() => pool.pick([], [], monotonicMs));
    expect(picks(9_999)).to.deep.equal([b, b]);
    expect(picks(10_000)).to.include(a);
  });

  it("uses an endpoint in cooldown if there is no other, and the least recently tried once all were tried", () => {
    const pool = new EndpointPool([a, b], 0, neverAnswers);
    pool.markDown(a, 0);
    pool.markDown(b, 0);
    expect(pool.pick([], [], 1)).to.be.oneOf([a, b]);
    expect(pool.pick([], [b, a], 1)).to.equal(b);
  });

  it("retries a responding endpoint before a silent one, and a silent one before a dead one", () => {
    const pool = new EndpointPool([a, b], 0, neverAnswers);
    pool.markDown(a, 0, true);
    expect([[], [b]].map((tried) => pool.pick([], tried, 60_000))).to.deep.equal([b, b]);
    pool.markDown(b, 60_000);
    expect(pool.pick([], [b], 60_000)).to.equal(a);
  });

  it("accepts host:port and rejects invalid endpoints", () => {
    expect(parseEndpoint("10.0.0.1:8080")).to.equal("http://10.0.0.1:8080");
    expect(parseEndpoint("https://store.example/")).to.equal("https://store.example");
    expect(parseEndpoint("https://store.example/kv/")).to.equal("https://store.example/kv");
    for (const text of ["", "ftp://a", "http://a?x", "http://u:p@a", "http://"]) {
      expect(() => parseEndpoint(text), text).to.throw(DynamoError, /expected http:\/\/host:port/);
    }
    expect(() => new EndpointPool([], 0, neverAnswers)).to.throw(DynamoError, /must be a list/);
  });
});

describe("key positions in the client", () => {
  const hash = { md5: (bytes: Uint8Array): Uint8Array => createHash("md5").update(bytes).digest() };

  it("match the positions that the nodes compute", async () => {
    const name = fc.uint8Array({ maxLength: 300 });
    await fc.assert(
      fc.property(name, name, (bucket, key) => {
        const ours = positionOf(bucket, key);
        expect(Buffer.from(ours).toString("hex")).to.equal(
          Buffer.from(core.positionOf({ bucket, key }, hash)).toString("hex"),
        );
        for (const count of [8, 256, 65_536])
          expect(partitionOf(ours, count)).to.equal(core.partitionOf(ours, count));
      }),
    );
  });

  it("match fixed examples, because clients in other languages compute them too", () => {
    const hex = (bucket: string, key: string): string =>
      Buffer.from(positionOf(Buffer.from(bucket), Buffer.from(key))).toString("hex");
    expect(hex("carts", "alice")).to.equal(createHash("md5").update("\x05cartsalice").digest("hex"));
    expect(hex("b".repeat(200), "k")).to.equal(
      createHash("md5")
        .update(Buffer.from([0xc8, 0x01]))
        .update("b".repeat(200) + "k")
        .digest("hex"),
    );
  });
});
