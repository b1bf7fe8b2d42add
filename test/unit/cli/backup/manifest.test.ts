import { existsSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { pruneBackups, surplusOf } from "../../../../cli/backup/manifest.ts";
import { DirectoryPlace } from "../../../../cli/backup/storage.ts";

describe("older backups", () => {
  it("leave, but never the latest complete one", () => {
    const of = (...complete: boolean[]) => complete.map((each, i) => ({ id: `${9 - i}`, complete: each }));
    const idsOf = (backups: readonly { id: string }[]): string => backups.map(({ id }) => id).join("");
    const surplus = (keep: number, ...complete: boolean[]) =>
      idsOf(surplusOf(of(...complete), { keep, made: "9" }));
    expect(surplus(2, true, true, true, true)).to.equal("76");
    expect(surplus(2, false, false, false, true, true)).to.equal("75");
    expect(surplus(3, false)).to.equal("");
  });

  it("leave, but never the one just made, even if a clock was once ahead", () => {
    const ids = ["2062", "2026", "2025"].map((id) => ({ id, complete: true }));
    expect(surplusOf(ids, { keep: 1, made: "2026" })).to.deep.equal([{ id: "2025", complete: true }]);
  });

  it("files of an unfinished backup leave after a week, and others never", async () => {
    const folder = mkdtempSync(path.join(os.tmpdir(), "dynamokv-prune-"));
    const place = new DirectoryPlace(folder);
    const [old, young, foreign] = ["20260101T000000000Z-aaaaaa", "20260109T000000000Z-bbbbbb", "notes"].map(
      (id) => `data/c/${id}/1.jsonl.gz`,
    );
    for (const name of [old!, young!, foreign!]) await place.write(name, Buffer.from("x"));
    await pruneBackups(place, { clusterId: "c", keep: 1, made: "" }, Date.UTC(2026, 0, 10));
    const left = [old!, young!, foreign!].map((name) => existsSync(path.join(folder, name)));
    rmSync(folder, { recursive: true });
    expect(left).to.deep.equal([false, true, true]);
  });
});
