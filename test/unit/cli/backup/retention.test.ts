import { existsSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { discardUnfinished } from "../../../../cli/backup/checkpoint.ts";
import { writeManifest } from "../../../../cli/backup/manifest.ts";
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

  describe("in a location", () => {
    const idOn = (day: number): string => `202601${String(day).padStart(2, "0")}T000000000Z-aaaaaa`;
    const fileOf = (id: string): string => `data/c/${id}/1.jsonl.gz`;
    const createdId = idOn(12);
    let directory: string;
    let storage: DirectoryStorage;

    async function addBackup(id: string): Promise<void> {
      await storage.write(fileOf(id), Buffer.from("x"));
      const files = [{ name: fileOf(id), keys: 1, bytes: 1, uncompressedBytes: 1, sha256: "" }];
      const fields = { startedAt: "", completedAt: "", complete: true, warnings: [], buckets: [] };
      await writeManifest(storage, { id, clusterId: "c", keys: 1, bytes: 1, files, ...fields }, undefined);
    }

    /** The same location, with listings that `change` falsifies. */
    const listing = (change: (names: string[]) => string[]): DirectoryStorage =>
      Object.assign(new DirectoryStorage(directory), {
        list: async (prefix: string) => change(await storage.list(prefix)),
      });
    const prune = (location: DirectoryStorage): Promise<unknown> =>
      pruneBackups(
        location,
        { clusterId: "c", keep: 14, createdId },
        { signers: [undefined], nowMs: Date.UTC(2026, 0, 12) },
      );
    const exists = (id: string): boolean => existsSync(path.join(directory, fileOf(id)));

    beforeEach(() => {
      directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-prune-"));
      storage = new DirectoryStorage(directory);
      return addBackup(createdId);
    });
    afterEach(() => rmSync(directory, { recursive: true }));

    it("deletes the files of an unfinished backup after a week, and never foreign files", async () => {
      const ids = [idOn(1), idOn(9), "notes"];
      for (const id of ids) await storage.write(fileOf(id), Buffer.from("x"));
      await prune(storage);
      expect(ids.map(exists)).to.deep.equal([false, true, true]);
    });

    it("never deletes an object whose name leads to another backup", async () => {
      // Unlike a directory, an object store can list such a name.
      const planted = fileOf(`${idOn(1)}/../${createdId}`);
      await prune(listing((names) => (names.includes(fileOf(createdId)) ? [planted] : names)));
      expect(exists(createdId)).to.equal(true);
    });

    it("fails and deletes nothing if the listing lacks the backup just created", async () => {
      const ids = Array.from({ length: 11 }, (_, i) => idOn(i + 1));
      for (const id of ids) await addBackup(id);
      const withoutManifests = listing((names) => names.filter((name) => !name.startsWith("manifests/")));
      const outcome = await prune(withoutManifests).catch(String);
      expect(ids.filter(exists)).to.deep.equal(ids);
      expect(outcome).to.include("listing may be incomplete");
    });

    it("does not take a backup for unfinished because a listing omits its manifest", async () => {
      const id = idOn(1);
      await addBackup(id);
      const incomplete = listing((names) => names.filter((name) => !name.endsWith(`${id}.json`)));
      await discardUnfinished(incomplete, { clusterId: "c", id });
      expect(exists(id), "when a checkpoint is discarded").to.equal(true);
      await prune(incomplete);
      expect(exists(id), "when backups are pruned").to.equal(true);
    });
  });
});
