import { expect } from "chai";
import { execute } from "../../../../simulator/world/execute.ts";
import { toRowKey } from "../../../../simulator/world/simulated-disk.ts";
import type { TestNode } from "../cluster-harness.ts";
import { noOptions } from "../coordinator/coordinator-harness.ts";
import { connect, type KeyClient, NONE } from "../coordinator/key-client.ts";
import { keyNamed } from "../storage/sample-writes.ts";

describe("a row that matches its digest but cannot be decoded", () => {
  let client: KeyClient;
  let damaged: TestNode;

  beforeEach(async () => {
    client = await connect("carts", 3, ["membership"], { scrubIntervalMs: 2_000 });
    await client.write({ text: "1" });
    damaged = client.owners[0];
    const { disk, ports } = damaged;
    await damaged.restart(() => disk.data.truncateRecord(toRowKey(keyNamed("k").position), ports.hash));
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
