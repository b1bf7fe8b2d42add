import "./harness/default-timeouts.ts";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { eventually } from "../support/until.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { openRedis } from "../support/api/redis-client.ts";

describe("a DEL whose response is lost between two nodes", () => {
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  let clients: Redis[] = [];

  before(() => cluster.bootstrap({ DYNAMOKV_REDIS_TIMEOUT_MS: "5000" }));
  after(async () => {
    for (const client of clients) client.disconnect();
    await cluster.remove();
  });

  it("does not release the next holder's lock when another owner repeats it", async () => {
    const owners = await cluster.ownersOf("redis.0", "lock");
    const [first, second, receiver] = owners as [FaultNode, FaultNode, FaultNode];
    clients = owners.map(({ redis }) => openRedis(`redis://${redis}`));
    const [atFirst, , atReceiver] = clients as [Redis, Redis, Redis];
    const acquire = (client: Redis, holder: string): Promise<"OK" | null> =>
      client.set("lock", holder, "PX", 600_000, "NX");
    await eventually("Ada holds the lock", () =>
      acquire(atReceiver, "ada")
        .then(() => atReceiver.exists("lock"))
        .then(Boolean),
    );

    // The first owner gets the DEL but cannot respond, and the repeat is held up on its way to the second.
    const response = { from: [first.host], to: [receiver.host] };
    await cluster.network.apply([response, { from: [receiver.host], to: [second.host] }], "drop");
    const released = atReceiver.del("lock").catch(String);
    await eventually("Bob holds the lock", async () => (await acquire(atFirst, "bob")) === "OK");
    await cluster.network.apply([response], "drop");
    const reply = await released;
    await cluster.network.heal();

    expect(await acquire(atFirst, "eve"), "Eve acquires Bob's lock").to.equal(null);
    expect(await atFirst.get("lock")).to.equal("bob");
    expect(reply, "the repeat gets the result of the first attempt").to.equal(1);
  });
});
