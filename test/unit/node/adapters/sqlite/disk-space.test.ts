import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mock } from "node:test";
import { expect } from "chai";
import {
  DiskWatermark,
  defaultHintLimit,
  measureVolume,
} from "../../../../../node/adapters/sqlite/disk-space.ts";

describe("DiskWatermark", () => {
  let dir: string;
  let ballastPath: string;
  let free: number;
  let reusable: number;
  let nowMs: number;
  let next: (() => void) | undefined;
  let changes: string[];
  let polls: number;
  let reserve: string;
  let truncations: number;
  let watermark: DiskWatermark;
  let scheduled: () => Promise<void>;

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-watermark-"));
    ballastPath = join(dir, "ballast");
    free = 1_000_000;
    reusable = 0;
    nowMs = 0;
    next = undefined;
    changes = [];
    polls = truncations = 0;
    let onSchedule = (): void => undefined;
    scheduled = () => new Promise((resolve) => (onSchedule = resolve));
    watermark = new DiskWatermark({
      dataDir: dir,
      ballastPath,
      ballastBytes: 50_000,
      minFreeBytes: 100_000,
      clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
      timers: {
        after: (_delayMs, run) => {
          next = run;
          onSchedule();
          return () => (next = undefined);
        },
        soon: (run) => run(),
      },
      onChange: (mode, reason) => changes.push(`${mode}: ${reason}`),
      onError: (operation, error) => changes.push(`${operation}: ${error.message}`),
      onPoll: async (_, level) => void ([polls, reserve] = [polls + 1, level]),
      truncateLogs: () => void (truncations += 1),
      measureFreeBytes: async () => free,
      reusableBytes: () => reusable,
    });
  });

  afterEach(() => {
    watermark.stop();
    rmSync(dir, { recursive: true });
  });

  /** Advances the clock by a second and waits for the next poll to finish. */
  async function poll(): Promise<void> {
    nowMs += 1_000;
    const finished = scheduled();
    next!();
    await finished;
  }

  it("creates the ballast and accepts writes while there is enough space", async () => {
    await watermark.start();
    expect([watermark.mode, statSync(ballastPath).size, changes.length]).to.deep.equal([
      "read_write",
      50_000,
      0,
    ]);
    expect(statSync(ballastPath).blocks * 512, "not sparse").to.be.at.least(50_000);
  });

  it("becomes read-only below the watermark, removes the ballast and explains the remedy", async () => {
    await watermark.start();
    free = 99_999;
    await poll();
    expect(watermark.mode).to.equal("read_only");
    expect(existsSync(ballastPath)).to.equal(false);
    expect(changes).to.have.length(1);
    expect(changes[0]).to.include("99999 bytes are free").and.include("expand the volume").and.include(dir);
  });

  it("reports a ballast that cannot be written, and accepts writes without it", async () => {
    mkdirSync(ballastPath);
    await watermark.start();
    expect(changes.join()).to.match(/^creation of the ballast: EISDIR/);
    expect(watermark.mode).to.equal("read_write");
  });

  it("starts read-only on a full volume", async () => {
    free = 10;
    await watermark.start();
    expect([watermark.mode, existsSync(ballastPath)]).to.deep.equal(["read_only", false]);
  });

  it("becomes writable again only with 25% more than the watermark plus space for the ballast", async () => {
    free = 10;
    await watermark.start();
    free = 174_999;
    await poll();
    expect(watermark.mode).to.equal("read_only");
    free = 175_000;
    await poll();
    expect([watermark.mode, existsSync(ballastPath)]).to.deep.equal(["read_write", true]);
  });

  it("counts reusable pages in data.db, unless the volume itself has too little space for the WALs", async () => {
    free = 99_999;
    await watermark.start();
    reusable = 1_000_000;
    free = 99_998;
    await poll();
    expect(watermark.mode).to.equal("read_only");
    free = 100_000;
    await poll();
    expect(watermark.mode).to.equal("read_write");
    free = 25_000;
    await poll();
    expect(watermark.mode).to.equal("read_write");
    free = 24_999;
    await poll();
    expect(watermark.mode).to.equal("read_only");
  });

  it("leaves a quarter of the watermark to tombstones, and the pages that deletes have freed", async () => {
    free = 75_000;
    await watermark.start();
    expect(reserve).to.equal("available");
    free = 74_999;
    await poll();
    expect(reserve).to.equal("exhausted");
    reusable = 1;
    await poll();
    expect(reserve).to.equal("available");
  });

  it("truncates the logs if rows have been deleted, and the volume is still too full", async () => {
    [free, reusable] = [60_000, 20_000];
    await watermark.start();
    await poll();
    expect(truncations).to.equal(0);
    reusable = 33_000;
    await poll();
    expect([watermark.mode, truncations]).to.deep.equal(["read_only", 1]);
  });

  it("does not wait for the next poll if writes could pass the watermark", async () => {
    await watermark.start();
    free = 99_999;
    const finished = scheduled();
    watermark.reportWritten(900_000);
    await finished;
    expect(watermark.mode).to.equal("read_only");
  });

  it("becomes read-only immediately when a commit runs out of space, and stays so for ten seconds", async () => {
    await watermark.start();
    watermark.reportFull("data.db: database or disk is full");
    expect(watermark.mode).to.equal("read_only");
    for (let second = 1; second < 10; second++) await poll();
    expect(watermark.mode).to.equal("read_only");
    await poll();
    expect(watermark.mode).to.equal("read_write");
    expect(polls).to.equal(11);
  });
});

const MEBIBYTE = 1024 * 1024;
const MAX_BYTES = 4 * 1024 * MEBIBYTE;

describe("the default hint limit", () => {
  it("is a quarter of a small volume and capped on a large one", () => {
    expect(defaultHintLimit(64 * MEBIBYTE, MAX_BYTES)).to.equal(16 * MEBIBYTE);
    expect(defaultHintLimit(10 * 1024 * MEBIBYTE, MAX_BYTES)).to.equal(2560 * MEBIBYTE);
    expect(defaultHintLimit(1024 ** 4, MAX_BYTES)).to.equal(MAX_BYTES);
  });

  it("is derived from the size of the data volume, if that can be measured", async () => {
    expect(await measureVolume(tmpdir())).to.be.above(0);
    expect(await measureVolume("/no/such/directory")).to.equal(undefined);
  });
});

describe("the size of a volume", () => {
  afterEach(() => {
    mock.restoreAll();
    syncBuiltinESMExports();
  });

  async function measure(statistics: object): Promise<number | undefined> {
    mock.method(fs, "statfs", () => Promise.resolve({ blocks: 1_000, bavail: 10, ...statistics }));
    syncBuiltinESMExports();
    return measureVolume(tmpdir());
  }

  it("is counted in fragments, which are smaller than blocks on Docker Desktop's bind mounts", async () => {
    expect(await measure({ bsize: MEBIBYTE, frsize: 4_096 })).to.equal(4_096_000);
  });

  it("is counted in blocks if Node.js does not report the size of a fragment", async () => {
    expect(await measure({ bsize: 4_096 })).to.equal(4_096_000);
  });
});
