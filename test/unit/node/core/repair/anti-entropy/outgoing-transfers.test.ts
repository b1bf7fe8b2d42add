import { expect } from "chai";
import { OutgoingTransfers } from "../../../../../../node/core/repair/anti-entropy/server.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";

describe("outgoing transfers", () => {
  it("are limited to two nodes, and a slot is freed after ten seconds without a request", () => {
    const transfers = new OutgoingTransfers();
    expect(transfers.admit(nodeId(1), 0)).to.equal(true);
    expect(transfers.admit(nodeId(2), 1_000)).to.equal(true);
    expect(transfers.admit(nodeId(3), 2_000)).to.equal(false);
    expect(transfers.admit(nodeId(1), 9_000)).to.equal(true);
    transfers.renew(nodeId(2), 9_000);
    transfers.renew(nodeId(3), 9_000);
    expect(transfers.admit(nodeId(3), 18_000)).to.equal(false);
    transfers.renew(nodeId(2), 18_000);
    expect(transfers.admit(nodeId(3), 20_000)).to.equal(true);
    expect(transfers.admit(nodeId(1), 20_000)).to.equal(false);
  });

  it("free a slot immediately when a transfer ends", () => {
    const transfers = new OutgoingTransfers();
    transfers.admit(nodeId(1), 0);
    transfers.admit(nodeId(2), 0);
    transfers.release(nodeId(1));
    expect(transfers.admit(nodeId(3), 0)).to.equal(true);
    expect(transfers.admit(nodeId(1), 0)).to.equal(false);
  });
});
