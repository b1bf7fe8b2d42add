import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { ExportFile } from "../../../../cli/export/export.ts";
import { Entry, Sibling } from "../../../../client/entry.ts";

describe("ExportFile", () => {
  const source = { clusterId: "c-1", bucket: undefined };
  let directory = "";
  let file = "";

  beforeEach(() => {
    directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-export-"));
    file = path.join(directory, "store.jsonl");
  });
  afterEach(() => rmSync(directory, { recursive: true }));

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

  it("resumes an interrupted export from its checkpoint", () => {
    const interrupted = new ExportFile(file, source, { saveMs: 0 });
    interrupted.cursors[3] = "after-a";
    interrupted.add([entry("a")]);
    // Simulate a crash halfway through the next line, after the last checkpoint.
    appendFileSync(`${file}.part`, '{"bucket": "b", "ke');
    const next = new ExportFile(file, source);
    expect([next.keys, next.cursors[3], next.cursors[4]]).to.deep.equal([1, "after-a", ""]);
    next.cursors[3] = null;
    next.add([entry("b/c")]);
    expect(existsSync(file), "the file has its final name before it is complete").to.equal(false);
    next.finish();
    expect(keysIn(file)).to.deep.equal(["a", "b%2Fc"]);
    expect([`${file}.part`, `${file}.progress`].some(existsSync)).to.equal(false);
  });

  it("starts over if there is no checkpoint, or it is ahead of the file", () => {
    new ExportFile(file, source).add([entry("a")]);
    expect(new ExportFile(file, source).keys, "interrupted before the first checkpoint").to.equal(0);
    new ExportFile(file, source, { saveMs: 0 }).add([entry("a")]);
    writeFileSync(`${file}.part`, "");
    expect(new ExportFile(file, source).keys, "the partial file was truncated").to.equal(0);
  });

  it("detects two exports writing to the same file", () => {
    const [first, second] = [1, 2].map(() => new ExportFile(file, source, { saveMs: 0 }));
    first!.add([entry("a")]);
    expect(() => second!.add([entry("b")])).to.throw(/another process is writing to/);
  });

  it("never overwrites an export or resumes one from another source", () => {
    const unfinished = new ExportFile(file, source, { saveMs: 0 });
    unfinished.add([entry("a")]);
    expect(() => new ExportFile(file, { ...source, bucket: "b" })).to.throw(
      /unfinished export of all buckets/,
    );
    expect(() => new ExportFile(file, { ...source, clusterId: "c-2" })).to.throw(/cluster c-1/);
    unfinished.finish();
    expect(() => new ExportFile(file, source)).to.throw(/already exists; choose another file/);
  });
});
