import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Driver, DRIVERS } from "../support/clients/driver.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

const GETS = 300;
/** After this time, a node no longer serves the metrics of the last scrape. */
const METRICS_CACHE_MS = 1_100;

/** Declares a test for each of the languages. */
export function describeHotKey(languages: readonly (keyof typeof DRIVERS)[]): void {
  describe("a hot key, with routing on five real nodes", () => {
    const harness = new LocalClusterHarness();
    const nodes = harness.nodes(5);
    before(async () => expectCode(await harness.up("--nodes", "5"), 0));
    after(() => harness.remove());

    const countGets = async (): Promise<number[]> => {
      await sleep(METRICS_CACHE_MS);
      return Promise.all(
        nodes.map(async ({ admin }) => {
          const text = await (await fetch(`http://${admin}/metrics`)).text();
          const samples = text.matchAll(/^dynamokv_http_requests_total\{.*method="GET".*\} (\d+)/gm);
          return [...samples].reduce((sum, [, count]) => sum + Number(count), 0);
        }),
      );
    };

    for (const language of languages)
      it(`no node serves more than half of its gets: ${language}`, async () => {
        const driver = new Driver(DRIVERS[language]);
        const endpoints = nodes.map(({ client }) => `http://${client}`);
        const call = {
          client: "hot",
          endpoints,
          routing: true,
          timeoutMs: 60_000,
          bucket: "b",
          key: language,
        };
        const get = async (times: number): Promise<void> => {
          for (let i = 0; i < times; i++)
            expect((await driver.run({ ...call, call: "get" })).values).to.deep.equal(["on"]);
        };
        try {
          await driver.run({ ...call, call: "put", value: "on" });
          // Meanwhile the client fetches its table, and probes the owners.
          await get(GETS / 3);
          const before = await countGets();
          await get(GETS);
          const served = (await countGets()).map((count, i) => count - before[i]!).sort((a, b) => b - a);
          expect(served[0], `gets by node: ${served.join()}`).to.be.at.most(GETS / 2);
          // Without routing, three nodes would get three fifths.
          expect(served[0]! + served[1]! + served[2]!, "gets at the owners").to.be.above(GETS * 0.8);
        } finally {
          driver.close();
        }
      });
  });
}
