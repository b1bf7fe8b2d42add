import { expect } from "chai";
import type { ReplicaRead } from "../../../../../../node/core/ports/replica-store.ts";
import { makeMembers } from "../../../../../support/virtual/ring-fixtures.ts";
import {
  CoordinatorHarness,
  type SentRequest,
  replicaRead,
} from "../../../../../support/virtual/coordinator-harness.ts";

/**
 * Runs a get in which the second owner responds with `read`, and returns each repair's target and hint
 * owners.
 */
async function repairsAfter(read: ReplicaRead): Promise<{ to: string; hintFor: readonly string[] }[]> {
  const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
  harness.localRead = async ({ want }) => replicaRead({ text: "v" }, want);
  const get = harness.get();
  const repairs: { to: string; hintFor: readonly string[] }[] = [];
  const handleRequests = async (): Promise<void> => {
    for (const sent of await harness.sent()) {
      const { to, request } = sent;
      if (request.kind === "replicate") repairs.push({ to, hintFor: request.body.hintFor });
      if (request.kind === "read")
        await respondToRead(harness, sent, to === harness.node(1) ? read : undefined);
    }
  };
  for (let i = 0; i < 4; i++) await handleRequests();
  expect((await get).kind).to.equal("read");
  return repairs;
}

async function respondToRead(
  harness: CoordinatorHarness,
  sent: SentRequest,
  read: ReplicaRead | undefined,
): Promise<void> {
  if (sent.request.kind !== "read") throw new Error(`unexpected ${sent.request.kind} request`);
  await harness.respondToRead(sent, read ?? replicaRead({ text: "v" }, sent.request.body.want));
}

describe("read repair", () => {
  const second = new CoordinatorHarness({ at: 0, members: makeMembers(5) }).node(1);

  it("sends the record to an owner that lacks it, but not to one that has it", async () => {
    expect(await repairsAfter({ kind: "not_found" })).to.deep.equal([{ to: second, hintFor: [] }]);
    expect(await repairsAfter(replicaRead({ text: "v" }, "digest"))).to.deep.equal([]);
  });

  it("replaces an owner's corrupt record", async () => {
    expect(await repairsAfter({ kind: "corrupt" })).to.deep.equal([{ to: second, hintFor: [] }]);
  });
});
