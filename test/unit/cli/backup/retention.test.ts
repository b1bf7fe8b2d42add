import { existsSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { pruneBackups, selectExpired } from "../../../../cli/backup/retention.ts";
import { DirectoryStorage } from "../../../../cli/backup/storage.ts";

describe("backup retention", () => {
  /** Takes backups newest first, as c for complete, i for incomplete and e for empty, and blanks the expired. */
  function retained(keep: number, kinds: string, createdId = "0"): string {
    const backups = kinds
      .split("")
      .map((kind, i) => ({ id: String(i), complete: kind !== "i", keys: kind === "e" ? 0 : 1 }));
    const { expired } = selectExpired(backups, { keep, createdId });
    return backups.map((backup, i) => (expired.includes(backup) ? "." : kinds[i])).join("");
  }

  it("never lets incomplete or empty backups displace better ones", () => {
    expect(retained(2, "cccc")).to.equal("cc..");
    expect(retained(2, "iiiccc")).to.equal("ii.cc.");
    expect(retained(2, "eeeccc")).to.equal("ee.cc.");
    expect(retained(1, "eeii")).to.equal("e.i.");
    expect(retained(2, "ccie")).to.equal("cc..");
  });

  it("keeps the last good backup of each of the latest days that have one, however frequent the schedule", () => {
    let backups: { id: string; complete: boolean; keys: number }[] = [];
    for (const day of [1, 2, 3, 9])
      for (let minute = 0; minute < 24 * 60; minute += 15) {
        const id = `${new Date(Date.UTC(2026, 0, day, 0, minute)).toISOString().replaceAll(/[-:.]/g, "")}-a`;
        backups.unshift({ id, complete: day !== 2 || minute <= 12 * 60, keys: day === 9 ? 600 : 1_000 });
        const { expired } = selectExpired(backups, { keep: 3, createdId: id });
        backups = backups.filter((backup) => !expired.includes(backup));
      }
    expect(backups.filter(({ complete }) => complete).map(({ id }) => id.slice(6, 13))).to.deep.equal([
      "09T2345",
      "09T2330",
      "09T2315",
      "03T2345",
      "02T1200",
    ]);
    expect(backups).to.have.length(6);
  });

  it("keeps the last backup before a gap appeared or grew, even if it is incomplete", () => {
    const [one, two] = [1, 2].map((unreadable) => ({ unreadable, partitions: 0 }));
    const gaps = [{ unreadable: 2, partitions: 1 }, two, two, one, undefined, undefined];
    const backups = gaps.map((gap, i) => ({ id: String(i), complete: false, keys: 9, gap }));
    const { expired } = selectExpired(backups, { keep: 1, createdId: "0" });
    expect(expired.map(({ id }) => id)).to.deep.equal(["2", "5"]);
  });

  it("keeps the last backup before most keys were lost", () => {
    const backups = [3, 2, 1, 90, 100, 110].map((keys) => ({ id: String(keys), complete: true, keys }));
    const { expired, larger } = selectExpired(backups, { keep: 2, createdId: "3" });
    expect([expired, larger].map((list) => list.map(({ keys }) => keys))).to.deep.equal([
      [1, 100, 110],
      [90],
    ]);
  });

  it("never deletes the backup just created, even if a clock was once ahead", () => {
    expect(retained(1, "ccc", "1")).to.equal("cc.");
  });

  it("deletes the files of an unfinished backup after a week, and never foreign files", async () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-prune-"));
    const storage = new DirectoryStorage(directory);
    const [old, young, foreign] = ["20260101T000000000Z-aaaaaa", "20260109T000000000Z-bbbbbb", "notes"].map(
      (id) => `data/c/${id}/1.jsonl.gz`,
    );
    for (const name of [old!, young!, foreign!]) await storage.write(name, Buffer.from("x"));
    await pruneBackups(
      storage,
      { clusterId: "c", keep: 1, createdId: "" },
      { signers: [], nowMs: Date.UTC(2026, 0, 10) },
    );
    const exists = [old!, young!, foreign!].map((name) => existsSync(path.join(directory, name)));
    rmSync(directory, { recursive: true });
    expect(exists).to.deep.equal([false, true, true]);
  });

  it("never deletes an object whose name leads to another backup", async () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-prune-"));
    const genuine = "data/c/20260109T000000000Z-bbbbbb/1.jsonl.gz";
    // Unlike a directory, an object store can list such a name.
    const planted = genuine.replace("data/c/", "data/c/20200101T000000000Z-aaaaaa/../");
    const storage = Object.assign(new DirectoryStorage(directory), {
      list: (prefix: string) => Promise.resolve(prefix === "data/c/" ? [planted] : []),
    });
    await storage.write(genuine, Buffer.from("x"));
    await pruneBackups(
      storage,
      { clusterId: "c", keep: 1, createdId: "" },
      { signers: [], nowMs: Date.UTC(2026, 0, 10) },
    );
    const exists = existsSync(path.join(directory, genuine));
    rmSync(directory, { recursive: true });
    expect(exists).to.equal(true);
  });
});
