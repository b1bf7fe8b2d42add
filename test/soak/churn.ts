import { setTimeout as sleep } from "node:timers/promises";
import { AssertionError, expect } from "chai";
import type { Redis } from "ioredis";
import type { DynamoClient } from "../../client/client.ts";
import { eventually } from "../support/until.ts";

/** This bucket needs a change feed. */
export const DEVICES = "devices.lww";
export const DEVICE_COUNT = 300;
const SESSIONS = "sessions.lww";
/** At least one sweep falls between the two, and erases the value. */
const SESSION = { ttlSeconds: 10, maxAgeSeconds: 70 };
const QUEUE_LENGTH = 20;
const NONCES_PER_ROUND = 25;

type Round = (i: number) => Promise<void>;

/**
 * Clients that keep the live data constant. Each repeats a round of calls at a fixed rate, and is the only writer of its
 * keys. On three nodes every read overlaps every write, so a round knows what it must see.
 */
export class Churn {
  calls = 0;
  /** The results that no fault can explain. */
  readonly violations: string[] = [];
  /** By client. A failed call ends its round, and may have taken effect. */
  readonly outcomes = new Map<string, { rounds: number; readonly errors: string[] }>();
  readonly #client: DynamoClient;
  readonly #redis: Redis;
  readonly #connect: (index: number) => [DynamoClient, Redis];
  /** What the change feed and the watch have reported. */
  readonly #devices = new Map<unknown, unknown>();
  #watched = 0;

  /** `connect` creates clients of a node that stays up, and cycles through those nodes with its index. */
  constructor(client: DynamoClient, redis: Redis, connect: (index: number) => [DynamoClient, Redis]) {
    this.#connect = connect;
    this.#client = client;
    this.#redis = redis;
  }

  /** Runs until the signal is aborted, and the followers have caught up. Rejects if one of them fails or does not. */
  async run(signal: AbortSignal): Promise<void> {
    const following = new AbortController();
    const write = async (): Promise<void> => {
      await Promise.all([
        this.#repeat("sessions", 12, this.#sessions(), signal),
        this.#repeat("devices", 8, (i) => this.#reportDevice(i), signal),
        this.#repeat("queue", 5, this.#queue(), signal),
        this.#repeat("leases", 1.5, this.#leases(), signal),
        this.#repeat("counters", 5, this.#counters(), signal),
        this.#repeat("nonces", 2, (i) => this.#claimNonces(i), signal),
        this.#repeat("connections", 3, (i) => this.#connectOnce(i), signal),
      ]);
      await eventually(async () => {
        const stored = new Map<unknown, unknown>();
        for await (const { key, value } of this.#client.entries(DEVICES)) stored.set(key, value);
        expect(this.#devices, "the feed's copy").to.deep.equal(stored);
        expect(this.#watched, "the watched value").to.equal((await this.#client.get("jobs", "token")).value);
      });
    };
    await Promise.all([
      write().finally(() => following.abort()),
      this.#follow(following.signal),
      this.#watch(following.signal),
    ]);
  }

  /** Catches up after a delay, so that a busy machine changes the number of rows only briefly. */
  async #repeat(name: string, perSecond: number, round: Round, signal: AbortSignal): Promise<void> {
    const outcome = { rounds: 0, errors: [] as string[] };
    this.outcomes.set(name, outcome);
    const startMs = performance.now();
    while (!signal.aborted) {
      await round(outcome.rounds++).catch((error: unknown) =>
        (error instanceof AssertionError ? this.violations : outcome.errors).push(
          `${name}: ${String(error)}`,
        ),
      );
      await sleep(Math.max(0, startMs + (1_000 * outcome.rounds) / perSecond - performance.now()));
    }
  }

  #count<T>(call: Promise<T>): Promise<T> {
    this.calls += 1;
    return call;
  }

  /** Each session is saved twice. A quarter are then deleted, and the others renewed and left to expire. */
  #sessions(): Round {
    const client = this.#client;
    const expiring: { key: string; atMs: number }[] = [];
    const expectMissing = async (key: string): Promise<void> =>
      void expect((await this.#count(client.get(SESSIONS, key))).exists, key).to.equal(false);
    return async (i) => {
      const [key, value] = [`session-${i}`, `${i}`.padEnd(1_024)];
      const aliveUntilMs = Date.now() + 1_000 * (SESSION.ttlSeconds - 2);
      const login = await this.#count(client.put(SESSIONS, key, "new", SESSION));
      await this.#count(client.put(login, value, SESSION));
      const read = await this.#count(client.get(SESSIONS, key));
      if (Date.now() < aliveUntilMs) expect(read.value, key).to.equal(value);
      if (i % 4 === 0) {
        await this.#count(client.delete(read));
        await expectMissing(key);
      } else {
        await this.#count(client.renew(SESSIONS, key, { ttlSeconds: SESSION.ttlSeconds }));
        // Some are read before their erasure, and some after it.
        expiring.push({ key, atMs: Date.now() + 100_000 });
      }
      if (Date.now() > (expiring[0]?.atMs ?? Infinity)) await expectMissing(expiring.shift()!.key);
    };
  }

  async #reportDevice(i: number): Promise<void> {
    const [client, key] = [this.#client, `device-${i % DEVICE_COUNT}`];
    const value = i % 7 === 0 ? undefined : i;
    await this.#count(value === undefined ? client.delete(DEVICES, key) : client.put(DEVICES, key, value));
    expect((await this.#count(client.get(DEVICES, key))).value, key).to.equal(value);
  }

  #queue(): Round {
    const items = this.#client.items("queues", "mail");
    const queued: string[] = [];
    /** The items of failed writes, which may or may not exist. */
    const uncertain = new Set<unknown>();
    const write = async (sort: string, call: Promise<unknown>): Promise<void> => {
      uncertain.add(sort);
      await this.#count(call);
      uncertain.delete(sort);
    };
    return async (i) => {
      const sort = String(i).padStart(10, "0");
      await write(sort, items.put(sort, i));
      if (queued.push(sort) > QUEUE_LENGTH) {
        const oldest = queued.shift()!;
        await write(oldest, items.delete(oldest));
      }
      const listed = [];
      this.calls += 1;
      for await (const each of items.keys()) if (!uncertain.has(each)) listed.push(each);
      expect(listed).to.deep.equal(queued);
    };
  }

  #leases(): Round {
    let lastToken = 0;
    return async () => {
      const lease = await this.#count(this.#client.lease("jobs", "lock"));
      try {
        expect(lease.token, "the fencing token").to.be.above(lastToken);
        lastToken = lease.token;
        await this.#count(this.#client.update("jobs", "token", () => lease.token));
      } finally {
        await this.#count(lease.release());
      }
    };
  }

  /** One counter lives forever, and the others expire, as those of a rate limiter do. */
  #counters(): Round {
    let last = 0;
    return async (i) => {
      const total = await this.#count(this.#redis.incr("total"));
      expect(total, "the counter").to.be.within(last + 1, i + 1);
      last = total;
      expect(await this.#count(this.#redis.incr(`window-${i}`))).to.equal(1);
      expect(await this.#count(this.#redis.expire(`window-${i}`, 5))).to.equal(1);
    };
  }

  /**
   * A node has several bounded tables with an entry for each recent key. These new keys fill them within minutes, so that
   * their growth does not look like a leak.
   */
  async #claimNonces(i: number): Promise<void> {
    const claims = Array.from({ length: NONCES_PER_ROUND }, (_, j) =>
      this.#count(this.#redis.set(`nonce-${i}-${j}`, "used", "EX", 5, "NX")),
    );
    for (const reply of await Promise.all(claims)) expect(reply, "a new nonce").to.equal("OK");
  }

  /** Opens an HTTP connection and a Redis connection for one call each. */
  async #connectOnce(i: number): Promise<void> {
    const [client, redis] = this.#connect(i);
    try {
      await Promise.all([this.#count(client.get("jobs", "token")), this.#count(redis.get("total"))]);
    } finally {
      client.close();
      redis.disconnect();
    }
  }

  async #follow(signal: AbortSignal): Promise<void> {
    for await (const { records } of this.#client.changes(DEVICES, { signal })) {
      this.calls += 1;
      for (const { key, exists, value } of records)
        if (exists) this.#devices.set(key, value);
        else this.#devices.delete(key);
    }
  }

  async #watch(signal: AbortSignal): Promise<void> {
    for await (const { value } of this.#client.watch("jobs", "token", { signal })) {
      this.calls += 1;
      this.#watched = Number(value);
    }
  }
}
