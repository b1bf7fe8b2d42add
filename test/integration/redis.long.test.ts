import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { eventually } from "../support/until.ts";
import { useRedisClients } from "./redis-clients.ts";

describe("Redis clients under load", () => {
  const { harness, portOf, connect } = useRedisClients();

  it("can count and flush a database that spans several scan pages", async () => {
    const client = connect(portOf(1), { db: 6 });
    await eventually(() => client.mset(Array.from({ length: 1_100 }, (_, i) => [`k${i}`, "v"]).flat()));
    expect(await client.dbsize()).to.equal(1_100);
    await client.flushdb();
    expect(await client.dbsize()).to.equal(0);
  });

  it("have queued INCRs coalesced into few writes, each with its own result", async () => {
    const client = connect(portOf(1));
    const writes = async (): Promise<number> => {
      const counts = await Promise.all(
        harness.nodes(4).map(async ({ admin }) => {
          const metrics = await (await fetch(`http://${admin}/metrics`)).text();
          return Number(/^dynamokv_storage_commit_duration_seconds_count (\d+)/m.exec(metrics)![1]);
        }),
      );
      return Math.max(...counts);
    };
    const numbers = Array.from({ length: 500 }, (_, i) => i + 1);
    const writesBefore = await writes();
    expect(await Promise.all(numbers.map(() => client.incr("many")))).to.deep.equal(numbers);
    // Scrapes within the same second return cached values.
    await eventually(async () => expect(await writes()).to.be.above(writesBefore));
    expect((await writes()) - writesBefore).to.be.at.most(100);
  });

  it("can increment one counter on 200 connections at once", async () => {
    const clients = Array.from({ length: 200 }, (_, i) => connect(portOf(1 + (i % 3))));
    await Promise.all(clients.map((client) => client.ping()));
    const counts: number[] = [];
    await Promise.all(
      clients.map(async (client) => {
        for (let i = 0; i < 5; i++) counts.push(await client.incr("hot"));
      }),
    );
    expect(counts.sort((a, b) => a - b)).to.deep.equal(Array.from({ length: 1_000 }, (_, i) => i + 1));
  });

  describe("sending commands for one key to different nodes at once", () => {
    /** Runs 20 rounds on new keys, each with `setUp` first. Returns the sorted replies and the TTL of each. */
    async function race(setUp: string, ...lines: string[]): Promise<{ replies: unknown[]; ttl: number }[]> {
      const clients = lines.map((_, i) => connect(portOf(1 + i)));
      const rounds = [];
      for (let round = 0; round < 20; round++) {
        const key = `${lines.join()} ${round}`;
        const send = (line: string, i: number): Promise<unknown> => {
          const [command, ...args] = line.split(" ");
          return clients[i]!.call(command!, key, ...args);
        };
        await send(setUp, 0);
        const replies = (await Promise.all(lines.map(send))).sort((a, b) => Number(a) - Number(b));
        rounds.push({ replies, ttl: await clients[0]!.ttl(key) });
      }
      return rounds;
    }

    it("exactly one DEL or UNLINK finds the key", async () => {
      for (const { replies } of await race("SET v", "DEL", "DEL", "UNLINK"))
        expect(replies).to.deep.equal([0, 0, 1]);
    });

    it("exactly one SET IFEQ, DELEX or DELIFEQ finds the value", async () => {
      for (const { replies } of await race("SET v", "SET w IFEQ v", "DELEX IFEQ v", "DELIFEQ v"))
        expect(replies.filter(Boolean)).to.have.length(1);
    });

    it("exactly one EXPIRE NX succeeds, and the largest EXPIRE GT wins", async () => {
      for (const { replies } of await race("SET v", "EXPIRE 100 NX", "EXPIRE 200 NX"))
        expect(replies).to.deep.equal([0, 1]);
      for (const { ttl } of await race("SET v EX 50", "EXPIRE 100 GT", "EXPIRE 1000 GT"))
        expect(ttl).to.be.within(900, 1_000);
    });

    it("an EXPIRE never undoes a SET", async () => {
      for (const { ttl } of await race("SET old EX 1000", "EXPIRE 2000 GT", "SET new"))
        expect(ttl).to.equal(-1);
    });
  });

  it("lose no write to a key that is being renamed", async () => {
    const [renamer, writer] = [connect(portOf(1)), connect(portOf(2))];
    for (let round = 0; round < 10; round++) {
      const [from, to] = [`from-${round}`, `to-${round}`];
      await writer.set(from, 100);
      await Promise.all([renamer.rename(from, to), writer.incr(from).then(() => writer.incr(from))]);
      const values = await writer.mget(from, to);
      expect(Number(values[0]) + Number(values[1]), String(values)).to.equal(102);
    }
  });

  describe("changing a counter while another client increments it", () => {
    const keysOf = (name: string): string[] => Array.from({ length: 10 }, (_, i) => `${name}-${i}`);

    before(async () => {
      const client = connect(portOf(1));
      const keys = ["SET", "EXPIRE", "PEXPIRE", "PERSIST"].flatMap(keysOf);
      for (const key of keys) await client.set(key, 1_000_000, "EX", 1_000);
      // Wait, because the nodes' clocks would decide the order of nearly simultaneous writes.
      await eventually(async () => expect(await client.pttl("SET-9")).to.be.below(999_500));
    });

    /**
     * Applies `change` to each of ten counters while it is being incremented from a million. Returns their
     * keys.
     */
    async function whileCounting(name: string, change: (key: string) => Promise<unknown>): Promise<string[]> {
      const counter = connect(portOf(2));
      const keys = keysOf(name);
      for (const [i, key] of keys.entries()) {
        const run = { isOver: false };
        const count = async (): Promise<void> => {
          while (!run.isOver) await counter.incr(key);
        };
        const changed = pause(2 * i).then(() => change(key));
        await Promise.all([count(), changed.finally(() => (run.isOver = true))]);
      }
      return keys;
    }

    it("a SET is not lost", async () => {
      const client = connect(portOf(1));
      const keys = await whileCounting("SET", (key) => client.set(key, 0));
      for (const number of await client.mget(keys)) expect(Number(number)).to.be.below(1_000_000);
    });

    for (const [command, args, minTtl, maxTtl] of [
      ["EXPIRE", [400], 1, 400],
      ["PEXPIRE", [1_500_000], 1_200, 1_500],
      ["PERSIST", [], -1, -1],
    ] as const)
      it(`the TTL set by ${command} is not lost`, async () => {
        const client = connect(portOf(1));
        const keys = await whileCounting(command, (key) => client.call(command, key, ...args));
        for (const key of keys) expect(await client.ttl(key), key).to.be.within(minTtl, maxTtl);
      });
  });

  it("lose no value that is set concurrently with a GETDEL", async () => {
    const [taker, setter] = [connect(portOf(1)), connect(portOf(2))];
    for (let round = 0; round < 30; round++) {
      const key = `taken-${round}`;
      await setter.set(key, "old");
      const [taken] = await Promise.all([taker.getdel(key), setter.set(key, "new")]);
      expect(await taker.get(key), `GETDEL returned ${taken}`).to.equal(taken === "new" ? null : "new");
    }
  });
});
