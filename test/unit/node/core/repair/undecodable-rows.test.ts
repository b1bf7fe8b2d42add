import { expect } from "chai";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { NO_BALLOT } from "../../../../../node/core/version/consensus.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import type { TestNode } from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient, NONE } from "../../../../support/virtual/key-client.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";

const GARBAGE = Uint8Array.of(255, 255, 255);
const DECISION = { ballot: NO_BALLOT, proposedMs: 1, retainUntilMs: 1, log: NONE, proposal: undefined };
const DAMAGE: Record<string, (record: Uint8Array) => Uint8Array> = {
  "is cut short": (record) => record.slice(0, 12),
  "is empty": () => NONE,
  "has a malformed log": (record) =>
    encodeRecord({ ...decodeRecord(record), consensus: { ...DECISION, log: GARBAGE } }),
  "has a malformed proposal": (record) =>
    encodeRecord({ ...decodeRecord(record), consensus: { ...DECISION, proposal: GARBAGE } }),
};

for (const [name, damage] of Object.entries(DAMAGE))
  describe(`a row that matches its digest, but whose record ${name}`, () => {
    let client: KeyClient;
    let damaged: TestNode;

    beforeEach(async () => {
      client = await connect("carts", 3, ["membership"], { scrubIntervalMs: 2_000 });
      await client.write({ text: "1" });
      damaged = client.owners[0];
      const { disk, ports } = damaged;
      const record = damage(damaged.record("k")!);
      await damaged.restart(() =>
        disk.data.putRow({ ...damaged.row("k")!, record, digest: ports.hash.md5(record) }),
      );
      await client.cluster.advance(3_000);
    });

    async function expectRepaired(): Promise<void> {
      await client.cluster.advance(10_000);
      expect(damaged.row("k")!.digest).to.deep.equal(client.owners[1].row("k")!.digest);
      expect(damaged.eventsOf("row_corrupt")).to.not.be.empty;
    }

    it("fails no get through any node, and is repaired", async () => {
      const reads = client.owners.map((via) =>
        client.read({}, via).then(({ values }) => values.join(), String),
      );
      expect(await client.cluster.run(Promise.all(reads))).to.deep.equal(["1", "1", "1"]);
      await expectRepaired();
    });

    it("fails no delete", async () => {
      expect(await client.write({})).to.equal("ok");
      await expectRepaired();
      expect(await client.values()).to.deep.equal([]);
    });

    it("fails no scan of all buckets, which is how a backup reads", async () => {
      const request = {
        bucket: undefined,
        prefix: NONE,
        limit: 10,
        projection: "records",
        options: noOptions,
      } as const;
      let keys = 0;
      let after: Uint8Array | undefined;
      do {
        const page = await client.cluster.run(execute(damaged.core, { op: "scan", ...request, after }));
        if (page.kind === "failed") throw new Error(page.message);
        keys += page.records.length;
        after = page.next;
      } while (after !== undefined);
      expect(keys).to.equal(1);
      await expectRepaired();
    });

    it("is found by the scrub", async () => {
      const read = await client.cluster.run(damaged.store.verifyRows({ after: undefined, maxRows: 10 }));
      expect(read).to.deep.include({ corrupt: [keyNamed("k").position] });
      damaged.enable("antiEntropy");
      await expectRepaired();
    });
  });
