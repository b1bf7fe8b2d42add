import { setTimeout as sleep } from "node:timers/promises";
import pLimit from "p-limit";
import type { DynamoClient } from "../../../../client/client.ts";
import type { Command, Driver, Reply } from "../../../support/clients/driver.ts";

/**
 * An application in one language, which keeps a few keys busy through a fault. It has two clients with default options,
 * one with every node as an endpoint and one with a single address. Both share a cart, a counter, a list and a lease.
 */

/** Each client has this many devices that save the cart, and as many workers that increment the counter. */
const WORKERS = 4;
/**
 * The calls of each worker after the fault has been detected. A client that keeps trying the bad node, and counts every
 * attempt, sends about half of its writes as retries. These would then overflow the 1,024 retries of the cart, the 128 of
 * the counter, and each client's retry budget.
 */
const CALLS = { cart: 320, counter: 64, profile: 40 };
/** How many of those workers run at a time. With more, four applications overload the nodes, which then shed calls. */
const CONCURRENCY = 5;
/** Between the calls on the list and the lease, which only accompany the others. */
const THINK_MS = 400;
/** These errors are answers. Any other is a failure. */
const ANSWERS = ["precondition_failed", "lease_held", "outcome_unknown"];

export interface AppClient {
  readonly name: "every node" | "one address";
  readonly driver: Driver;
  readonly endpoints: readonly string[];
  readonly routing?: boolean;
}

/** The calls of one client that began after the fault had been detected. */
export interface Tally {
  calls: number;
  readonly failures: string[];
}

/** The tokens of the writes that were acknowledged, and of those that failed but may have been applied. */
class Writes {
  readonly acknowledged = new Set<string>();
  readonly uncertain = new Set<string>();

  record(token: string, { error }: Reply): void {
    if (error === undefined) this.acknowledged.add(token);
    else if (error.maybeApplied) this.uncertain.add(token);
  }
}

interface Profile {
  readonly bucket: string;
  readonly key: string;
  /** The value of the last acknowledged write, or "" after a delete. */
  latest: string;
  readonly uncertain: Set<string>;
}

export class BusyApplication {
  readonly tallies = new Map<AppClient, Tally>();
  readonly #key: string;
  readonly #cart = new Writes();
  readonly #counter = new Writes();
  readonly #list = new Writes();
  readonly #profiles: Profile[] = [];
  readonly #violations: string[] = [];
  readonly #fencingTokens = new Set<number>();
  readonly #limit = pLimit(CONCURRENCY);
  #highestFencingToken = 0;
  #tokens = 0;
  #isDetected = false;

  /** @param key the name of its keys, which must be unique */
  constructor(key: string, clients: readonly AppClient[]) {
    this.#key = key;
    for (const client of clients) this.tallies.set(client, { calls: 0, failures: [] });
  }

  /** Whether every kind of write has succeeded, so that a fault will meet calls in flight. */
  get isBusy(): boolean {
    const writes = [this.#cart, this.#counter, this.#list];
    return this.#highestFencingToken > 0 && writes.every(({ acknowledged }) => acknowledged.size > 0);
  }

  faultDetected(): void {
    this.#isDetected = true;
  }

  /** Makes calls until their number since `faultDetected` has reached CALLS. Then it deletes the cart. */
  async run(): Promise<void> {
    const clients = [...this.tallies.keys()];
    const over = new AbortController();
    const companions = clients.flatMap((client) =>
      [() => this.#append(client), () => this.#holdLease(client)].map(async (call) => {
        while (!over.signal.aborted) await call().then(() => sleep(THINK_MS));
      }),
    );
    const workers = clients.flatMap((client) => [
      ...Array.from({ length: WORKERS }, () => [this.#saveCart(client), this.#increment(client)]).flat(),
      ...["profiles", "profiles.lww"].map((bucket) => this.#useProfile(client, bucket)),
    ]);
    await Promise.all([Promise.all(workers).finally(() => over.abort()), ...companions]);
    const { error } = await this.#call(clients[0]!, { call: "delete", bucket: "carts" });
    if (error !== undefined) this.#violations.push(`the cart could not be deleted: ${error.message}`);
    for (const client of clients) await client.driver.run({ ...this.#identify(client), call: "close" });
  }

  /** Returns what was lost, repeated or resurrected, during the run or in what `reader` finds now. */
  async check(reader: DynamoClient): Promise<string[]> {
    const violations = [...this.#violations];
    const read = async (bucket: string, key = this.#key): Promise<string[]> =>
      (await reader.get(bucket, key)).siblings.map((sibling) => sibling.text());

    // A failed write may take effect at any later time.
    const resurrected = (await read("carts")).filter((token) => !this.#cart.uncertain.has(token));
    if (resurrected.length > 0) violations.push(`the deleted cart is back: ${resurrected.join()}`);

    const { n } = (await reader.document<{ n: number }>("counts.doc", this.#key).get()) ?? { n: 0 };
    const [acknowledged, uncertain] = [this.#counter.acknowledged.size, this.#counter.uncertain.size];
    if (n < acknowledged || n > acknowledged + uncertain)
      violations.push(
        `the counter is ${n} after ${acknowledged} increments, and ${uncertain} uncertain ones`,
      );

    const list = (await reader.get<string[]>("lists", this.#key, { consistent: true })).value ?? [];
    const certain = list.filter((token) => !this.#list.uncertain.has(token));
    if (
      new Set(list).size < list.length ||
      certain.sort().join() !== [...this.#list.acknowledged].sort().join()
    )
      violations.push(`the list is [${list.join()}] after [${[...this.#list.acknowledged].join()}]`);

    for (const profile of this.#profiles)
      violations.push(...checkProfile(profile, await read(profile.bucket, profile.key)));
    return violations.map((violation) => `${this.#key}: ${violation}`);
  }

  /** A device saves the cart with the context of its own last put. */
  async #saveCart(client: AppClient): Promise<void> {
    let context = "none";
    await this.#repeat(CALLS.cart, async () => {
      const value = this.#nextToken();
      const reply = await this.#call(client, { call: "put", bucket: "carts", value, context });
      this.#cart.record(value, reply);
      context = reply.context ?? context;
    });
  }

  #increment(client: AppClient): Promise<void> {
    return this.#repeat(CALLS.counter, async () => {
      const reply = await this.#call(client, { call: "increment", bucket: "counts.doc", value: "n" });
      this.#counter.record(this.#nextToken(), reply);
    });
  }

  /** The only writer of a key puts or deletes it without a context, and must then read what it wrote. */
  #useProfile(client: AppClient, bucket: string): Promise<void> {
    const key = `${this.#key}, ${client.name}`;
    const profile: Profile = { bucket, key, latest: "", uncertain: new Set() };
    this.#profiles.push(profile);
    let writes = 0;
    return this.#repeat(CALLS.profile, async () => {
      const value = ++writes % 4 === 0 ? "" : this.#nextToken();
      const { error } = await this.#call(client, {
        call: value === "" ? "delete" : "put",
        bucket,
        key,
        value,
      });
      if (error === undefined) profile.latest = value;
      else if (error.maybeApplied) profile.uncertain.add(value);
      const { values } = await this.#call(client, { call: "get", bucket, key });
      if (values !== undefined) this.#violations.push(...checkProfile(profile, values));
    });
  }

  async #append(client: AppClient): Promise<void> {
    const value = this.#nextToken();
    this.#list.record(value, await this.#call(client, { call: "append", bucket: "lists", value }));
  }

  async #holdLease(client: AppClient): Promise<void> {
    const before = this.#highestFencingToken;
    const { token } = await this.#call(client, { call: "lease", bucket: "leases", holdMs: 20 });
    if (token === undefined) return;
    if (token <= before || this.#fencingTokens.has(token))
      this.#violations.push(`the fencing token ${token} is repeated, or came after ${before}`);
    this.#fencingTokens.add(token);
    this.#highestFencingToken = Math.max(this.#highestFencingToken, token);
  }

  async #repeat(times: number, call: () => Promise<void>): Promise<void> {
    while (!this.#isDetected) await this.#limit(call);
    for (let i = 0; i < times; i++) await this.#limit(call);
  }

  async #call(client: AppClient, command: Omit<Command, "client" | "endpoints">): Promise<Reply> {
    const tally = this.#isDetected ? this.tallies.get(client) : undefined;
    const reply = await client.driver.run({ ...this.#identify(client), key: this.#key, ...command });
    if (tally === undefined) return reply;
    tally.calls += 1;
    const { error } = reply;
    if (error !== undefined && !ANSWERS.includes(error.code))
      tally.failures.push(
        `${this.#key}: ${command.call} in ${command.bucket}: ${error.code}: ${error.message}`,
      );
    return reply;
  }

  #identify({ name, endpoints, routing }: AppClient): Pick<Command, "client" | "endpoints" | "routing"> {
    return { client: `${this.#key}, ${name}`, endpoints, routing };
  }

  #nextToken(): string {
    return `t${this.#tokens++}`;
  }
}

function checkProfile({ bucket, key, latest, uncertain }: Profile, values: readonly string[]): string[] {
  const found = values.join();
  return found === latest || uncertain.has(found) ? [] : [`${bucket}/${key} is "${found}" after "${latest}"`];
}
