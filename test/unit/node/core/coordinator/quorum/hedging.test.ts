import { expect } from "chai";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import { CoordinatorHarness, type SentRequest } from "../../../../../support/virtual/coordinator-harness.ts";

/** The first of three owners, with two fallback nodes. */
function startOwner({ hasBudget }: { hasBudget: boolean }): CoordinatorHarness {
  const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
  if (!hasBudget) while (harness.hedgeBudget.trySpend());
  return harness;
}

/** Starts 100 puts at once. The other owners acknowledge one of them every 10 ms. Returns the hedges. */
async function hedgesBehindBusyOwners(
  harness: CoordinatorHarness,
  durationMs: number,
): Promise<SentRequest[]> {
  for (let i = 0; i < 100; i++) void harness.put(`v${i}`);
  const backlog = await harness.sent();
  for (let ms = 0; ms < durationMs; ms += 10) {
    await harness.advance(10);
    for (const request of backlog.splice(0, 2)) await harness.ack(request);
  }
  return harness.sent();
}

describe("hedging", () => {
  it("adds one request in ten while the replicas are busy", async () => {
    expect(await hedgesBehindBusyOwners(startOwner({ hasBudget: false }), 900)).to.have.length(10);
  });

  it("replaces a slow replica without a budget, even if it completes other writes", async () => {
    const harness = startOwner({ hasBudget: false });
    harness.slow.add(harness.node(1));
    expect((await hedgesBehindBusyOwners(harness, 520)).length).to.be.above(50);
  });

  it("replaces silent replicas without a budget and within the timeout, however late the other peers are", async () => {
    const harness = startOwner({ hasBudget: false });
    harness.typicalMs.replicate = 5_000;
    const put = harness.put("v");
    await harness.sent();
    await harness.advance(500);
    const hedges = await harness.sent();
    expect(hedges.map(({ to }) => to)).to.deep.equal([harness.node(3), harness.node(4)]);
    await harness.ack(hedges[0]!);
    expect((await put).kind).to.equal("written");
  });

  it("waits for a replacement as long as for the node that it replaces", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(7) });
    while (harness.hedgeBudget.trySpend());
    Object.assign(harness.typicalMs, { read: 200, replicate: 200 });
    void harness.put("v");
    void harness.get();
    await harness.sent();
    await harness.advance(900);
    const hedges = (await harness.sent()).map(({ request }) => request.kind);
    expect(hedges).to.have.members(["replicate", "replicate", "read"]);
  });

  it("forwards to a nearby owner before a distant one", async () => {
    const harness = new CoordinatorHarness({ at: 4, members: makeMembers(5) });
    for (const i of [0, 1]) harness.roundTripsMs.set(harness.node(i), 40);
    void harness.put("v");
    expect((await harness.sent())[0]!.to).to.equal(harness.node(2));
  });

  it("coordinates on a slow owner if the others are slow too", async () => {
    const harness = startOwner({ hasBudget: true });
    for (const i of [0, 1, 2]) harness.slow.add(harness.node(i));
    void harness.put("v");
    expect((await harness.sent()).map(({ request }) => request.kind)).to.deep.equal([
      "replicate",
      "replicate",
    ]);
  });
});
