import { expect } from "chai";
import { MAX_POOLED_BYTES } from "../../node/core/codec/bytes.ts";
import { useRedisClients } from "./redis-clients.ts";

/** A node cuts the small records, messages and contexts of all requests from the same buffers. */
describe("concurrent requests", () => {
  const { harness, portOf, connect } = useRedisClients();
  /** From one byte to beyond the size at which a record gets a buffer of its own. Each repeats another byte. */
  const values = Array.from({ length: 48 }, (_, i) => Buffer.alloc(1 + i * (MAX_POOLED_BYTES / 32), 128 + i));
  const url = (node: number, target: string): string =>
    `http://${harness.nodes(3)[node % 3]!.client}/v1/${target}`;

  it("get only their own bytes over HTTP, raw and in JSON", async () => {
    await Promise.all(
      values.map(async (value, i) => {
        const target = `kv/shared-buffers/${i}`;
        const first = await fetch(url(i, target), { method: "PUT", body: value });
        // A node accepts a context only if every byte matches its signature.
        const headers = { "X-Dynamo-Context": first.headers.get("X-Dynamo-Context")! };
        const second = await fetch(url(i + 1, target), { method: "PUT", body: value, headers });
        expect(second.status).to.equal(204);
        const raw = await fetch(url(i + 2, target));
        expect(Buffer.from(await raw.arrayBuffer()).toString("hex")).to.equal(value.toString("hex"));
        // A write that has seen nothing adds a sibling, and siblings are sent as JSON.
        await fetch(url(i, target), { method: "PUT", body: value, headers: { "X-Dynamo-Context": "none" } });
        const { siblings } = (await (await fetch(url(i, target))).json()) as {
          siblings: { value: string }[];
        };
        expect(siblings.map((sibling) => sibling.value)).to.deep.equal(
          Array(2).fill(value.toString("base64")),
        );
      }),
    );
  });

  it("get only their own bytes over the Redis protocol, directly and from a script", async () => {
    const clients = [1, 2, 3].map((node) => connect(portOf(node), { db: 13 }));
    await Promise.all(
      values.map(async (value, i) => {
        const key = `shared-buffers:${i}`;
        await clients[i % 3]!.set(key, value);
        const reader = clients[(i + 1) % 3]!;
        expect(await reader.getBuffer(key)).to.deep.equal(value);
        expect(await reader.callBuffer("EVAL", "return redis.call('GET', KEYS[1])", 1, key)).to.deep.equal(
          value,
        );
      }),
    );
  });
});
