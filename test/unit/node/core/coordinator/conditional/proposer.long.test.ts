import { expect } from "chai";
import { decodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { ACCEPT, INTENT, PREPARE } from "../../../../../../node/core/coordinator/conditional/acceptor.ts";
import type { ClientKeyOperation } from "../../../../../../node/core/coordinator/conditional/key-operations.ts";
import { entityTag } from "../../../../../../node/core/version/context.ts";
import { DOCUMENT_CONTENT_TYPE } from "../../../../../../node/core/version/document.ts";
import { MAX_STAMP_AGE_MS } from "../../../../../../node/core/version/request-log.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { toRowKey } from "../../../../../support/virtual/world/simulated-disk.ts";
import { toScript } from "../../../../../support/virtual/world/simulated-interpreter.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import {
  ABSENT,
  type Client,
  connect,
  connectAndCloseRounds,
  EMPTY,
  INCR,
  LWW,
  MINUTE_MS,
  PRESENT,
  REDIS,
  RING,
  SIBLINGS,
} from "./key-client.ts";

/** Schedules that random faults rarely produce. The simulator checks the protocol as a whole. */

describe("conditional requests", () => {
  for (const healthy of [0, 1, 2])
    it(`refuse a write for certain if only owner ${healthy} has disk space, and still read`, async () => {
      const client = await connect(SIBLINGS);
      expect(await client.put("a", { precondition: ABSENT })).to.equal("ok");
      await client.cluster.settle();
      for (const { store } of client.owners.toSpliced(healthy, 1))
        store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
      expect(await client.put("b", { precondition: PRESENT })).to.equal("read_only");
      expect((await client.get(true)).text).to.equal("a");
    });

  for (const bucket of [SIBLINGS, LWW])
    it(`compare and set a value in the bucket "${bucket}"`, async () => {
      const client = await connect(bucket);
      expect(await client.put("a", { precondition: PRESENT })).to.equal("precondition_failed");
      expect(
        client.owners.map((node) => client.recordOn(node)),
        "a rejected write",
      ).to.deep.equal([undefined, undefined, undefined]);
      await client.put("a", {});
      await client.put("b", {});
      const matches = {
        kind: "matches",
        etags: [entityTag((await client.get(false)).siblings, client.other.ports.hash)],
      } as const;
      expect(await client.put("c", { precondition: ABSENT })).to.equal("precondition_failed");
      expect(await client.put("d", { precondition: matches })).to.equal("ok");
      expect(await client.put("e", { precondition: matches })).to.equal("precondition_failed");
      expect((await client.get(false)).text).to.equal("d");
      await client.delete(PRESENT);
      expect(await client.put("f", { precondition: ABSENT })).to.equal("ok");
    });

  it("need a majority, unlike plain ones", async () => {
    const client = await connect(SIBLINGS);
    for (const node of client.owners.slice(1)) node.crash();
    await client.cluster.settle();
    const result = await client.cluster.run(client.startPut("a", { precondition: ABSENT }));
    expect(result).to.include({ code: "quorum_unreachable", maybeApplied: false });
    expect(result).to.have.property("message").that.includes("needs 2 of the key's 3 owners and 1 could");
    expect(await client.put("b", {})).to.equal("ok");
  });

  it("write nothing for a read in a cluster of one node", async () => {
    const client = await connect(SIBLINGS, {}, makeRing({ members: makeMembers(1), partitions: 8 }));
    const [node] = client.owners;
    await client.get(true, node);
    expect(client.recordOn(node)).to.equal(undefined);
  });

  it("say which epoch they wait for after a second bootstrap over existing data", async () => {
    const client = await connect(SIBLINGS);
    const { cluster, owners } = client;
    await cluster.install({ ...RING, epoch: 3 });
    await client.put("a", { precondition: ABSENT });
    for (const node of cluster.nodes) node.crash();
    for (const node of cluster.nodes) node.writeRing(undefined);
    await cluster.start();
    await cluster.advance(20_000);
    const result = await cluster.run(client.startPut("b", { precondition: PRESENT }, owners[0]));
    expect(result).to.have.property("message").that.includes("in generation 0, epoch 3");
    await cluster.install({ ...RING, epoch: 3 });
    expect(await client.put("b", { precondition: PRESENT })).to.equal("ok");
    expect((await client.get(true)).text).to.equal("b");
  });

  for (const bucket of [SIBLINGS, LWW])
    it(`do not make an unknown key of "${bucket}" look deleted, or a restore would skip it`, async () => {
      const client = await connect(bucket);
      const unknown = await client.get(false);
      await client.cluster.partition(client.owners[2]);
      await client.get(true);
      expect(client.recordOn(client.owners[0])).to.have.property("consensus");
      expect((await client.get(false)).context).to.have.length(unknown.context!.length);
    });

  it("replace a corrupt row if all owners are needed, and the others overlap with every majority", async () => {
    const client = await connect(SIBLINGS, { writeQuorum: 3, readCacheBytes: 0 });
    await client.put("a", { precondition: ABSENT });
    const { data } = client.owners[1].disk;
    const row = data.rows.get(toRowKey(client.position))!;
    data.putRow({ ...row, record: row.record.subarray(1) });
    expect((await client.get(true)).text).to.equal("a");
    expect(client.recordOn(client.owners[1])?.siblings).to.have.length(1);
  });

  it("ask only a majority to vote on a write, and the other owner if one is silent", async () => {
    const client = await connect(SIBLINGS);
    const [first] = client.owners;
    await client.put("a", { precondition: ABSENT }, first);
    const asked: TestNode[] = [];
    client.cluster.observe(({ to, endpoint, isResponse }) => {
      if (endpoint.startsWith("conditional.") && !isResponse) asked.push(to);
    });
    expect(await client.put("b", { precondition: PRESENT }, first)).to.equal("ok");
    expect(asked.map(({ id }) => id)).to.deep.equal([asked[0]!.id, asked[0]!.id]);
    asked[0]!.pause(MINUTE_MS);
    expect(await client.put("c", { precondition: PRESENT }, first)).to.equal("ok");
  });

  for (const copies of [2, 3])
    it(`are refused if all ${copies} copies are corrupt, until a plain put replaces them`, async () => {
      const ring = makeRing({ members: makeMembers(3), partitions: 8 });
      const client = await connect(SIBLINGS, { readCacheBytes: 0, scrubIntervalMs: 10_000 }, ring);
      const { cluster, owners, position } = client;
      if (copies === 2) await cluster.partition(owners[2]);
      await client.put("a", { precondition: ABSENT });
      await cluster.advance(100);
      for (const { disk } of owners.slice(0, copies)) {
        const row = disk.data.rows.get(toRowKey(position))!;
        disk.data.putRow({ ...row, record: row.record.subarray(1) });
      }
      await cluster.heal();
      for (const node of owners) node.enable("antiEntropy");
      await cluster.advance(MINUTE_MS);
      expect(await client.get(true).catch(String)).to.match(/value is lost/);
      expect(await client.put("b", { context: undefined })).to.equal("ok");
      await cluster.advance(MINUTE_MS);
      expect((await client.get(true)).text).to.equal("b");
    });

  it("do not take a corrupt row for a missing key", async () => {
    const client = await connect(SIBLINGS, { readCacheBytes: 0 });
    const [first, second, third] = client.owners;
    await client.cluster.partition(third);
    await client.put("a", { precondition: ABSENT });
    const row = second.disk.data.rows.get(toRowKey(client.position))!;
    second.disk.data.putRow({ ...row, record: row.record.subarray(1) });
    first.crash();
    client.cluster.drop(({ endpoint }) => endpoint === "replicate");
    await client.cluster.heal();
    expect(await client.put("b", { precondition: ABSENT })).to.equal("quorum_unreachable");
  });

  it("make progress on two owners that cannot reach each other", async () => {
    const client = await connect(REDIS);
    const [first, second] = client.owners;
    await client.cluster.partition(first, [second]);
    const count = async (via: TestNode): Promise<string[]> => {
      const counts = [];
      while (counts.length < 30) counts.push(decodeUtf8((await client.apply(INCR, via)).after!.value));
      return counts;
    };
    const counts = await client.cluster.run(Promise.all([count(first), count(second)]));
    expect(new Set(counts.flat()).size).to.equal(60);
  });

  describe("that are repeated", () => {
    it("do not delete the next holder's lock after a lost response", async () => {
      const client = await connect(REDIS);
      const [first, second] = client.owners;
      await client.put("holder 1", { precondition: ABSENT });
      client.cluster.drop(({ from, to, isResponse }) => from === first && to === client.other && isResponse);
      const deliverFailover = client.hold(({ to, endpoint }) => to === second && endpoint === "forward");
      const deleted = client.apply({ kind: "delete" });
      await client.cluster.settle();
      expect(await client.put("holder 2", { precondition: ABSENT }, first)).to.equal("ok");
      await client.cluster.advance(100);
      deliverFailover();
      expect((await client.cluster.run(deleted)).before).to.include({ type: "string" });
      expect((await client.get(true, first)).text).to.equal("holder 2");
    });

    it("keep a delayed first attempt from succeeding, even after the retry has left the log", async () => {
      const client = await connect(SIBLINGS, { maxLoggedRequests: 1 });
      await client.put("a", { precondition: ABSENT });
      const firstSentMs = client.other.core.clusterClock.nowMs();
      const delayed = { precondition: ABSENT, requestId: "delayed", firstSentMs };
      expect(await client.put("late", { ...delayed, attempt: 2 })).to.equal("precondition_failed");
      await client.delete(PRESENT);
      expect(await client.put("late", delayed)).to.equal("precondition_failed");

      const later = { precondition: PRESENT, attempt: 2, firstSentMs: firstSentMs + 5 };
      expect(await client.put("b", later)).to.equal("precondition_failed");
      expect(await client.put("late", delayed)).to.equal("stamp_refused");
      expect(await client.put("late", { ...delayed, attempt: 3 })).to.equal("outcome_unknown?");
      expect((await client.get(true)).text).to.equal("");
    });
  });

  describe("that are repeated without the time of their first attempt", () => {
    const retry = { requestId: "retried", attempt: 2 };

    it("get no 412 after a success that the log has dropped, however long ago", async () => {
      const client = await connect(SIBLINGS);
      expect(await client.put("a", { ...retry, attempt: 1, precondition: ABSENT })).to.equal("ok");
      await client.cluster.advance(5 * MINUTE_MS);
      expect(await client.put("a", { ...retry, precondition: ABSENT })).to.equal("outcome_unknown?");
    });

    it("are executed if the log is complete, or the key still has the version that they require", async () => {
      const client = await connect(SIBLINGS);
      expect(await client.put("a", { ...retry, precondition: ABSENT })).to.equal("ok");
      await client.cluster.advance(5 * MINUTE_MS);
      const etags = [entityTag((await client.get(true)).siblings, client.other.ports.hash)];
      const replace = { ...retry, precondition: { kind: "matches", etags } } as const;
      expect([await client.put("b", replace), await client.put("b", replace)]).to.deep.equal(["ok", "ok"]);
      expect(await client.put("c", replace)).to.equal("outcome_unknown?");
      expect((await client.get(true)).text).to.equal("b");
    });
  });

  describe("with one owner down", () => {
    it("leave nothing of a read of a missing key, nor of a session that has expired", async () => {
      const client = await connectAndCloseRounds(REDIS);
      const { cluster, owners } = client;
      owners[2].crash();
      for (let i = 0; i < 3; i++) expect((await client.get(true)).text).to.equal("");
      expect(owners.map((node) => client.recordOn(node))).to.deep.equal([undefined, undefined, undefined]);
      await client.put("session", { timeToLive: { ttlMs: 3_000 } });
      const expire = {
        kind: "expire",
        type: undefined,
        timeToLive: { ttlMs: 3_000 },
        conditions: [],
      } as const;
      for (let i = 0; i < 3; i++) expect((await cluster.run(client.apply(expire))).isApplied).to.equal(true);
      await cluster.advance(3 * MINUTE_MS);
      expect(owners.map((node) => client.recordOn(node))).to.deep.equal([undefined, undefined, undefined]);
    });

    it("leave nothing of a read after a false condition, once its round has been closed", async () => {
      const client = await connectAndCloseRounds(SIBLINGS);
      expect(await client.put("a", { precondition: PRESENT })).to.equal("precondition_failed");
      await client.cluster.advance(2 * MINUTE_MS);
      client.owners[2].crash();
      await client.get(true);
      expect(client.recordOn(client.owners[0])).to.equal(undefined);
    });

    for (const restarts of [false, true])
      it(`still outrank its proposal${restarts ? " after the others have restarted" : ""}`, async () => {
        const client = await connectAndCloseRounds(SIBLINGS);
        const [first, ...others] = client.owners;
        await client.strand("stray");
        await client.cluster.partition(first);
        if (restarts) for (const node of others) await node.restart();
        await client.cluster.advance(5 * MINUTE_MS);
        expect((await client.get(true)).text).to.equal("");
        await client.cluster.advance(5 * MINUTE_MS);
        await client.cluster.heal();
        expect((await client.get(true, first)).text).to.equal("");
      });

    it("are not overtaken by a proposal that reaches it after the round was closed", async () => {
      const client = await connectAndCloseRounds(SIBLINGS);
      const { cluster, owners } = client;
      const [first, second, third] = owners;
      const ballot = { generation: 0, epoch: 1, counter: 100, member: 0 };
      const prepare = { ...client.name, position: client.position, ballot, intent: INTENT.add };
      expect((await first.call(second, PREPARE.single, { ...prepare, want: "record" })).response).to.include({
        status: "granted",
      });
      await cluster.advance(2 * MINUTE_MS);
      const accept = { ballot, position: client.position, record: EMPTY };
      expect((await first.call(third, ACCEPT.single, accept)).response).to.include({ status: "outbid" });
    });
  });

  describe("with an unknown outcome", () => {
    for (const leadMs of [3_000, 9_000, -50_100])
      it(`stay undone if the client's clock is off by ${leadMs} ms`, async () => {
        const client = await connect(SIBLINGS);
        const firstSentMs = client.other.core.clusterClock.nowMs() + leadMs;
        const delayed = { precondition: ABSENT, requestId: "delayed", firstSentMs };
        expect(await client.put("late", { ...delayed, attempt: 2 })).to.equal("outcome_unknown?");
        for (let waitedMs = 0; waitedMs < 3 * MINUTE_MS; waitedMs += 2_500) {
          expect((await client.get(true)).text).to.equal("");
          await client.cluster.advance(2_500);
          expect(await client.put("late", delayed)).to.not.equal("ok");
        }
      });

    it("are not settled by a retry whose time is far ahead, which must not block the key", async () => {
      const client = await connect(SIBLINGS, { maxLoggedRequests: 1 });
      const firstSentMs = client.other.core.clusterClock.nowMs() + 60 * MINUTE_MS;
      for (const text of ["a", "b"])
        expect(await client.put(text, { precondition: ABSENT, attempt: 2, firstSentMs })).to.equal(
          "stamp_refused",
        );
      expect(await client.put("c", { precondition: ABSENT })).to.equal("ok");
    });

    it("are settled by a retry that is too old for the log", async () => {
      const client = await connect(SIBLINGS, { maxLoggedRequests: 1 });
      const firstSentMs = client.other.core.clusterClock.nowMs();
      await client.put("a", { precondition: ABSENT });
      await client.delete(PRESENT);
      const delayed = { precondition: ABSENT, requestId: "delayed", firstSentMs };
      expect(await client.put("late", { ...delayed, attempt: 2 })).to.equal("outcome_unknown?");
      await client.put("late", delayed);
      expect((await client.get(true)).text).to.equal("");
    });

    it("fail only at their deadline, after which a paused owner does not apply them", async () => {
      const client = await connect(SIBLINGS);
      const { cluster, owners, other } = client;
      const resume = client.hold(({ to, endpoint }) => to === owners[0] && endpoint === "forward");
      await cluster.partition(other, owners.slice(1));
      let isFinished = false;
      const put = client.startPut("late", { precondition: ABSENT }).finally(() => (isFinished = true));
      await cluster.advance(1_000);
      expect(isFinished, "while the first owner may still propose it").to.equal(false);
      expect(await cluster.run(put)).to.include({ maybeApplied: true });

      expect((await client.get(true, owners[1])).text).to.equal("");
      resume();
      await cluster.settle();
      expect((await client.get(true, owners[1])).text).to.equal("");
    });

    it("are not applied late by an owner that has no earlier message to tell their age by", async () => {
      const client = await connect(SIBLINGS);
      const { cluster, owners, other } = client;
      const resume = client.hold(({ to, endpoint }) => to === owners[0] && endpoint === "forward");
      await cluster.partition(other, owners.slice(1));
      expect(await client.put("late", { precondition: ABSENT })).to.equal("coordinator_lost?");
      // The owner forgets the sender's clock.
      await cluster.partition(other);
      resume();
      await cluster.settle();
      expect((await client.get(true, owners[1])).text).to.equal("");
    });

    it("are not applied by a round whose votes arrive after their deadline", async () => {
      const client = await connect(SIBLINGS);
      const [first] = client.owners;
      const resume = client.hold(({ endpoint }) => endpoint === "conditional.prepare.batch");
      const hurried = client.startPut(
        "late",
        { precondition: ABSENT, options: { ...noOptions, timeoutMs: 10 } },
        first,
      );
      const patient = client.get(true, first);
      void hurried.then(resume);
      expect((await patient).text).to.equal("");
      expect(await hurried).to.include({ kind: "failed", maybeApplied: false });
    });

    it("stay undone once a read has missed them, also when the records have been swept", async () => {
      const client = await connect(SIBLINGS);
      const [first] = client.owners;
      await client.strand("stray");
      await client.cluster.partition(first);
      expect((await client.get(true)).text).to.equal("");
      await client.cluster.advance(5 * MINUTE_MS);
      expect(client.recordOn(first)?.consensus?.proposal, "the sweep spares a proposal").to.not.equal(
        undefined,
      );
      expect(client.recordOn(client.owners[1])?.consensus).to.include({ retainUntilMs: Infinity });
      await client.cluster.heal();
      expect((await client.get(true, first)).text).to.equal("");
    });

    it("are not stored in hints", async () => {
      const client = await connect(SIBLINGS);
      const [first, second, third] = client.owners;
      await client.strand("stray");
      await client.cluster.partition(third);
      expect(await client.put("plain", { options: { ...noOptions, w: 3 } }, first)).to.equal("ok");
      expect(client.recordOn(second)?.consensus?.proposal).to.not.equal(undefined);
      expect(client.recordOn(client.other, "hints")).to.have.property("siblings").with.length(1);
      expect(client.recordOn(client.other, "hints")).to.not.have.property("consensus");
    });
  });

  it("give rising fencing tokens after a plain put, an emptied log, and any jump of the clocks", async () => {
    const client = await connect(SIBLINGS);
    const { cluster } = client;
    let last = 0;
    for (const jumpMs of [0, -60 * MINUTE_MS, 1e13, 0]) {
      await client.put("plain", {});
      await cluster.advance(3 * MINUTE_MS);
      for (const { hardwareClock } of cluster.nodes) hardwareClock.wallOffsetMs += jumpMs;
      await cluster.advance(10_000);
      const result = await cluster.run(client.startPut("a", { precondition: PRESENT }));
      if (result.kind === "failed") throw new Error(result.message);
      expect(result.fencingToken).to.be.within(last + 1, Number.MAX_SAFE_INTEGER);
      last = result.fencingToken!;
    }
  });

  describe("and expiry", () => {
    for (const bucket of [SIBLINGS, REDIS])
      it(`leave nothing of a lease in "${bucket}" without tombstone GC`, async () => {
        const client = await connect(bucket);
        await client.put("a", { precondition: ABSENT, timeToLive: { ttlMs: 1_000 } });
        await client.delete(PRESENT);
        await client.put("b", { precondition: ABSENT, timeToLive: { ttlMs: 1_000 } });
        await client.cluster.advance(3 * MINUTE_MS);
        expect(client.owners.map((node) => client.recordOn(node))).to.deep.equal([
          undefined,
          undefined,
          undefined,
        ]);
      });

    it("do not hide a later put that continues an expired value", async () => {
      const client = await connect(LWW);
      await client.put("a", { timeToLive: { ttlMs: 1_000 } });
      const { context } = await client.get(false);
      await client.cluster.advance(2_000);
      expect((await client.get(true)).text).to.equal("");
      await client.put("b", { context });
      expect((await client.get(true)).text).to.equal("b");
    });

    it("keep a tombstone that may have to defeat a hint", async () => {
      const client = await connect(LWW);
      await client.put("a", { precondition: ABSENT, timeToLive: { ttlMs: 1_000 } });
      await client.delete(PRESENT);
      await client.cluster.advance(3 * MINUTE_MS);
      expect(client.recordOn(client.owners[0])?.siblings[0]).to.include({ tombstone: true });
    });
  });

  describe("in a Redis database", () => {
    it("keep the value that GETDEL has returned only for as long as a retry can need it", async () => {
      const client = await connect(REDIS);
      const token = "0123456789abcdef0123456789abcdef";
      const holders = (): number =>
        client.owners.filter(({ disk }) =>
          Buffer.from(disk.data.rows.get(toRowKey(client.position))!.record).includes(token),
        ).length;
      await client.put(token, {});
      await client.cluster.run(client.apply({ kind: "take", type: "string" }));
      await client.put("next", {});
      await client.cluster.advance(MAX_STAMP_AGE_MS);
      expect(holders()).to.equal(3);
      const { record } = client.owners[0].disk.data.rows.get(toRowKey(client.position))!;
      await client.cluster.advance(2 * MINUTE_MS - MAX_STAMP_AGE_MS + 1_000);
      expect(holders()).to.equal(0);
      await client.cluster.run(
        client.owners[0].store.store({ position: client.position, record, hintFor: [] }),
      );
      expect(holders(), "after a merge with an old copy").to.equal(0);
      expect((await client.get(true)).text).to.equal("next");
    });

    it("keep the types of the fields that a command leaves alone", async () => {
      const client = await connect(REDIS);
      await client.put('{"nested":{"n":1}}', { contentType: DOCUMENT_CONTENT_TYPE });
      const elements = [{ name: "text", value: "2" }];
      const common = { type: "hash", timeToLive: undefined } as const;
      await client.cluster.run(client.apply({ ...common, kind: "putElements", elements, isIfAbsent: false }));
      await client.cluster.run(
        client.apply({ ...common, kind: "incrementField", name: "count", amount: "3" }),
      );
      expect((await client.get(false)).text).to.equal('{"count":3,"nested":{"n":1},"text":"2"}');
    });

    for (const attempt of [1, 2])
      it(`are not undone by the retry of a put whose attempt ${attempt} they have replaced`, async () => {
        const client = await connect(REDIS);
        await client.put("7", { requestId: "retried", attempt });
        await client.cluster.run(client.apply(INCR));
        expect(await client.put("7", { requestId: "retried", attempt: 3 })).to.equal("ok");
        expect((await client.get(false)).text).to.equal("8");
      });

    it("lose against a plain put that they have not seen, however busy a counter is", async () => {
      const client = await connect(REDIS);
      await client.cluster.run(client.apply(INCR));
      const [created] = (await client.get(false)).siblings;
      await client.cluster.run(Promise.all(Array.from({ length: 200 }, () => client.apply(INCR))));
      const { siblings, text } = await client.get(false);
      expect([text, siblings[0]!.modifiedMs]).to.deep.equal(["201", created!.modifiedMs]);
    });
  });
});

describe("an acceptor", () => {
  const ballot = { generation: 0, epoch: 1, counter: 100, member: 1 };
  const lower = { ...ballot, counter: 99 };

  async function accept(
    client: Client,
    from: TestNode,
    to: TestNode,
    withBallot = lower,
  ): Promise<string | undefined> {
    const request = { ballot: withBallot, position: client.position, record: EMPTY };
    return (await from.call(to, ACCEPT.single, request)).response?.status;
  }

  async function promise(client: Client, node: TestNode, fields = {}): Promise<void> {
    const request = { ...client.name, position: client.position, ballot, intent: INTENT.read, ...fields };
    expect(
      (await client.other.call(node, PREPARE.single, { ...request, want: "record" })).response,
    ).to.include({
      status: "granted",
    });
  }

  it("keeps a promise that it has evicted", async () => {
    const client = await connect(SIBLINGS, { maxPromises: 1 });
    const [node] = client.owners;
    await promise(client, node);
    for (const byte of [1, 2, 3]) await promise(client, node, { position: new Uint8Array(16).fill(byte) });
    expect(await accept(client, client.other, node)).to.equal("outbid");
  });

  it("keeps a promise through a restart", async () => {
    const client = await connect(SIBLINGS);
    const [node] = client.owners;
    await promise(client, node);
    await node.restart();
    expect(await accept(client, client.other, node)).to.equal("outbid");
  });

  it("learns the whole ballot from its peers if it has lost its promises together with a later ring", async () => {
    const client = await connect(SIBLINGS);
    const { cluster } = client;
    const [node, proposer] = client.owners;
    const later = { ...RING, epoch: 2 };
    await cluster.partition(node);
    await cluster.install(
      later,
      cluster.nodes.filter((each) => each !== node),
    );
    await promise(client, proposer, { ballot: { ...ballot, epoch: 2 } });
    await node.restart();
    await cluster.heal();
    await cluster.until(() => node.core.ring.current()?.epoch === 2, MINUTE_MS);
    expect(await accept(client, client.other, node, { ...lower, epoch: 2 })).to.equal("outbid");
  });
});

describe("scripts", () => {
  const add = (spentMs = 0, user = ""): ClientKeyOperation => ({ ...toScript("add", [1], spentMs), user });

  it("keep the replies of a long pipeline through a failover", async () => {
    const client = await connect(REDIS);
    const { cluster, owners, other } = client;
    cluster.drop(({ from, to }) => from === owners[0] && to === other);
    const operations = Array.from({ length: 200 }, (_, i) => (i % 2 === 0 ? INCR : add()));
    const result = await cluster.run(
      execute(other.core, { op: "conditional", ...client.request(), operations }),
    );
    expect(result.kind === "applied" && decodeUtf8(result.outcomes[199]!.reply!)).to.equal("200");
    expect((await client.get(true, owners[1])).text).to.equal("200");
  });

  it("keep a reply of 4,000 bytes through a failover", async () => {
    const client = await connect(REDIS);
    const { cluster, owners, other } = client;
    const text = "x".repeat(4_000);
    cluster.drop(({ from, to }) => from === owners[0] && to === other);
    const operations = [toScript("acquire", [text, Infinity]), toScript("get", [])];
    const result = await cluster.run(
      execute(other.core, { op: "conditional", ...client.request(), operations }),
    );
    expect(result.kind === "applied" && result.outcomes.map(({ reply }) => decodeUtf8(reply!))).to.deep.equal(
      ["true", text],
    );
  });

  it("are not applied again after the log has dropped their long result", async () => {
    const client = await connect(REDIS);
    const operations = Array.from({ length: 1_000 }, () => add());
    const requests = Array.from({ length: 20 }, () => ({ ...client.request(), operations }));
    const send = (i: number) =>
      client.cluster.run(execute(client.other.core, { op: "conditional", ...requests[i]! }));
    for (const i of requests.keys()) await send(i);
    expect(client.recordOn(client.owners[0])!.consensus!.log.length).to.be.below(66 * 1024);
    expect(await send(0)).to.include({ code: "outcome_unknown", maybeApplied: true });
    expect(await send(19)).to.include({ kind: "applied" });
    expect((await client.get(true)).text).to.equal("20000");
  });

  it("fail together and for certain beyond their user's share of the time, while another user's run", async () => {
    const client = await connect(REDIS);
    const send = (operations: ClientKeyOperation[]) =>
      client.cluster.run(
        execute(client.other.core, {
          op: "conditional",
          ...client.request(),
          options: { ...noOptions, timeoutMs: 1_000 },
          operations,
        }),
      );
    expect(await send([INCR, add(400, "eve"), add(400, "eve")])).to.include({
      code: "overloaded",
      maybeApplied: false,
    });
    expect(await send([add(1, "ada")])).to.include({ kind: "applied" });
    await client.cluster.advance(1_000);
    expect(await send([add(1, "eve")])).to.include({ kind: "applied" });
    expect((await client.get(true)).text).to.equal("2");
  });
});
