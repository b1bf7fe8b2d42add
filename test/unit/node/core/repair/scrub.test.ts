import { expect } from "chai";
import { nodeTimers, wallClock } from "../../../../../node/adapters/runtime.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import {
  type MerkleStore,
  readError,
  type VerifyQuery,
  type VerifyRead,
} from "../../../../../node/core/ports/replica-store.ts";
import { Scrub } from "../../../../../node/core/repair/scrub.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

const HOUR_MS = 3_600_000;

/** A scrubber with a fake store and a manual clock. */
class ScrubHarness {
  readonly queries: { atMs: number; after: string }[] = [];
  readonly rebuilt: number[][] = [];
  readonly reindexed: Uint8Array[] = [];
  readonly reread: { atMs: number; leaf: number }[] = [];
  readonly corrupt: Uint8Array[] = [];
  readonly events: CoreEvent[] = [];
  respond: (query: VerifyQuery) => VerifyRead = () => read({});
  readonly fileCursors: number[] = [];
  rowCount = 0;
  /** How far the highest row ID is beyond the number of rows, as when new rows replace expired ones. */
  turnover = 0;
  random = 128;
  nowMs = 0;
  #timer: { atMs: number; run: () => void } | undefined;

  constructor() {
    const merkle: Partial<MerkleStore> = {
      verifyRows: (query) => {
        this.queries.push({
          atMs: this.nowMs,
          after: query.after === undefined ? "start" : String(query.after[0]),
        });
        return Promise.resolve(this.respond(query));
      },
      verifyFileRows: ({ afterId, maxRows }) => {
        this.fileCursors.push(afterId);
        const lastId = this.rowCount + this.turnover;
        const rowsChecked = Math.max(0, Math.min(maxRows, lastId - afterId));
        const findings = {
          kind: "read",
          rowsChecked,
          corrupt: [],
          invalidLeaves: [],
          misindexed: [],
          needsBucketIndex: false,
        } as const;
        return Promise.resolve({ ...findings, nextId: afterId + rowsChecked, lastId });
      },
      rebuildLeaves: (leaves) => {
        this.rebuilt.push([...leaves]);
        return Promise.resolve({ kind: "ok" });
      },
      reindexExpiry: (positions) => {
        this.reindexed.push(...positions);
        return Promise.resolve({ kind: "ok" });
      },
      rereadRows: (leaf) => {
        this.reread.push({ atMs: this.nowMs, leaf });
        return Promise.resolve({ kind: "failed", code: "storage_failed", message: "malformed" });
      },
    };
    const scrub = new Scrub({
      ...idleRuntime,
      merkle: merkle as MerkleStore,
      throttle: new Throttle({ clock: wallClock, timers: nodeTimers }),
      settings: { ...defaultSettings, scrubIntervalMs: HOUR_MS },
      rowCount: () => this.rowCount,
      clock: { monotonicMs: () => this.nowMs, wallMs: () => 0 },
      timers: {
        after: (delayMs, run) => {
          this.#timer = { atMs: this.nowMs + delayMs, run };
          return () => undefined;
        },
        soon: (run) => run(),
      },
      random: { bytes: (length) => new Uint8Array(length).fill(this.random), below: () => 0 },
      observer: { event: (event) => void this.events.push(event) },
      onCorrupt: (position) => void this.corrupt.push(position),
    });
    scrub.start();
  }

  async steps(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      const { atMs, run } = this.#timer!;
      this.nowMs = atMs;
      run();
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }
}

function read(overrides: Partial<VerifyRead & { kind: "read" }>): VerifyRead {
  return {
    kind: "read",
    rowsChecked: 1,
    corrupt: [],
    invalidLeaves: [],
    misindexed: [],
    needsBucketIndex: false,
    next: undefined,
    ...overrides,
  };
}

describe("scrubber", () => {
  it("starts at a random position, wraps around, and spreads a full pass over one interval", async () => {
    const harness = new ScrubHarness();
    harness.respond = ({ after }) => {
      const next = (after === undefined ? 0 : after[0]!) + 32;
      return read({ next: next < 256 ? new Uint8Array(16).fill(next, 0, 1) : undefined });
    };
    await harness.steps(9);
    const cursors = harness.queries.map(({ after }) => after);
    expect(cursors).to.deep.equal(["128", "160", "192", "224", "start", "32", "64", "96", "128"]);
    const roundMs = harness.queries[8]!.atMs - harness.queries[0]!.atMs;
    expect(roundMs).to.be.within(HOUR_MS * 0.99, HOUR_MS);
  });

  it("covers a large store in file order once per interval, and a sixteenth of it by position", async () => {
    const harness = new ScrubHarness();
    harness.rowCount = 256 * 800;
    harness.respond = () => read({ rowsChecked: 256, next: new Uint8Array(16) });
    while (harness.nowMs < HOUR_MS + 5_000) await harness.steps(1);
    const cursors = harness.fileCursors.slice(1);
    expect(cursors[0], "a random start").to.be.closeTo(harness.rowCount / 2, 1_000);
    expect(cursors).to.include(0);
    expect(cursors.length).to.be.closeTo(800, 2);
    expect(harness.queries.length).to.be.closeTo(800 / 16, 2);
  });

  it("returns to the start of a file that grows faster than it reads", async () => {
    const harness = new ScrubHarness();
    harness.rowCount = 256 * 50;
    harness.respond = () => read({ rowsChecked: 256, next: new Uint8Array(16) });
    for (; harness.nowMs < HOUR_MS; harness.turnover += 512) await harness.steps(1);
    expect(harness.fileCursors).to.include(0);
  });

  it("reports corrupt rows, rebuilds incorrect leaves, and emits its counts", async () => {
    const harness = new ScrubHarness();
    const position = new Uint8Array(16).fill(3);
    const mislisted = [new Uint8Array(16)];
    harness.respond = () =>
      read({ rowsChecked: 7, corrupt: [position], invalidLeaves: [5, 9], misindexed: mislisted });
    await harness.steps(1);
    expect(harness.corrupt).to.deep.equal([position]);
    expect(harness.rebuilt).to.deep.equal([[5, 9]]);
    expect(harness.reindexed).to.deep.equal(mislisted);
    expect(harness.events).to.deep.equal([
      { kind: "scrub_batch_finished", rows: 7, corrupt: 1, leavesRebuilt: 2 },
    ]);
  });

  it("reports a disk error and retries the same rows", async () => {
    const harness = new ScrubHarness();
    harness.respond = () => readError("disk");
    await harness.steps(2);
    expect(harness.events).to.deep.equal([
      { kind: "scrub_failed", message: "disk" },
      { kind: "scrub_failed", message: "disk" },
    ]);
    expect(harness.queries.map(({ after }) => after)).to.deep.equal(["128", "128"]);
    expect(harness.queries[1]!.atMs - harness.queries[0]!.atMs).to.equal(10_000);
  });

  it("has the writer reread unreadable rows once an hour", async () => {
    const harness = new ScrubHarness();
    harness.respond = () => readError("malformed");
    await harness.steps(400);
    expect(harness.reread.map(({ leaf }) => leaf)).to.deep.equal([131_586, 131_586]);
    expect(harness.reread[1]!.atMs - harness.reread[0]!.atMs).to.equal(HOUR_MS);
  });

  it("skips an unreadable position and continues elsewhere", async () => {
    const harness = new ScrubHarness();
    const isBroken = (after: Uint8Array | undefined): boolean => after?.[0] === 128;
    harness.respond = ({ after }) =>
      isBroken(after) ? readError("disk") : read({ next: new Uint8Array(16).fill(128, 0, 1) });
    harness.random = 7;
    await harness.steps(4);
    expect(harness.queries.map(({ after }) => after)).to.deep.equal(["128", "128", "7", "128"]);
  });
});
