import { expect } from "chai";
import { decodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { requestError } from "../../../../../node/core/coordinator/quorum/plan.ts";
import type { ReadResult, RequestOptions } from "../../../../../node/core/coordinator/types.ts";
import type { DocumentOperation } from "../../../../../node/core/version/document-update.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";
import { CoordinatorHarness, DOCUMENT, noOptions } from "../../../../support/virtual/coordinator-harness.ts";

const INCREMENT: DocumentOperation = { op: "increment", path: [], by: 1n };

function update(
  harness: CoordinatorHarness,
  requestId: string,
  operation = INCREMENT,
  options: Partial<RequestOptions> = {},
) {
  return harness.coordinator.update({
    ...DOCUMENT,
    requestId,
    attempt: 1,
    operations: [operation],
    options: { ...noOptions, ...options },
  });
}

function summary(result: ReadResult): string {
  if (result.kind === "failed") return `${result.code}, maybe applied: ${result.maybeApplied}`;
  return result.siblings.map(({ value }) => decodeUtf8(value)).join();
}

describe("update", () => {
  it("gives waiting updates one read and one write, but each its own result", async () => {
    const harness = new CoordinatorHarness({ at: 0, name: DOCUMENT, members: makeMembers(5) });
    const add: DocumentOperation = { op: "add", path: [], members: ["a"] };
    const results = [
      update(harness, "a"),
      update(harness, "b", add),
      update(harness, "c"),
      update(harness, "a"),
    ];
    const reads = await harness.sent();
    expect(reads).to.have.length(1);
    await harness.respondToRead(reads[0]!, { kind: "not_found" });
    const writes = await harness.sent();
    expect(writes).to.have.length(2);
    await harness.ack(writes[0]!);
    expect((await Promise.all(results)).map(summary)).to.deep.equal([
      "1",
      "wrong_type, maybe applied: false",
      "2",
      "2",
    ]);
  });

  it("fails as a put does, without writing anything, if the disks are full", async () => {
    const harness = new CoordinatorHarness({ at: 0, name: DOCUMENT, members: makeMembers(3) });
    harness.diskError = { kind: "failed", code: "read_only", message: "the disk is full" };
    const result = update(harness, "a");
    for (const _ of [1, 2]) {
      const [forward] = await harness.sent();
      await harness.respondToForward(forward!, requestError("read_only", "the disk is full"));
    }
    expect(summary(await result)).to.equal("read_only, maybe applied: false");
  });

  it("does not apply an update whose timeout passes before the read returns", async () => {
    const harness = new CoordinatorHarness({ at: 0, name: DOCUMENT, members: makeMembers(5) });
    const [late, patient] = [update(harness, "a", INCREMENT, { timeoutMs: 5 }), update(harness, "b")];
    const [read] = await harness.sent();
    await harness.advance(10);
    expect(await late).to.include({ kind: "failed" });
    await harness.respondToRead(read!, { kind: "not_found" });
    await harness.ack((await harness.sent())[0]!);
    expect(summary(await patient)).to.equal("1");
  });

  it("fails a remove that finds nothing without R owners, because the others may have the element", async () => {
    const harness = new CoordinatorHarness({ at: 0, name: DOCUMENT, members: makeMembers(5) });
    for (const i of [1, 2]) harness.unreachable.add(harness.node(i));
    const result = update(harness, "a", { op: "remove", path: ["milk"], members: undefined });
    await harness.respondToRead((await harness.sent())[0]!, { kind: "not_found" });
    expect(summary(await result)).to.equal("quorum_unreachable, maybe applied: false");
    expect(harness.storedRecords).to.deep.equal([]);
  });

  it("marks an update as a retry when it fails over", async () => {
    const harness = new CoordinatorHarness({ at: 3, name: DOCUMENT, members: makeMembers(5) });
    void update(harness, "a");
    await harness.advance(40);
    const forwarded = (await harness.sent()).map(
      ({ request }) => request.kind === "forward" && request.body.request,
    );
    expect(forwarded.map((request) => request && "isRetry" in request && request.isRetry)).to.deep.equal([
      false,
      true,
    ]);
  });
});
