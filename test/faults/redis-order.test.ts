import "./harness/default-timeouts.ts";
import { expect } from "chai";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { eventually } from "../support/until.ts";
import { checkHistories, ConditionalClients } from "./harness/conditional-clients.ts";

const OPERATIONS_PER_STEP = 2_000;

describe("plain and atomic Redis commands that race for one key through three nodes", function () {
  this.timeout(300_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const clients = new ConditionalClients(cluster, { kinds: ["mixed"], maxThinkMs: 3, hasPlainGets: true });

  before(() => cluster.bootstrap());
  after(async () => {
    await clients.stop();
    clients.close();
    await cluster.remove();
  });

  it("are linearizable while all nodes are up, while one is down, and after it has returned", async () => {
    const node = cluster.nodes[0]!;
    for (const step of [async () => clients.start(), () => node.terminate("SIGKILL"), () => node.start()]) {
      await step();
      const target = clients.completed + OPERATIONS_PER_STEP;
      await eventually("the clients make progress", () => clients.completed >= target, { timeoutMs: 90_000 });
    }
    await clients.stop();
    const verdicts = Object.values(checkHistories(clients.histories));
    expect(new Set(verdicts)).to.deep.equal(new Set(["Ok"]));
    expect(clients.unexpected).to.deep.equal([]);
  });
});
