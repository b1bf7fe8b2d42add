import "./harness/default-timeouts.ts";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { eventually } from "../support/until.ts";
import { runNft } from "../support/real/packet-filter.ts";

const CLIENT = new URL("../../dist/client/client.js", import.meta.url).href;

/**
 * Covers what unit tests cannot: very many concurrent calls, many writers, and connections dropped by a
 * firewall.
 */
describe("the client under stress", function () {
  this.timeout(660_000);
  const harness = new LocalClusterHarness();
  const endpoints = harness.nodes(3).map((node) => `http://${node.client}`);

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
  });
  after(() => harness.remove());

  /** Runs a program in its own process. It gets a `client` whose timeouts allow for a busy machine. */
  async function runProgram(source: string): Promise<string> {
    const options = { endpoints, timeoutMs: 20_000, queueTimeoutMs: 600_000 };
    const client = `import { DynamoClient } from "${CLIENT}";
      const client = new DynamoClient(${JSON.stringify(options)});`;
    const args = ["--input-type=module", "--eval", client + source];
    return (await promisify(execFile)(process.execPath, args)).stdout.trim();
  }

  it("stores all of 30,000 concurrent puts", async () => {
    const stored = await runProgram(`
      const keys = Array.from({ length: 30_000 }, (_, i) => "key-" + i);
      const entries = await Promise.all(keys.map((key) => client.putBlind("many", key, key)));
      const read = await Promise.all(keys.filter((_, i) => i % 30 === 0).map((key) => client.get("many", key)));
      console.log(entries.length, read.filter((entry) => entry.text() === entry.key).length);`);
    expect(stored).to.equal("30000 1000");
  });

  it("loses none of 300 concurrent updates to one key from three processes", async () => {
    const addHundredItems = (from: number): Promise<string> =>
      runProgram(`
        const add = (item) => client.update("carts", "busy", (items = []) => [...new Set([...items, item])],
          { atomic: false, merge: (lists) => lists.flat() });
        await Promise.all(Array.from({ length: 100 }, (_, i) => add(${from} + i)));`);
    await Promise.all([0, 100, 200].map(addHundredItems));
    const client = new DynamoClient({ endpoints });
    const { siblings } = await client.get("carts", "busy");
    client.close();
    expect(new Set(siblings.flatMap((sibling) => sibling.json() as number[])).size).to.equal(300);
  });

  for (const stream of [true, false])
    it(`succeeds within its timeout after a firewall has silently dropped ${stream ? "its stream" : "all idle connections"}`, async () => {
      const [endpoint] = endpoints as [string];
      const client = new DynamoClient({ endpoints: [endpoint], stream });
      try {
        await client.put("carts", "eve", "milk");
        const ports = (): number[] => localPortsTo(Number(new URL(endpoint).port));
        // The client opens a few connections at a time, and reuses those that become free meanwhile.
        await eventually(async () => {
          await Promise.all(Array.from({ length: 30 }, () => client.get("carts", "eve")));
          expect(ports().length).to.be.greaterThan(stream ? 0 : 20);
        });
        await blackhole(ports());
        expect((await client.get("carts", "eve")).text()).to.equal("milk");
      } finally {
        client.close();
        await runNft("table ip blackhole\ndelete table ip blackhole\n");
      }
    });
});

/** Returns the local ports of the established connections to `port`. */
function localPortsTo(port: number): number[] {
  const portOf = (address: string): number => parseInt(address.split(":")[1]!, 16);
  return readFileSync("/proc/net/tcp", "utf8")
    .split("\n")
    .slice(1, -1)
    .map((line) => line.trim().split(/\s+/))
    .filter(([, , remote, state]) => state === TCP_ESTABLISHED && portOf(remote!) === port)
    .map(([, local]) => portOf(local!));
}

const TCP_ESTABLISHED = "01";

/** Drops all packets to and from these ports. */
function blackhole(ports: readonly number[]): Promise<void> {
  const list = `{ ${ports.join(", ")} }`;
  const rules = `tcp sport ${list} drop\ntcp dport ${list} drop\n`;
  return runNft(`table ip blackhole {\nchain arriving {\ntype filter hook input priority 0\n${rules}}\n}\n`);
}
