import { expect } from "chai";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { writeIdentity, openNodeIdentity } from "../../../../node/adapters/node-identity.ts";
import { parseNodeId } from "../../../../node/core/node-id.ts";

const ID = parseNodeId("11111111-1111-4111-8111-111111111111");

describe("node identity", () => {
  let directory: string;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-identity-"));
  });

  afterEach(() => rmSync(directory, { recursive: true }));

  it("is created once, along with its directory, and then reused", () => {
    const dataDir = join(directory, "a", "b");
    const first = openNodeIdentity(dataDir, undefined);
    expect(first.origin).to.equal("created");
    expect(parseNodeId(first.id)).to.equal(first.id);
    expect(openNodeIdentity(dataDir, undefined)).to.deep.equal({ ...first, origin: "read" });
    expect(readdirSync(dataDir)).to.deep.equal(["node.json"]);
  });

  it("differs between directories", () => {
    expect(openNodeIdentity(join(directory, "a"), undefined).id).not.to.equal(
      openNodeIdentity(join(directory, "b"), undefined).id,
    );
  });

  it("fails with the path and leaves the file unchanged when any bit of it is flipped", () => {
    writeIdentity(directory, ID);
    const path = join(directory, "node.json");
    const intact = readFileSync(path);
    // The last byte is a newline.
    for (let bit = 0; bit < 8 * (intact.length - 1); bit++) {
      const flipped = Buffer.from(intact);
      flipped[bit >> 3]! ^= 1 << (bit % 8);
      writeFileSync(path, flipped);
      expect(() => openNodeIdentity(directory, undefined), `bit ${bit}`).to.throw(`${path} is corrupt`);
      expect(readFileSync(path)).to.deep.equal(flipped);
    }
  });

  for (const file of ["data.db", "ring.json"])
    it(`is not created next to ${file}`, () => {
      writeFileSync(join(directory, file), "");
      expect(() => openNodeIdentity(directory, undefined)).to.throw("node.json is missing");
    });

  it("fails, naming both IDs, when the file or the ring is another node's", () => {
    const { id } = openNodeIdentity(directory, undefined);
    expect(() => openNodeIdentity(directory, ID)).to.throw(
      new RegExp(`node.json has the ID ${id}.*${ID}.*whichever`),
    );
  });

  it("changes at the next start after an empty node adopts a lost member's ID", () => {
    const id = parseNodeId("22222222-2222-4222-8222-222222222222");
    expect(openNodeIdentity(directory, undefined).id).not.to.equal(id);
    writeIdentity(directory, id);
    expect(openNodeIdentity(directory, undefined)).to.include({ id, origin: "read" });
    expect(readdirSync(directory)).to.deep.equal(["node.json"]);
  });

  it("fails when the file is unreadable", () => {
    mkdirSync(join(directory, "node.json"));
    expect(() => openNodeIdentity(directory, undefined)).to.throw("cannot read node identity");
  });
});
