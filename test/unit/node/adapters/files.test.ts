import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { FileAccessStore, FileRingStore, CorruptRingFileError } from "../../../../node/adapters/files.ts";

describe("FileAccessStore", () => {
  let directory: string;
  let path: string;
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "access-store-"));
    path = join(directory, "access.json");
  });
  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  it("creates the file on the first save, readable only by its owner", async () => {
    const store = new FileAccessStore(path);
    expect(store.load()).to.equal(undefined);
    await store.save(Buffer.from("{}"));
    expect(readFileSync(path, "latin1")).to.match(
      /^dynamokv-access 1 sha256=44136fa3[0-9a-f]{56} bytes=2\n\{\}$/,
    );
    expect(statSync(path).mode & 0o777).to.equal(0o600);
    expect(Buffer.from(new FileAccessStore(path).load()!).toString()).to.equal("{}");
  });

  it("does not mistake a lost or inaccessible file for one that never existed", async () => {
    symlinkSync(path, path);
    expect(() => new FileAccessStore(path).load()).to.throw("ELOOP");
    await new FileAccessStore(path).save(Buffer.from("{}"));
    rmSync(path);
    expect(() => new FileAccessStore(path).load()).to.throw(`${path}: the file is missing`);
  });

  it("names the file when it is corrupt or of the wrong kind", async () => {
    await new FileAccessStore(path).save(Buffer.from("{}"));
    writeFileSync(path, readFileSync(path, "latin1").replace("{}", "[]"));
    expect(() => new FileAccessStore(path).load()).to.throw(`${path}: checksum mismatch`);
    rmSync(path);
    await FileRingStore.open(path, () => Buffer.from("{}"));
    expect(() => new FileAccessStore(path).load()).to.throw("does not start with dynamokv-access");
  });
});

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

describe("FileRingStore", () => {
  let directory: string;
  let path: string;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "ring-store-"));
    path = join(directory, "ring.json");
  });

  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  const open = (): Promise<FileRingStore> => FileRingStore.open(path, () => text("created"));

  it("initializes a missing file but leaves an existing one unchanged", async () => {
    const store = await open();
    expect(readdirSync(directory)).to.deep.equal(["ring.json"]);
    expect(store.load()).to.deep.equal(text("created"));
    await store.save(text("saved"));
    expect((await open()).load()).to.deep.equal(text("saved"));
  });

  it("loads the last saved bytes after reopening, and leaves no temporary file", async () => {
    const store = await open();
    await store.save(text("first"));
    await store.save(text("second, longer"));
    expect((await open()).load()).to.deep.equal(text("second, longer"));
    expect(readdirSync(directory)).to.deep.equal(["ring.json"]);
  });

  it("applies concurrent saves in call order", async () => {
    const store = await open();
    await Promise.all(Array.from({ length: 20 }, (_, i) => store.save(text(`save ${i}`))));
    expect(store.load()).to.deep.equal(text("save 19"));
  });

  it("stores empty content", async () => {
    const store = await open();
    await store.save(new Uint8Array());
    expect(store.load()).to.deep.equal(new Uint8Array());
  });

  it("loads the old bytes when a crash left a partial temporary file", async () => {
    const store = await open();
    await store.save(text("old"));
    writeFileSync(`${path}.new`, "dynamokv-ring 1 sha2");
    expect((await open()).load()).to.deep.equal(text("old"));
    await store.save(text("new"));
    expect(store.load()).to.deep.equal(text("new"));
    expect(readdirSync(directory)).to.deep.equal(["ring.json"]);
  });

  it("rejects the file, by name, when any single bit is flipped", async () => {
    const store = await open();
    await store.save(text("the ring"));
    const original = readFileSync(path);
    for (let at = 0; at < original.length; at++) {
      for (const bit of [0, 5, 7]) {
        const corrupted = Buffer.from(original);
        corrupted[at]! ^= 1 << bit;
        writeFileSync(path, corrupted);
        expect(() => store.load(), `byte ${at} bit ${bit}`).to.throw(CorruptRingFileError, path);
      }
    }
  });

  it("rejects the file when it is truncated to any length", async () => {
    const store = await open();
    await store.save(text("the ring"));
    const original = readFileSync(path);
    for (let length = 0; length < original.length; length++) {
      writeFileSync(path, original.subarray(0, length));
      expect(() => store.load(), `${length} bytes`).to.throw(CorruptRingFileError);
    }
  });

  it("fails a save while the directory is missing and succeeds once it is back", async () => {
    const sub = join(directory, "sub");
    mkdirSync(sub);
    const store = await FileRingStore.open(join(sub, "ring.json"), () => text("created"));
    rmSync(sub, { recursive: true });
    let failure: unknown;
    await store.save(text("lost")).catch((error: unknown) => (failure = error));
    expect(failure).to.be.an("error").with.property("code", "ENOENT");
    mkdirSync(sub);
    await store.save(text("kept"));
    expect(store.load()).to.deep.equal(text("kept"));
  });
});
