import { expect } from "chai";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import { withOwners } from "../../../../../../node/core/storage/rows.ts";
import { removeDeliveredOwner } from "../../../../../../node/core/storage/writer/hints.ts";
import { placingHash as hash, recordAt } from "../placed-records.ts";
import { OWNER_A, OWNER_B } from "../../../../../support/virtual/sample-writes.ts";

const digest = new Uint8Array(16).fill(7);
const position = new Uint8Array(16);
const bytes = recordAt(position, 3);

function rowFor(...hintFor: string[]): StoredRow {
  return { position, record: bytes, digest, localActor: bytes, hintFor };
}

describe("removeDeliveredOwner", () => {
  it("removes the owner and keeps the row for the remaining owners", () => {
    const row = rowFor(OWNER_A, OWNER_B);
    expect(removeDeliveredOwner(row, undefined, { position, digest, owner: OWNER_A }, hash)).to.deep.equal(
      rowFor(OWNER_B),
    );
  });

  it("deletes the row after delivery to its last owner", () => {
    expect(
      removeDeliveredOwner(rowFor(OWNER_A), undefined, { position, digest, owner: OWNER_A }, hash),
    ).to.equal(undefined);
  });

  it("keeps a row that differs from the delivered one", () => {
    const row = rowFor(OWNER_A);
    const delivered = { position, digest: new Uint8Array(16).fill(8), owner: OWNER_A };
    expect(removeDeliveredOwner(row, undefined, delivered, hash)).to.equal(row);
  });

  it("changes nothing if the row is not a hint for the owner or does not exist", () => {
    const row = rowFor(OWNER_B);
    expect(removeDeliveredOwner(row, undefined, { position, digest, owner: OWNER_A }, hash)).to.equal(row);
    expect(removeDeliveredOwner(undefined, undefined, { position, digest, owner: OWNER_A }, hash)).to.equal(
      undefined,
    );
  });

  it("removes an owner from a hint marker only if the local record is the one that was delivered", () => {
    const local = { position, record: bytes, digest: hash.md5(bytes), localActor: bytes, hintFor: [] };
    const marker = withOwners(undefined, { position, owners: [OWNER_A] }, hash);
    const delivered = { position, digest: local.digest, owner: OWNER_A };
    expect(removeDeliveredOwner(marker, local, delivered, hash)).to.equal(undefined);
    const record = recordAt(position, 4);
    const newer = { ...local, record, digest: hash.md5(record) };
    expect(removeDeliveredOwner(marker, newer, delivered, hash)).to.equal(marker);
    const corrupted = { ...local, record: position };
    expect(
      removeDeliveredOwner(marker, corrupted, delivered, hash),
      "a corrupt record cannot be compared",
    ).to.equal(marker);
  });

  it("deletes a hint marker whose record is lost, unless the key has a record again", () => {
    const marker = withOwners(undefined, { position, owners: [OWNER_A] }, hash);
    const lost = { position, digest: marker.digest, owner: OWNER_A };
    expect(removeDeliveredOwner(marker, undefined, lost, hash)).to.equal(undefined);
    const local = { position, record: bytes, digest: hash.md5(bytes), localActor: bytes, hintFor: [] };
    expect(removeDeliveredOwner(marker, local, lost, hash)).to.equal(marker);
  });
});
