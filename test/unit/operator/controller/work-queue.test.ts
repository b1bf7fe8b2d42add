import { expect } from "chai";
import { processClock } from "../../../../operator/clock.ts";
import { WorkQueue, type WorkResult } from "../../../../operator/controller/work-queue.ts";
import { until } from "../../../support/until.ts";

const NEVER: WorkResult = { requeueAfterMs: undefined };

describe("operator: WorkQueue", () => {
  let queue: WorkQueue;
  const startedKeys: string[] = [];
  const finish = new Map<string, (result: WorkResult) => void>();
  const retries: number[] = [];

  /** Creates a queue. By default, the work on a key finishes only when the test says so. */
  function createQueue(workers: number, work?: (key: string) => Promise<WorkResult>): void {
    queue = new WorkQueue({
      workers,
      clock: processClock,
      onFailure: (_key, _error, retryMs) => retries.push(retryMs),
      work: (key) => {
        startedKeys.push(key);
        return work?.(key) ?? new Promise((resolve) => finish.set(key, resolve));
      },
    });
  }

  async function complete(key: string, result = NEVER): Promise<void> {
    finish.get(key)!(result);
    await nextIteration();
  }

  beforeEach(() => {
    startedKeys.length = 0;
    retries.length = 0;
    finish.clear();
  });

  afterEach(async () => {
    const stopped = queue.stop();
    for (const resolve of finish.values()) resolve(NEVER);
    await stopped;
  });

  it("deduplicates queued keys and reprocesses a key that is added while in progress", async () => {
    createQueue(1);
    queue.add("a");
    queue.add("b");
    queue.add("b");
    queue.add("a");
    expect(startedKeys).to.deep.equal(["a"]);
    await complete("a");
    await complete("b");
    expect(startedKeys).to.deep.equal(["a", "b", "a"]);
    await complete("a");
    expect(queue.depth).to.equal(0);
  });

  it("never gives a key to two workers, and does not let it block other keys", () => {
    createQueue(2);
    for (const key of ["a", "a", "b", "c"]) queue.add(key);
    expect(startedKeys).to.deep.equal(["a", "b"]);
  });

  it("requeues a key after the requested delay, or earlier if it is added", async () => {
    createQueue(1);
    queue.add("a");
    await complete("a", { requeueAfterMs: 20 });
    await until(() => startedKeys.length > 1);
    expect(startedKeys).to.deep.equal(["a", "a"]);
    await complete("a", { requeueAfterMs: 60_000 });
    queue.add("a");
    expect(startedKeys).to.deep.equal(["a", "a", "a"]);
    await complete("a");
  });

  it("backs off exponentially on failures and resets after a success", async () => {
    let fails = true;
    createQueue(1, () => (fails ? Promise.reject(new Error("injected")) : Promise.resolve(NEVER)));
    for (let failure = 0; failure < 4; failure++) {
      queue.add("a");
      await nextIteration();
    }
    const [first, , , fourth] = retries;
    expect(first).to.be.within(500, 1_000);
    expect(fourth).to.be.within(4_000, 8_000);
    fails = false;
    queue.add("a");
    await nextIteration();
    fails = true;
    queue.add("a");
    await nextIteration();
    expect(retries.at(-1)).to.be.within(500, 1_000);
  });

  it("caps the backoff at five minutes", async () => {
    createQueue(1, () => Promise.reject(new Error("injected")));
    for (let failure = 0; failure < 40; failure++) {
      queue.add("a");
      await nextIteration();
    }
    expect(Math.max(...retries)).to.be.at.most(300_000);
  });

  it("finishes the work in progress on stop and starts no more", async () => {
    createQueue(1);
    queue.add("a");
    queue.add("b");
    let stopped = false;
    const stopping = queue.stop().then(() => (stopped = true));
    await nextIteration();
    expect(stopped).to.equal(false);
    finish.get("a")!({ requeueAfterMs: 0 });
    await stopping;
    await sleep(20);
    expect(startedKeys).to.deep.equal(["a"]);
  });
});

function nextIteration(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
