import { mock } from "node:test";
import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type { ClientKeyOperation } from "../../../../../../node/core/coordinator/conditional/key-operations.ts";
import { isKnownTo } from "../../../../../../node/migrations/protocols.ts";
import { SeededRandom } from "../../../../../support/seeded-random.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { connect, type KeyClient } from "../../../../../support/virtual/key-client.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";

const READ = { kind: "read", type: "string" } as const;
const DELETE = { kind: "delete" } as const;

function set(text: string, ttlMs?: number): ClientKeyOperation {
  const timeToLive = ttlMs === undefined ? undefined : { ttlMs, maxAgeMs: 2 * ttlMs };
  return {
    kind: "put",
    type: undefined,
    value: encodeUtf8(text),
    condition: "always",
    timeToLive,
    keepsExpiry: false,
  };
}

describe("a write that checks the key's version", () => {
  let client: KeyClient;
  beforeEach(async () => {
    client = await connect("redis.0", 5, ["membership", "rebalance"]);
    // Until the ring has settled, the sweep cannot remove what a round writes.
    await client.cluster.advance(20_000);
  });

  const send = (via: TestNode, ...operations: ClientKeyOperation[]) =>
    execute(via.core, { op: "conditional", ...client.request(), operations });
  const apply = (...operations: ClientKeyOperation[]) =>
    client.cluster.run(send(client.fallbacks[0]!, ...operations));

  async function readVersion(): Promise<Uint8Array> {
    const read = await apply({ kind: "readVersion" });
    if (read.kind === "failed") throw new Error(read.message);
    return read.outcomes[0]!.reply!;
  }

  /** Returns "applied", or the error code. */
  async function writeAfter(change: () => Promise<unknown>): Promise<string> {
    const version = await readVersion();
    await change();
    const result = await apply({ kind: "checkVersion", version }, set("mine"));
    expect((await client.values()).includes("mine")).to.equal(result.kind === "applied");
    return result.kind === "failed" ? result.code : result.kind;
  }

  const untilRemoved = async (): Promise<void> =>
    void expect(await client.cluster.until(() => client.stored().length === 0, 600_000)).to.equal(true);

  it("succeeds however long a value has stayed", async () => {
    await apply(set("v"));
    expect(await writeAfter(() => client.cluster.advance(100_000))).to.equal("applied");
  });

  it("succeeds if the value had already expired", async () => {
    await apply(set("v", 100));
    await client.cluster.advance(200);
    expect(await writeAfter(() => apply(READ))).to.equal("applied");
  });

  it("succeeds if the record of an earlier value is removed", async () => {
    await apply(set("v", 100));
    await client.cluster.advance(200);
    let version: Uint8Array | undefined;
    for (let i = 0; i < 30 && client.stored().length > 0; i++) {
      version = await readVersion();
      await client.cluster.advance(20_000);
    }
    expect(client.stored()).to.deep.equal([]);
    expect(await apply({ kind: "checkVersion", version: version! })).to.include({ kind: "applied" });
  });

  for (const [name, change] of [
    ["expires", () => client.cluster.advance(11_000)],
    ["expires and is removed", untilRemoved],
    ["is renewed over HTTP", () => client.renew(15_000)],
    ["is put again over HTTP", () => client.write({ text: "v" })],
    ["is deleted over HTTP", () => client.write({})],
  ] as const)
    it(`fails if the value ${name}`, async () => {
      await apply(set("v", 10_000));
      expect(await writeAfter(change)).to.equal("precondition_failed");
    });

  for (const [name, change] of [
    ["deleted", () => apply(set("v"), DELETE)],
    ["has expired", () => apply(set("v", 100)).then(() => client.cluster.advance(200))],
    ["has left no record", () => apply(set("v", 100)).then(untilRemoved)],
  ] as const)
    it(`fails if a missing key was created and ${name}`, async () => {
      expect(await writeAfter(change)).to.equal("precondition_failed");
    });

  it("loses no update and applies none twice while messages are lost", async () => {
    const random = SeededRandom.fromSeed(1);
    const heal = client.cluster.drop(() => random.chance(0.05));
    const results = { applied: [] as string[], aborted: [] as string[] };
    const append = async (via: TestNode, token: string): Promise<void> => {
      const watched = await send(via, { kind: "readVersion" });
      const read = await send(via, READ);
      if (watched.kind === "failed" || read.kind === "failed") return;
      const old = decodeUtf8(read.outcomes[0]!.before?.value ?? new Uint8Array(0));
      const result = await send(
        via,
        { kind: "checkVersion", version: watched.outcomes[0]!.reply! },
        set(`${old} ${token}`),
      );
      if (result.kind === "applied") results.applied.push(token);
      else if (!result.maybeApplied) results.aborted.push(token);
    };
    const work = async (via: TestNode, i: number): Promise<void> => {
      for (let n = 0; n < 30; n++) await append(via, `${i}.${n}`);
    };
    await client.cluster.run(Promise.all(client.cluster.nodes.map(work)));
    heal();
    await apply(READ);
    const tokens = (await client.values())[0]!.split(" ");
    expect(results.applied).to.not.have.length(0);
    expect(results.aborted).to.not.have.length(0);
    expect(tokens.filter((token) => results.applied.includes(token))).to.have.members(results.applied);
    expect(tokens.filter((token) => results.aborted.includes(token))).to.deep.equal([]);
  });

  describe("while some owners have protocol 5", () => {
    afterEach(() => mock.restoreAll());

    function downgrade(owners: readonly TestNode[]): void {
      const { network } = client.cluster;
      const hasEndpoint: typeof network.hasEndpoint = (_, to, endpointId) =>
        !owners.some(({ id }) => id === to) || isKnownTo(5, endpointId);
      mock.method(network, "hasEndpoint", hasEndpoint);
    }

    it("is decided by another", async () => {
      downgrade(client.owners.slice(0, 2));
      expect(await writeAfter(() => Promise.resolve())).to.equal("applied");
    });

    it("fails without effect if all have, like the other new operations", async () => {
      downgrade(client.owners);
      for (const operation of [
        { kind: "readVersion" },
        { kind: "checkVersion", version: new Uint8Array(0) },
        { kind: "incrementFloat", type: "string", amount: "1" },
        { kind: "incrementFloatField", type: "hash", name: "f", amount: "1", timeToLive: undefined },
      ] as const) {
        const result = await apply(operation, set("v"));
        expect(result).to.include({ kind: "failed", maybeApplied: false });
        expect(result).to.have.property("message").that.includes("finish the upgrade");
      }
      expect(await client.values()).to.deep.equal([]);
      expect(await apply(set("v"))).to.include({ kind: "applied" });
    });
  });
});
