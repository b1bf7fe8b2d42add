import { setImmediate as turn } from "node:timers/promises";
import { expect } from "chai";
import { KeyOrder } from "../../../../node/redis/pipeline.ts";

describe("KeyOrder", () => {
  let order: KeyOrder;
  let started: string[];
  let running: Map<string, () => void>;

  beforeEach(() => {
    order = new KeyOrder();
    started = [];
    running = new Map();
  });

  function run(name: string, keys: readonly string[] | "all"): void {
    void order.run(keys, () => {
      started.push(name);
      return new Promise<void>((resolve) => running.set(name, resolve));
    });
  }

  async function finish(name: string): Promise<void> {
    running.get(name)!();
    await turn();
  }

  it("serializes commands that share a key, and runs all others concurrently", async () => {
    run("set a", ["a"]);
    run("get a", ["a"]);
    run("get b", ["b"]);
    run("get a b", ["a", "b"]);
    run("get c", ["c"]);
    expect(started).to.deep.equal(["set a", "get b", "get c"]);
    await finish("set a");
    expect(started.at(-1)).to.equal("get a");
    await finish("get b");
    expect(started).to.have.length(4);
    await finish("get a");
    expect(started.at(-1)).to.equal("get a b");
  });

  it("runs a database-wide command alone", async () => {
    run("set a", ["a"]);
    run("flush", "all");
    run("set b", ["b"]);
    expect(started).to.deep.equal(["set a"]);
    await finish("set a");
    expect(started).to.deep.equal(["set a", "flush"]);
    await finish("flush");
    expect(started).to.deep.equal(["set a", "flush", "set b"]);
  });

  it("does not make each database-wide command wait for every key again", async () => {
    const keys = Array.from({ length: 20_000 }, (_, i) => String(i));
    run("mset", keys);
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < 200; i++) run(`dbsize ${i}`, "all");
    expect(process.memoryUsage().heapUsed - before).to.be.below(100 * 1024 * 1024);
    await finish("mset");
    expect(started).to.deep.equal(["mset", "dbsize 0"]);
  });

  it("continues after a command fails", async () => {
    const failed = order.run(["a"], () => Promise.reject(new Error("no")));
    run("get a", ["a"]);
    await failed.catch(() => undefined);
    await turn();
    expect(started).to.deep.equal(["get a"]);
  });
});
