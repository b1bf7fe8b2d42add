import { existsSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { pruneBackups, selectExpired } from "../../../../cli/backup/manifest.ts";
import { DirectoryStorage } from "../../../../cli/backup/storage.ts";

describe("backup retention", () => {
  it("never deletes the latest complete backup", () => {
    const backupsWith = (...complete: boolean[]) =>
      complete.map((each, i) => ({ id: `${9 - i}`, complete: each }));
    const idsOf = (backups: readonly { id: string }[]): string => backups.map(({ id }) => id).join("");
    const expired = (keep: number, ...complete: boolean[]) =>
      idsOf(selectExpired(backupsWith(...complete), { keep, createdId: "9" }));
    expect(expired(2, true, true, true, true)).to.equal("76");
    expect(expired(2, false, false, false, true, true)).to.equal("75");
    expect(expired(3, false)).to.equal("");
  });

  it("never deletes the backup just created, even if a clock was once ahead", () => {
    const ids = ["2062", "2026", "2025"].map((id) => ({ id, complete: true }));
    expect(selectExpired(ids, { keep: 1, createdId: "2026" })).to.deep.equal([
      { id: "2025", complete: true },
    ]);
  });

  it("deletes the files of an unfinished backup after a week, and never foreign files", async () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-prune-"));
    const storage = new DirectoryStorage(directory);
    const [old, young, foreign] = ["20260101T000000000Z-aaaaaa", "20260109T000000000Z-bbbbbb", "notes"].map(
      (id) => `data/c/${id}/1.jsonl.gz`,
    );
    for (const name of [old!, young!, foreign!]) await storage.write(name, Buffer.from("x"));
    await pruneBackups(storage, { clusterId: "c", keep: 1, createdId: "" }, Date.UTC(2026, 0, 10));
    const exists = [old!, young!, foreign!].map((name) => existsSync(path.join(directory, name)));
    rmSync(directory, { recursive: true });
    expect(exists).to.deep.equal([false, true, true]);
  });
});
