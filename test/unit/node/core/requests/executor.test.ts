import { expect } from "chai";
import { execute } from "../../../../simulator/world/execute.ts";
import { ClusterService } from "../../http/cluster-service.ts";

describe("executor", () => {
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
