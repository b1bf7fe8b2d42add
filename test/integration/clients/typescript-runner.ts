import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { type Change, DynamoClient, type Lease, type Watch } from "../../../client/client.ts";
import { Entry, Sibling } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { keyOf } from "../../../client/options.ts";
import { encodeValue, type Value } from "../../../client/value.ts";
import type { CaseJob, ClientRunner, Content, Step } from "../../support/clients/client-case.ts";

export class TypeScriptRunner implements ClientRunner {
  readonly language = "TypeScript";
  readonly #clients = new Map<string, DynamoClient>();

  async run({ bucket, endpoints, timeoutMs, steps }: CaseJob): Promise<void> {
    const clientKey = endpoints.join();
    const client = this.#clients.get(clientKey) ?? new DynamoClient({ endpoints, timeoutMs });
    this.#clients.set(clientKey, client);
    const savedEntries = new Map<string, Entry>();
    const leases = new Map<string, Lease>();
    let entry: Entry | undefined;
    let retry: Step["options"];
    for (const step of steps) {
      const target = step.from === undefined ? entry : savedEntries.get(step.from);
      const options = {
        ...(step.retries ? retry : step.options),
        ...(step.ifMatch !== undefined && { ifMatch: savedEntries.get(step.ifMatch)!.etag }),
      };
      try {
        entry = await runStep({ ...step, options }, { client, endpoints, bucket, target, leases });
      } catch (error) {
        if (!(error instanceof DynamoError) || step.fails === undefined) throw error;
        const { code, maybeApplied, requestId, firstSentMs } = error;
        retry = { requestId, firstSentMs, attempt: 9 };
        expect([code, maybeApplied], error.message).to.deep.equal([step.fails, step.maybeApplied ?? false]);
        if (step.failsWithEtagOf !== undefined)
          expect(error.etag).to.equal(savedEntries.get(step.failsWithEtagOf)!.etag);
        continue;
      }
      expect(step.fails, "the step should have failed").to.equal(undefined);
      if (step.as !== undefined) savedEntries.set(step.as, entry);
      if (step.hasValue !== undefined) expect(entry.value).to.deep.equal(valueOf(step.hasValue));
      if (step.hasEtagOf !== undefined)
        expect(entry.etag).to.equal(savedEntries.get(step.hasEtagOf)!.etag).and.not.equal("");
      if (step.expires !== undefined)
        for (const { expires } of entry.siblings) expect(expires !== undefined).to.equal(step.expires);
      const [first] = entry.siblings;
      if (step.hasType !== undefined) expect(first!.contentType).to.equal(step.hasType);
      for (const time of step.keeps ?? [])
        expect(first![time]!.getTime(), time).to.equal(savedEntries.get("before")!.current![time]!.getTime());
      for (const [i, seconds] of step.lives?.entries() ?? []) {
        const time = [first!.expires, first!.renewableUntil][i];
        if (seconds === null) expect(time).to.equal(undefined);
        else expect((time!.getTime() - first!.modified!.getTime()) / 1_000).to.be.closeTo(seconds, 30);
      }
      if (step.shows === undefined) continue;
      const expected = step.shows.map((content) => encodeValue(valueOf(content), undefined));
      expect(
        entry.siblings.map(({ bytes, contentType }) => formatValue(bytes, contentType)).sort(),
      ).to.deep.equal(expected.map(({ bytes, contentType }) => formatValue(bytes, contentType)).sort());
    }
  }

  close(): void {
    for (const client of this.#clients.values()) client.close();
  }
}

async function runStep(
  step: Step,
  {
    client,
    endpoints,
    bucket,
    target,
    leases,
  }: {
    client: DynamoClient;
    endpoints: readonly string[];
    bucket: string;
    target: Entry | undefined;
    leases: Map<string, Lease>;
  },
): Promise<Entry> {
  const key = valueOf(step.key ?? "") as string | Uint8Array;
  const value = valueOf(step.value ?? "");
  const options = {
    ...(step.ttl === undefined ? {} : { ttlSeconds: step.ttl }),
    ...(step.maxAge === undefined ? {} : { maxAgeSeconds: step.maxAge }),
    ...(step.contentType === undefined ? {} : { contentType: step.contentType }),
    ...step.options,
  };
  const sort = step.sort === undefined ? undefined : (valueOf(step.sort) as string | Uint8Array);
  const name = keyOf({ key, sort });
  const nothing = new Entry({ bucket, key, context: "", siblings: [] });
  switch (step.do) {
    case "lease": {
      const lease = await client.lease(bucket, key, { ttlSeconds: step.ttl ?? 600, waitMs: 0 });
      expect([lease.held, lease.lost]).to.deep.equal([true, false]);
      expect(lease.token).to.be.above(step.from === undefined ? 0 : leases.get(step.from)!.token);
      leases.set(step.as!, lease);
      return nothing;
    }
    case "takeTurns": {
      const tokens = [0];
      const work = async (worker: number): Promise<number> => {
        const own = new DynamoClient({
          endpoints: [endpoints[worker % endpoints.length]!],
          timeoutMs: 20_000,
        });
        let turns = 0;
        for (; tokens.length <= step.count!; turns++) {
          const lease = await own.lease(bucket, key, { ttlSeconds: 600 });
          expect(lease.token).to.be.above(tokens.at(-1)!);
          tokens.push(lease.token);
          await sleep(100);
          await lease.release();
        }
        own.close();
        return turns;
      };
      const turns = await Promise.all([0, 1, 2, 3].map(work));
      expect(Math.min(...turns), turns.join()).to.be.at.least(step.count! / 8);
      return nothing;
    }
    case "abortLease": {
      const [own, controller] = [new DynamoClient({ endpoints }), new AbortController()];
      const acquisition = own.lease(bucket, key, { ttlSeconds: 600, signal: controller.signal });
      for await (const { exists } of client.watch(bucket, `${key as string} sent`)) if (exists) break;
      if (value === "close") own.close();
      else controller.abort();
      expect(await acquisition.catch((error: unknown) => error)).to.have.property("code", "aborted");
      own.close();
      return nothing;
    }
    case "release":
      expect(await leases.get(step.from!)!.release()).to.equal(step.returns);
      return nothing;
    case "awaitLoss": {
      const lease = leases.get(step.from!)!;
      if (!lease.signal.aborted) await once(lease.signal, "abort");
      expect([lease.held, lease.lost]).to.deep.equal([false, true]);
      throw lease.signal.reason;
    }
    case "sleep":
      return sleep(1_000 * step.ttl!, nothing);
    case "change":
      return client.update(bucket, name, FUNCTIONS[step.function!], options);
    case "rewrite": {
      const { value: current } = await client.get(bucket, key, { consistent: true });
      return client.put(bucket, key, current, { ifMatch: "*", ttlSeconds: 600 });
    }
    case "entries":
      for await (const entry of client.bucket(bucket).entries()) if (entry.key === key) return entry;
      return nothing;
    case "range": {
      const entries: Entry[] = [];
      for await (const entry of client.items(bucket, key).range(step.range)) entries.push(entry);
      expect(entries.length).to.equal(step.count ?? step.sorts!.length);
      if (step.sorts !== undefined)
        expect(entries.map((entry) => entry.sort)).to.deep.equal(step.sorts.map(valueOf));
      return entries.at(-1) ?? target!;
    }
    case "watchRange": {
      const { items, truncated } = await firstOf(client.items(bucket, key).watchRange(step.range));
      if (step.count !== undefined) expect(items).to.have.length(step.count);
      else expect(items.map((entry) => entry.sort)).to.deep.equal(step.sorts!.map(valueOf));
      expect(truncated).to.equal(step.truncated ?? false);
      return target!;
    }
    case "failWatches": {
      const follow = async (): Promise<void> => {
        const watch = client.watch(bucket, key, { onError: () => void watch.return() });
        while ((await watch.next()).done !== true);
      };
      await Promise.all(Array.from({ length: step.count! }, follow));
      return nothing;
    }
    case "deleteRange":
      expect(await client.items(bucket, key).deleteRange(step.range!)).to.equal(step.count);
      return target!;
    case "document": {
      const document = client.document(bucket, name, {
        ...step.handle,
        ...(step.ttl !== undefined && { ttlSeconds: step.ttl }),
        ...(step.maxAge !== undefined && { maxAgeSeconds: step.maxAge }),
      });
      const [method, ...args] = step.call!;
      if (method === "read" || method === "watch") {
        const snapshot = method === "read" ? await document.read() : await firstOf(document.watch());
        expect(snapshot.value).to.deep.equal(step.returns);
        return target!;
      }
      if (Object.keys(step.options!).length > 0) args.push(step.options);
      const result = await (document[method] as (...args: unknown[]) => Promise<unknown>)(...args);
      expect(result).to.deep.equal(step.returns);
      return client.get(bucket, name);
    }
    case "get":
      return sort === undefined
        ? client.get(bucket, key, step.options)
        : client.items(bucket, key).get(sort, step.options);
    case "put":
      return client.put(target!, value, options);
    case "putKey":
      return client.put(bucket, name, value, options);
    case "batchPut": {
      const { key: itsKey, context } = target!;
      const [result] = await client.batch([{ op: "put", bucket, key: itsKey, context, value }]);
      if (result!.error !== undefined) throw result!.error;
      return result!.entry!;
    }
    case "putBlind":
      return client.putBlind(bucket, name, value, options);
    case "delete":
      return client.delete(target!, step.options);
    case "deleteKey":
      return client.delete(bucket, name, step.options);
    case "renew":
      expect(await client.renew(bucket, key, { ttlSeconds: step.ttl! })).to.be.greaterThan(new Date());
      return client.get(bucket, key);
    case "keys": {
      const siblings: Sibling[] = [];
      for await (const found of client.keys(bucket, { prefix: key, ...step.options }))
        siblings.push(
          new Sibling({ ...encodeValue(found, undefined), modified: undefined, expires: undefined }),
        );
      return new Entry({ bucket, key, context: "", siblings });
    }
    case "batch": {
      const items = makeItems(step.items!);
      const at = (item: string) =>
        sort === undefined
          ? { bucket, key: `${String(key)}/${item}` }
          : { bucket, key, sort: String(sort) + item };
      const puts = await client.batch(
        items.map((item) => ({ op: "put", ...at(item), value: item, ...options })),
      );
      for (const { error } of puts) if (error !== undefined) throw error;
      // The puts and the gets name an item in the two possible ways.
      const gets = items.map((item) => ({ op: "get", bucket, key: keyOf(at(item)) }) as const);
      const read = await client.batch([...gets, { op: "renew", bucket, key, ttlSeconds: 60 }]);
      expect(read.pop()!.error!.code).to.equal("key_not_found");
      return new Entry({ bucket, key, context: "", siblings: read.flatMap(({ entry }) => entry!.siblings) });
    }
    case "replace":
      await client
        .bucket(bucket, step.handle)
        .update(name, () => value, { ...options, merge: ([first]) => first });
      return client.get(bucket, name);
    case "update": {
      const add = (item: string): Promise<Entry> =>
        client.update(bucket, key, (items = []) => [...new Set<string>([...items, item])].sort(), {
          ...step.options,
          merge: (lists) => lists.flat(),
        });
      const items = makeItems(step.items!);
      if (step.concurrent === true) return (await Promise.all(items.map(add)))[0]!;
      let entry: Entry | undefined;
      for (const item of items) entry = await add(item);
      return entry!;
    }
  }
}

async function firstOf<T>(watch: Watch<T>): Promise<T> {
  for await (const state of watch) return state;
  throw new Error("the watch has ended without a result");
}

const FUNCTIONS: Record<NonNullable<Step["function"]>, Change> = {
  increment: (n) => (n ?? 0) + 1,
  identity: (value) => value,
  slip: (list) => list.push(1),
};

function makeItems(count: number): string[] {
  return Array.from({ length: count }, (_, i) => String(i)).sort();
}

function valueOf(content: Content): Value {
  if (typeof content === "string") return content;
  if ("hex" in content) return Buffer.from(content.hex, "hex");
  if ("long" in content) return "x".repeat(content.long);
  return "items" in content ? makeItems(content.items) : content.json;
}

function formatValue(value: Uint8Array, contentType: string): string {
  return `${contentType}: ${Buffer.from(value).toString("latin1")}`;
}
