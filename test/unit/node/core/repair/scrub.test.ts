import { expect } from "chai";
import { nodeTimers, wallClock } from "../../../../../node/adapters/runtime.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { MerkleStore, VerifyQuery, VerifyRead } from "../../../../../node/core/ports/replica-store.ts";
import { Scrub } from "../../../../../node/core/repair/scrub.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { idleWorld } from "../rpc/rpc-fixtures.ts";

const HOUR_MS = 3_600_000;

/** A scrubber with a fake store and a manual clock. */
class ScrubHarness {
  readonly asked: { atMs: number; after: string }[] = [];
  readonly rebuilt: number[][] = [];
  readonly relisted: Uint8Array[] = [];
  readonly reread: { atMs: number; leaf: number }[] = [];
  readonly corrupt: Uint8Array[] = [];
  readonly events: CoreEvent[] = [];
  answer: (query: VerifyQuery) => VerifyRead = () => read({});
  random = 128;
  nowMs = 0;
  #timer: { atMs: number; run: () => void } | undefined;

  constructor() {
    const merkle: Partial<MerkleStore> = {
      verifyRows: (query) => {
        this.asked.push({
          atMs: this.nowMs,
          after: query.after === undefined ? "start" : String(query.after[0]),
        });
        return Promise.resolve(this.answer(query));
      },
      rebuildLeaves: (leaves) => {
        this.rebuilt.push([...leaves]);
        return Promise.resolve({ ok: true });
      },
      relistRows: (positions) => {
        this.relisted.push(...positions);
        return Promise.resolve({ ok: true });
      },
      rereadRows: (leaf) => {
        this.reread.push({ atMs: this.nowMs, leaf });
        return Promise.resolve({ ok: false, code: "storage_failed", message: "malformed" });
      },
    };
    const scrub = new Scrub({
      ...idleWorld,
      merkle: merkle as MerkleStore,
      throttle: new Throttle({ clock: wallClock, timers: nodeTimers }),
      scrubIntervalMs: HOUR_MS,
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

function read(more: Partial<VerifyRead & { status: "read" }>): VerifyRead {
  return {
    status: "read",
    rowsChecked: 1,
    corrupt: [],
    leavesWrong: [],
    mislisted: [],
    next: undefined,
    ...more,
  };
}

describe("the scrub", () => {
  it("begins somewhere, goes round, and takes an interval for it however many steps there are", async () => {
    const harness = new ScrubHarness();
    harness.answer = ({ after }) => {
      const next = (after === undefined ? 0 : after[0]!) + 32;
      return read({ next: next < 256 ? new Uint8Array(16).fill(next, 0, 1) : undefined });
    };
    await harness.steps(9);
    const afters = harness.asked.map(({ after }) => after);
    expect(afters).to.deep.equal(["128", "160", "192", "224", "start", "32", "64", "96", "128"]);
    const roundMs = harness.asked[8]!.atMs - harness.asked[0]!.atMs;
    expect(roundMs).to.be.within(HOUR_MS * 0.99, HOUR_MS);
  });

  it("reports corrupt rows, has wrong leaves computed anew, and says what it did", async () => {
    const harness = new ScrubHarness();
    const position = new Uint8Array(16).fill(3);
    const mislisted = [new Uint8Array(16)];
    harness.answer = () => read({ rowsChecked: 7, corrupt: [position], leavesWrong: [5, 9], mislisted });
    await harness.steps(1);
    expect(harness.corrupt).to.deep.equal([position]);
    expect(harness.rebuilt).to.deep.equal([[5, 9]]);
    expect(harness.relisted).to.deep.equal(mislisted);
    expect(harness.events).to.deep.equal([{ kind: "scrub_batch_finished", rows: 7, corrupt: 1, leavesRebuilt: 2 }]);
  });

  it("says that the disk refused, and tries the same rows again", async () => {
    const harness = new ScrubHarness();
    harness.answer = () => ({ status: "failed", message: "disk" });
    await harness.steps(2);
    expect(harness.events).to.deep.equal([
      { kind: "scrub_failed", message: "disk" },
      { kind: "scrub_failed", message: "disk" },
    ]);
    expect(harness.asked.map(({ after }) => after)).to.deep.equal(["128", "128"]);
    expect(harness.asked[1]!.atMs - harness.asked[0]!.atMs).to.equal(10_000);
  });

  it("has the writer read what it cannot read itself, once an hour", async () => {
    const harness = new ScrubHarness();
    harness.answer = () => ({ status: "failed", message: "malformed" });
    await harness.steps(400);
    expect(harness.reread.map(({ leaf }) => leaf)).to.deep.equal([131_586, 131_586]);
    expect(harness.reread[1]!.atMs - harness.reread[0]!.atMs).to.equal(HOUR_MS);
  });

  it("leaves a place that it cannot read, and goes on elsewhere", async () => {
    const harness = new ScrubHarness();
    const isBroken = (after: Uint8Array | undefined): boolean => after?.[0] === 128;
    harness.answer = ({ after }) =>
      isBroken(after)
        ? { status: "failed", message: "disk" }
        : read({ next: new Uint8Array(16).fill(128, 0, 1) });
    harness.random = 7;
    await harness.steps(4);
    expect(harness.asked.map(({ after }) => after)).to.deep.equal(["128", "128", "7", "128"]);
  });
});
