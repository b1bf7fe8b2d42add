import { expect } from "chai";
import type { RequestedTimeToLive } from "../../../../../node/core/coordinator/types.ts";
import type { DocumentOperation } from "../../../../../node/core/version/document-update.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient } from "../../../../support/virtual/key-client.ts";

const MINUTE_MS = 60_000;
const ALONE = { options: { ...noOptions, r: 1, w: 1 } };

const add = (field: string, by = 1n): DocumentOperation => ({ op: "increment", path: [field], by });
const take = (field: string, by: bigint): DocumentOperation => ({ op: "take", path: [field], by });

function ttl(minutes: number, maxAgeMinutes?: number): { timeToLive: RequestedTimeToLive } {
  return { timeToLive: { ttlMs: minutes * MINUTE_MS, maxAgeMs: maxAgeMinutes && maxAgeMinutes * MINUTE_MS } };
}

describe("a document", () => {
  let client: KeyClient;
  beforeEach(async () => {
    client = await connect("carts.doc");
  });

  it("is replaced whole by a put, also by one of what was read", async () => {
    await client.update(add("stock", 5n));
    await client.update(add("sold"));
    await client.write({ text: (await client.get()).values[0] });
    expect(await client.values()).to.deep.equal(['{"sold":1,"stock":5}']);
    await client.write({ text: '{"stock":2}' });
    await client.update(add("stock"));
    expect(await client.values()).to.deep.equal(['{"stock":3}']);
  });

  for (const [operation, text] of [
    ["put", '{"milk":1}'],
    ["delete", undefined],
  ])
    it(`keeps 200 updates after the retry of an earlier ${operation}`, async () => {
      const first = { text, requestId: "retried" };
      await client.write(first);
      await client.write({ text: '{"tea":0}' });
      const updates = Array.from({ length: 200 }, () =>
        execute(client.owners[1].core, { op: "update", ...client.request(), operations: [add("tea")] }),
      );
      await client.cluster.run(Promise.all(updates));
      expect(await client.write({ ...first, attempt: 2 })).to.equal("outcome_unknown");
      expect(await client.values()).to.deep.equal(['{"tea":200}']);
    });

  describe("with take", () => {
    it("loses the amount, and the field at zero or below", async () => {
      await client.write({ text: '{"eggs":1,"milk":3,"tea":2}' });
      for (const field of ["eggs", "milk", "tea", "absent"])
        expect(await client.update(take(field, 2n))).to.equal("ok");
      expect(await client.values()).to.deep.equal(['{"milk":1}']);
    });

    it("keeps what was added concurrently", async () => {
      await client.update(add("milk", 2n));
      await client.cluster.partition(client.owners[2]);
      await client.update(add("milk", 5n), ALONE, client.owners[2]);
      await client.update(take("milk", 2n));
      await client.cluster.heal();
      expect(await client.values()).to.deep.equal(['{"milk":5}']);
    });

    it("loses the amount once if the request is retried", async () => {
      await client.update(add("milk", 5n));
      for (const attempt of [1, 2]) await client.update(take("milk", 2n), { requestId: "retried", attempt });
      expect(await client.values()).to.deep.equal(['{"milk":3}']);
    });
  });

  describe("that is put only if new", () => {
    it("is written once, acknowledged to its retry, and does not undo a delete", async () => {
      const first = { text: "1", ifNew: true, requestId: "retried" };
      expect(await client.write(first)).to.equal("ok");
      expect(await client.write({ ...first, attempt: 2 })).to.equal("ok");
      expect(await client.write({ text: "2", ifNew: true })).to.equal("precondition_failed");
      expect(await client.values()).to.deep.equal(["1"]);
      await client.write({});
      expect(await client.write({ text: "3", ifNew: true })).to.equal("precondition_failed");
    });

    it("with ifMissing undoes a delete, replaces nothing, and merges with a concurrent update", async () => {
      await client.write({ text: "1" });
      expect(await client.write({ text: "2", ifMissing: true })).to.equal("precondition_failed");
      await client.write({});
      await client.cluster.advance(100);
      await client.cluster.partition(client.owners[2]);
      await client.update(add("tea"), ALONE, client.owners[2]);
      expect(await client.write({ text: '{"milk":1}', ifMissing: true })).to.equal("ok");
      await client.cluster.heal();
      expect(await client.values()).to.deep.equal(['{"milk":1,"tea":1}']);
    });

    it("merges with a concurrent update", async () => {
      await client.cluster.partition(client.owners[2]);
      await client.update(add("tea"), ALONE, client.owners[2]);
      await client.write({ text: '{"milk":1}', ifNew: true });
      await client.cluster.heal();
      expect(await client.values()).to.deep.equal(['{"milk":1,"tea":1}']);
    });
  });

  describe("with a lifetime", () => {
    /** The minutes until it expires, and until it reaches its maximum age. */
    async function remaining(): Promise<number[]> {
      const { expiresAtMs, renewableUntilMs } = (await client.get()).siblings[0]!.lifetime;
      const nowMs = client.owners[0].core.clusterClock.nowMs();
      return [expiresAtMs, renewableUntilMs].map((ms) => Math.round((ms - nowMs) / MINUTE_MS));
    }

    it("gets it from the update that creates it, with no maximum age by default", async () => {
      await client.update(add("a"), ttl(5));
      expect(await remaining()).to.deep.equal([5, Infinity]);
    });

    it("has its expiry extended only by an update with a longer TTL, up to the maximum age", async () => {
      await client.write({ text: '{"a":1}', ...ttl(5, 20) });
      for (const [fields, minutes] of [
        [{}, 5],
        [ttl(2), 5],
        [ttl(10), 10],
        [ttl(15, 60), 15],
        [ttl(30), 20],
      ] as const) {
        expect(await client.update(add("a"), fields)).to.equal("ok");
        expect(await remaining()).to.deep.equal([minutes, 20]);
      }
    });

    it("lives until its maximum age after an update with a TTL of 0", async () => {
      await client.write({ text: '{"a":1}', ...ttl(5, 20) });
      await client.update(add("a"), ttl(0));
      expect(await remaining()).to.deep.equal([20, 20]);
    });

    for (const minutes of [60, 0])
      it(`cuts a TTL of ${minutes} minutes to the maximum age in an update, but refuses it in a put`, async () => {
        expect(await client.update(add("a"), ttl(minutes, 30))).to.equal("ok");
        expect(await remaining()).to.deep.equal([30, 30]);
        await client.write({ text: '{"a":1}', ...ttl(5, 20) });
        expect(await client.update(add("a"), ttl(minutes, 30))).to.equal("ok");
        expect(await remaining()).to.deep.equal([20, 20]);
        expect(await client.write({ text: "1", ...ttl(minutes, 30) })).to.equal("invalid_ttl");
      });

    it("is renewed up to its maximum age", async () => {
      await client.write({ text: '{"a":1}', ...ttl(5, 20) });
      expect(await client.renew(30 * MINUTE_MS)).to.equal("ok");
      expect(await client.renew(30 * MINUTE_MS)).to.equal("not_renewable");
      expect(await remaining()).to.deep.equal([20, 20]);
    });

    it("gets a shorter one only from a put", async () => {
      await client.update(add("a"));
      await client.update(add("a"), ttl(5));
      expect(await remaining()).to.deep.equal([Infinity, Infinity]);
      await client.write({ text: '{"a":1}', ...ttl(2, 3) });
      expect(await remaining()).to.deep.equal([2, 3]);
    });

    it("expires as a whole, and neither a delete nor an update brings any of it back", async () => {
      await client.update(add("a"), ttl(0.1));
      await client.update(add("b"));
      await client.cluster.advance(10_000);
      expect(await client.update(add("c"), { ifExists: true })).to.equal("key_not_found");
      await client.update(add("b"), ttl(0.1));
      expect(await client.values()).to.deep.equal(['{"b":1}']);
      await client.cluster.advance(10_000);
      await client.write({});
      expect(await client.values()).to.deep.equal([]);
    });
  });
});
