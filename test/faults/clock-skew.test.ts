import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";

const DAY_S = 86_400;
const SHORT_S = 5;

describe("faults: the clock of one of three nodes is skewed", () => {
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const [skewed] = cluster.nodes as [FaultNode];

  before(() => cluster.bootstrap());
  after(() => cluster.remove());

  async function send({ client }: FaultNode, method: "GET" | "PUT", target: string): Promise<number> {
    const response = await fetch(`http://${client}/v1/kv/s/${target}`, {
      method,
      ...(method === "PUT" && { body: "v" }),
    });
    await response.arrayBuffer();
    return response.status;
  }

  /** Writes a separate key through each node. */
  async function putAll(name: string, seconds: number): Promise<void> {
    for (const node of cluster.nodes)
      expect(await send(node, "PUT", `${name}-${node.name}?ttl_s=${seconds}&w=3`)).to.equal(204);
  }

  /** Reads each of these keys from every node and returns the distinct status codes. */
  async function statuses(name: string): Promise<number[]> {
    const requests = cluster.nodes.flatMap((node) =>
      cluster.nodes.map((writer) => send(node, "GET", `${name}-${writer.name}?r=1`)),
    );
    return [...new Set(await Promise.all(requests))];
  }

  for (const days of [400, -400])
    it(`by ${days} days: nothing expires early or late, and the metric and the log identify the node`, async () => {
      await putAll(`before${days}`, 3_600);
      await skewed.terminate("SIGTERM");
      const shift = `const now = Date.now; Date.now = () => now() + ${days * DAY_S * 1_000};`;
      skewed.env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(shift)}` };
      await skewed.start();
      await putAll(`long${days}`, 3_600);
      await putAll(`short${days}`, SHORT_S);
      expect(await statuses(`long${days}`)).to.deep.equal([200]);
      while ((await statuses(`short${days}`)).join() !== "404") await pause(200);

      // Expiry sweeps run at the start of each minute.
      await pause(62_000 - (Date.now() % 60_000));
      for (const name of [`before${days}`, `long${days}`]) {
        for (const writer of cluster.nodes)
          expect(await cluster.replica(skewed, "s", `${name}-${writer.name}`)).to.be.an("object");
        expect(await statuses(name)).to.deep.equal([200]);
      }
      for (const node of cluster.nodes) {
        const metrics = await (await fetch(`http://${node.admin}/metrics`)).text();
        const offset = Number(/^dynamokv_clock_offset_seconds (.*)$/m.exec(metrics)?.[1]);
        expect(offset, node.name).to.be.closeTo(node === skewed ? days * DAY_S : 0, 60);
      }
      const logLine = readFileSync(skewed.logFile, "utf8")
        .split("\n")
        .findLast((line) => line.includes("clock_skew_detected"));
      expect(logLine)
        .to.include(skewed.name)
        .and.include(days > 0 ? "ahead of" : "behind");
    });
});
