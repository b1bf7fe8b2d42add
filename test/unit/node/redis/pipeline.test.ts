import { setImmediate as turn } from "node:timers/promises";
import { expect } from "chai";
import { KeyOrder } from "../../../../node/redis/pipeline.ts";

describe("the order of commands on one connection", () => {
  let order: KeyOrder;
  let begun: string[];
  let open: Map<string, () => void>;

  beforeEach(() => {
    order = new KeyOrder();
    begun = [];
    open = new Map();
  });

  function run(name: string, keys: readonly string[] | "all"): void {
    void order.run(keys, () => {
      begun.push(name);
      return new Promise<void>((resolve) => open.set(name, resolve));
    });
  }

  async function end(name: string): Promise<void> {
    open.get(name)!();
    await turn();
  }

  it("keeps commands on a common key apart, and lets all others run side by side", async () => {
    run("set a", ["a"]);
    run("get a", ["a"]);
    run("get b", ["b"]);
    run("get a b", ["a", "b"]);
    run("get c", ["c"]);
    expect(begun).to.deep.equal(["set a", "get b", "get c"]);
    await end("set a");
    expect(begun.at(-1)).to.equal("get a");
    await end("get b");
    expect(begun).to.have.length(4);
    await end("get a");
    expect(begun.at(-1)).to.equal("get a b");
  });

  it("runs a command about all keys alone", async () => {
    run("set a", ["a"]);
    run("flush", "all");
    run("set b", ["b"]);
    expect(begun).to.deep.equal(["set a"]);
    await end("set a");
    expect(begun).to.deep.equal(["set a", "flush"]);
    await end("flush");
    expect(begun).to.deep.equal(["set a", "flush", "set b"]);
  });

  it("makes no command about all keys wait for each key again", async () => {
    const keys = Array.from({ length: 20_000 }, (_, i) => String(i));
    run("mset", keys);
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < 200; i++) run(`dbsize ${i}`, "all");
    expect(process.memoryUsage().heapUsed - before).to.be.below(100 * 1024 * 1024);
    await end("mset");
    expect(begun).to.deep.equal(["mset", "dbsize 0"]);
  });

  it("goes on after a command that fails", async () => {
    const failed = order.run(["a"], () => Promise.reject(new Error("no")));
    run("get a", ["a"]);
    await failed.catch(() => undefined);
    await turn();
    expect(begun).to.deep.equal(["get a"]);
  });
});
