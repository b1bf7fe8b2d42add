import { expect } from "chai";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { adoptIdentity, openNodeIdentity } from "../../../../node/adapters/node-identity.ts";
import { parseNodeId } from "../../../../node/core/node-id.ts";

describe("node identity", () => {
  let directory: string;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-identity-"));
  });

  afterEach(() => rmSync(directory, { recursive: true }));

  it("is created once, along with its directory, and then reused", () => {
    const dataDir = join(directory, "a", "b");
    const first = openNodeIdentity(dataDir);
    expect(first.created).to.equal(true);
    expect(parseNodeId(first.id)).to.equal(first.id);
    expect(openNodeIdentity(dataDir)).to.deep.equal({ ...first, created: false });
    expect(readdirSync(dataDir)).to.deep.equal(["node.json"]);
  });

  it("differs between directories", () => {
    expect(openNodeIdentity(join(directory, "a")).id).not.to.equal(openNodeIdentity(join(directory, "b")).id);
  });

  it("ignores unknown fields written by a later release", () => {
    const document = {
      id: "11111111-1111-4111-8111-111111111111",
      createdAt: "2026-01-01T00:00:00Z",
      later: 1,
    };
    writeFileSync(join(directory, "node.json"), JSON.stringify(document));
    expect(openNodeIdentity(directory)).to.include({ id: document.id, createdAt: document.createdAt });
  });

  it("fails with the path and leaves the file unchanged when it is invalid", () => {
    for (const [text, expectedError] of [
      ["", "is not valid JSON"],
      ["{", "is not valid JSON"],
      ["null", 'must contain {"id", "createdAt"}'],
      ['{"id": 5, "createdAt": "x"}', 'must contain {"id", "createdAt"}'],
      ['{"id": "NODE-1", "createdAt": "x"}', "invalid node ID"],
    ] as const) {
      const path = join(directory, "node.json");
      writeFileSync(path, text);
      expect(() => openNodeIdentity(directory), text)
        .to.throw(expectedError)
        .with.property("message")
        .contain(path);
      expect(readFileSync(path, "utf8")).to.equal(text);
    }
  });

  it("changes at the next start after an empty node adopts a lost member's ID", () => {
    const id = parseNodeId("22222222-2222-4222-8222-222222222222");
    expect(openNodeIdentity(directory).id).not.to.equal(id);
    adoptIdentity(directory, id);
    expect(openNodeIdentity(directory)).to.include({ id, created: false });
    expect(readdirSync(directory)).to.deep.equal(["node.json"]);
  });

  it("fails when the file is unreadable", () => {
    mkdirSync(join(directory, "node.json"));
    expect(() => openNodeIdentity(directory)).to.throw("cannot read node identity");
  });
});
