import { expect } from "chai";
import { requestError } from "../../../../../../node/core/coordinator/quorum/plan.ts";
import { readError } from "../../../../../../node/core/ports/replica-store.ts";
import { REPLICATE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import { CART, CoordinatorHarness, noOptions } from "../../../../../support/virtual/coordinator-harness.ts";

const threeNodes = (): CoordinatorHarness => new CoordinatorHarness({ at: 0, members: makeMembers(3) });

async function messageOf(result: Promise<object>): Promise<unknown> {
  return ((await result) as { message?: string }).message;
}

describe("the cause in an error", () => {
  for (const [state, cause] of [
    ["unreachable", "2 could not be reached"],
    ["full", "2 had too many requests in flight"],
    ["slow", "2 did not respond in time"],
  ] as const)
    it(`is "${cause}" for a get and a put if the other owners are ${state}`, async () => {
      const harness = threeNodes();
      harness[state].add(harness.node(1)).add(harness.node(2));
      const results = [harness.get(), harness.put("v")];
      await harness.advance(10_000);
      for (const result of results)
        expect(await messageOf(result)).to.include(`Of the key's 3 owners, ${cause}.`);
    });

  it("distinguishes a corrupt copy, a recovering node and a failed disk", async () => {
    const harness = threeNodes();
    harness.localRead = async () => readError("disk I/O error");
    const get = harness.get({ r: 3 });
    const [first, second] = await harness.sent();
    await harness.respondToRead(first!, { kind: "corrupt" });
    await harness.respondToRead(second!, { kind: "not_found", recovering: true });
    expect(await messageOf(get))
      .to.include('1 reported "disk I/O error"')
      .and.include("1 had a corrupt copy")
      .and.include("1 had not finished recovering");
  });

  it("is the replicas' own reason if they reject a write", async () => {
    const harness = threeNodes();
    const put = harness.put("v");
    for (const sent of await harness.sent())
      await harness.respond(sent, REPLICATE.response, {
        kind: "failed",
        code: "read_only",
        message: "disk full",
      });
    expect(await messageOf(put)).to.include('2 reported "disk full"');
  });

  it("names the unreachable nodes for a range", async () => {
    const harness = threeNodes();
    harness.unreachable.add(harness.node(1)).add(harness.node(2));
    const bounds = { from: undefined, to: undefined, prefix: undefined, after: undefined, isReverse: false };
    const request = { ...CART, ...bounds, limit: 1, projection: "records", options: noOptions } as const;
    expect(await messageOf(harness.coordinator.range(request))).to.include("2 could not be reached");
  });

  it("is this node's full queue rather than the last failover", async () => {
    const harness = threeNodes();
    harness.oldestWriteMs = Infinity;
    const put = harness.put("v");
    for (let [sent] = await harness.sent(); sent !== undefined; [sent] = await harness.sent())
      await harness.respondToForward(sent, requestError("overloaded", "arrived late"));
    expect(await put).to.include({ code: "overloaded", maybeApplied: false });
    expect(await messageOf(put)).to.match(/^node overloaded: the disk write queue .*arrived late/);
  });
});
