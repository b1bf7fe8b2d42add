import { expect } from "chai";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { ClusterService } from "../../../../support/api/cluster-service.ts";

describe("executor", () => {
  it("changes nothing for a client that leaves after its write has started", async () => {
    const cluster = await new ClusterService().cluster();
    const node = cluster.nodes[0]!.core;
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
    const content = {
      value: Buffer.from("1"),
      contentType: "application/json",
      context: undefined,
      attempt: 1,
    };
    for (const [bucket, write] of [
      ["b", { op: "put" }],
      ["b.lww", { op: "delete" }],
      ["b.doc", { op: "put" }],
      ["b", { op: "put", precondition: { kind: "absent" } }],
    ] as const)
      // Some keys have another node as their proposer.
      for (const key of "abcdef") {
        const name = { bucket: Buffer.from(bucket), key: Buffer.from(key), requestId: "r", options };
        let checks = 0;
        const result = await cluster.run(
          execute(node, { ...name, ...content, ...write }, { isGone: () => checks++ > 0 }),
        );
        expect(result, bucket).to.include({ kind: "failed", maybeApplied: false });
        expect(await cluster.run(execute(node, { op: "get", ...name }))).to.deep.include({ siblings: [] });
      }
  });

  it("raises the PW of a put only in a Redis database", async () => {
    const store = new ClusterService();
    const node = store.createExecutor(1_000_000);
    const empty = new Uint8Array(0);
    const common = {
      key: Buffer.from("k"),
      value: empty,
      context: empty,
      contentType: "",
      requestId: "",
      attempt: 1,
    };
    for (const [bucket, pw] of [
      ["redis.0", undefined],
      ["redis.0", 1],
      ["redis.0", 3],
      ["carts", undefined],
    ] as const) {
      const options = { r: undefined, w: undefined, pr: undefined, pw, timeoutMs: undefined };
      await execute(node, { op: "put", ...common, bucket: Buffer.from(bucket), options });
    }
    expect(store.puts.map(({ options }) => options.pw)).to.deep.equal([2, 2, 3, undefined]);
  });
});
