import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { FaultCluster } from "./harness/fault-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";

const DAY_S = 86_400;
const SHORT_S = 5;

describe("faults: the clock of one of three nodes is wrong", () => {
  const cluster = new FaultCluster({ members: 3, spares: 0 });
  const [wrong] = cluster.nodes as [FaultNode];

  before(() => cluster.form());
  after(() => cluster.remove());

  async function ask({ client }: FaultNode, method: "GET" | "PUT", target: string): Promise<number> {
    const answer = await fetch(`http://${client}/v1/kv/s/${target}`, {
      method,
      ...(method === "PUT" && { body: "v" }),
    });
    await answer.arrayBuffer();
    return answer.status;
  }

  /** Writes a separate key through each node. */
  async function putAll(name: string, seconds: number): Promise<void> {
    for (const node of cluster.nodes)
      expect(await ask(node, "PUT", `${name}-${node.name}?ttl_s=${seconds}&w=3`)).to.equal(204);
  }

  /** Reads each of these keys from every node and returns the distinct status codes. */
  async function statuses(name: string): Promise<number[]> {
    const asked = cluster.nodes.flatMap((node) =>
      cluster.nodes.map((writer) => ask(node, "GET", `${name}-${writer.name}?r=1`)),
    );
    return [...new Set(await Promise.all(asked))];
  }

  for (const days of [400, -400])
    it(`by ${days} days: nothing is lost or shown too long, and metric and log name the node`, async () => {
      await putAll(`before${days}`, 3_600);
      await wrong.end("SIGTERM");
      const shift = `const now = Date.now; Date.now = () => now() + ${days * DAY_S * 1_000};`;
      wrong.env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(shift)}` };
      await wrong.start();
      await putAll(`long${days}`, 3_600);
      await putAll(`short${days}`, SHORT_S);
      expect(await statuses(`long${days}`)).to.deep.equal([200]);
      while ((await statuses(`short${days}`)).join() !== "404") await pause(200);

      // Expiry sweeps run at the start of each minute.
      await pause(62_000 - (Date.now() % 60_000));
      for (const name of [`before${days}`, `long${days}`]) {
        for (const writer of cluster.nodes)
          expect(await cluster.replica(wrong, "s", `${name}-${writer.name}`)).to.be.an("object");
        expect(await statuses(name)).to.deep.equal([200]);
      }
      for (const node of cluster.nodes) {
        const metrics = await (await fetch(`http://${node.admin}/metrics`)).text();
        const offset = Number(/^dynamokv_clock_offset_seconds (.*)$/m.exec(metrics)?.[1]);
        expect(offset, node.name).to.be.closeTo(node === wrong ? days * DAY_S : 0, 60);
      }
      const said = readFileSync(wrong.logFile, "utf8")
        .split("\n")
        .findLast((line) => line.includes("clock_skew_detected"));
      expect(said)
        .to.include(wrong.name)
        .and.include(days > 0 ? "ahead of" : "behind");
    });
});
