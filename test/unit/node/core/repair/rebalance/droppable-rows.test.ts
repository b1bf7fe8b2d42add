import { expect } from "chai";
import { droppableRows } from "../../../../../../node/core/repair/rebalance/cleanup.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";

const row = (n: number) => ({ position: new Uint8Array(16).fill(n), digest: new Uint8Array(16) });
const page = [row(1), row(2), row(3)];
const owners = [nodeId(0), nodeId(1), nodeId(2)];
const sendResult = (...rejected: Uint8Array[]) => ({ rejected, unreadable: [] as Uint8Array[] });

describe("droppableRows", () => {
  it("returns the entire page if every owner has it", () => {
    const all = new Map(owners.map((owner) => [owner, sendResult()]));
    expect(droppableRows(page, owners, all)).to.deep.equal(page);
  });

  it("returns nothing if an owner has not responded or there are no owners", () => {
    const two = new Map(owners.slice(1).map((owner) => [owner, sendResult()]));
    expect(droppableRows(page, owners, two)).to.deep.equal([]);
    expect(droppableRows(page, [], two)).to.deep.equal([]);
  });

  it("excludes rows that an owner permanently rejected", () => {
    const all = new Map(
      owners.map((owner, i) => [owner, i === 1 ? sendResult(page[1]!.position) : sendResult()]),
    );
    expect(droppableRows(page, owners, all)).to.deep.equal([page[0], page[2]]);
  });

  it("flags rows that could not be read for one of the owners", () => {
    const unreadable = [page[2]!.position];
    const all = new Map(
      owners.map((owner, i) => [owner, i === 1 ? { ...sendResult(), unreadable } : sendResult()]),
    );
    expect(droppableRows(page, owners, all)).to.deep.equal([
      page[0],
      page[1],
      { ...page[2]!, isUnreadable: true },
    ]);
  });
});
