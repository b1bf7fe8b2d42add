import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { FileAccessStore, FileRingStore, RingFileDamaged } from "../../../../node/adapters/files.ts";

describe("FileAccessStore", () => {
  let folder: string;
  let path: string;
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), "access-store-"));
    path = join(folder, "access.json");
  });
  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  it("has no file until the first document, and then one for its own user alone", async () => {
    const store = new FileAccessStore(path);
    expect(store.load()).to.equal(undefined);
    await store.save(Buffer.from("{}"));
    expect(readFileSync(path, "latin1")).to.match(
      /^dynamokv-access 1 sha256=44136fa3[0-9a-f]{56} bytes=2\n\{\}$/,
    );
    expect(statSync(path).mode & 0o777).to.equal(0o600);
    expect(Buffer.from(new FileAccessStore(path).load()!).toString()).to.equal("{}");
  });

  it("names a file that is damaged, or that has something else", async () => {
    await new FileAccessStore(path).save(Buffer.from("{}"));
    writeFileSync(path, readFileSync(path, "latin1").replace("{}", "[]"));
    expect(() => new FileAccessStore(path).load()).to.throw(`${path}: its checksum does not match`);
    rmSync(path);
    await FileRingStore.open(path, () => Buffer.from("{}"));
    expect(() => new FileAccessStore(path).load()).to.throw("does not begin with dynamokv-access");
  });
});

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

describe("FileRingStore", () => {
  let folder: string;
  let path: string;

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), "ring-store-"));
    path = join(folder, "ring.json");
  });

  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  const open = (): Promise<FileRingStore> => FileRingStore.open(path, () => text("created"));

  it("creates a missing file before it is used, and no other one", async () => {
    const store = await open();
    expect(readdirSync(folder)).to.deep.equal(["ring.json"]);
    expect(store.load()).to.deep.equal(text("created"));
    await store.save(text("saved"));
    expect((await open()).load()).to.deep.equal(text("saved"));
  });

  it("gives back the bytes last saved, also to another process, and leaves one file", async () => {
    const store = await open();
    await store.save(text("first"));
    await store.save(text("second, longer"));
    expect((await open()).load()).to.deep.equal(text("second, longer"));
    expect(readdirSync(folder)).to.deep.equal(["ring.json"]);
  });

  it("keeps the order of saves that run at once", async () => {
    const store = await open();
    await Promise.all(Array.from({ length: 20 }, (_, i) => store.save(text(`save ${i}`))));
    expect(store.load()).to.deep.equal(text("save 19"));
  });

  it("keeps empty bytes", async () => {
    const store = await open();
    await store.save(new Uint8Array());
    expect(store.load()).to.deep.equal(new Uint8Array());
  });

  it("reads the old bytes when a crash left a half-written new file", async () => {
    const store = await open();
    await store.save(text("old"));
    writeFileSync(`${path}.new`, "dynamokv-ring 1 sha2");
    expect((await open()).load()).to.deep.equal(text("old"));
    await store.save(text("new"));
    expect(store.load()).to.deep.equal(text("new"));
    expect(readdirSync(folder)).to.deep.equal(["ring.json"]);
  });

  it("refuses the file with any one bit flipped and names it", async () => {
    const store = await open();
    await store.save(text("the ring"));
    const whole = readFileSync(path);
    for (let at = 0; at < whole.length; at++) {
      for (const bit of [0, 5, 7]) {
        const damaged = Buffer.from(whole);
        damaged[at]! ^= 1 << bit;
        writeFileSync(path, damaged);
        expect(() => store.load(), `byte ${at} bit ${bit}`).to.throw(RingFileDamaged, path);
      }
    }
  });

  it("refuses the file cut short at any length", async () => {
    const store = await open();
    await store.save(text("the ring"));
    const whole = readFileSync(path);
    for (let length = 0; length < whole.length; length++) {
      writeFileSync(path, whole.subarray(0, length));
      expect(() => store.load(), `${length} bytes`).to.throw(RingFileDamaged);
    }
  });

  it("rejects a save into a folder that is gone and can save again once it is back", async () => {
    const sub = join(folder, "sub");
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
