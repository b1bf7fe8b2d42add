import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { ExportFile } from "../../../../cli/export/export.ts";
import { Entry, Sibling } from "../../../../client/entry.ts";

describe("the file of an export", () => {
  const source = { clusterId: "c-1", bucket: undefined };
  let folder = "";
  let file = "";

  beforeEach(() => {
    folder = mkdtempSync(path.join(os.tmpdir(), "dynamokv-export-"));
    file = path.join(folder, "store.jsonl");
  });
  afterEach(() => rmSync(folder, { recursive: true }));

  function entry(key: string): Entry {
    const value = {
      bytes: Buffer.from(key),
      contentType: "text/plain",
      modified: new Date(0),
      expires: undefined,
    };
    return new Entry({ bucket: "b", key, context: "c", siblings: [new Sibling(value)] });
  }

  function keysIn(name: string): string[] {
    const lines = readFileSync(name, "utf8").trimEnd().split("\n");
    return lines.map((line) => (JSON.parse(line) as { key: string }).key);
  }

  it("an export that was ended anywhere goes on where its kept places are", () => {
    const ended = new ExportFile(file, source, { saveMs: 0 });
    ended.places[3] = "after-a";
    ended.add([entry("a")]);
    // Simulate a crash halfway through the next line, after the last checkpoint.
    appendFileSync(`${file}.part`, '{"bucket": "b", "ke');
    const next = new ExportFile(file, source);
    expect([next.keys, next.places[3], next.places[4]]).to.deep.equal([1, "after-a", ""]);
    next.places[3] = null;
    next.add([entry("b/c")]);
    expect(existsSync(file), "it has its name before it is whole").to.equal(false);
    next.finish();
    expect(keysIn(file)).to.deep.equal(["a", "b%2Fc"]);
    expect([`${file}.part`, `${file}.progress`].some(existsSync)).to.equal(false);
  });

  it("begins again if nothing or too much was kept", () => {
    new ExportFile(file, source).add([entry("a")]);
    expect(new ExportFile(file, source).keys, "ended before its first save").to.equal(0);
    new ExportFile(file, source, { saveMs: 0 }).add([entry("a")]);
    writeFileSync(`${file}.part`, "");
    expect(new ExportFile(file, source).keys, "the lines are lost").to.equal(0);
  });

  it("two exports to one file do not mix their lines in silence", () => {
    const [first, second] = [1, 2].map(() => new ExportFile(file, source, { saveMs: 0 }));
    first!.add([entry("a")]);
    expect(() => second!.add([entry("b")])).to.throw(/another process writes to/);
  });

  it("never overwrites an export, and never mixes two", () => {
    const begun = new ExportFile(file, source, { saveMs: 0 });
    begun.add([entry("a")]);
    expect(() => new ExportFile(file, { ...source, bucket: "b" })).to.throw(
      /unfinished export of all buckets/,
    );
    expect(() => new ExportFile(file, { ...source, clusterId: "c-2" })).to.throw(/cluster c-1/);
    begun.finish();
    expect(() => new ExportFile(file, source)).to.throw(/exists: name another file/);
  });
});
