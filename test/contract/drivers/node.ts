import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { DynamoClient, DynamoError } from "../../../client/client.ts";
import type { Command, Reply } from "../../support/clients/driver.ts";

/** The driver of the Node.js client, also under Bun. See test/support/clients/driver.ts. */

interface State {
  readonly client: DynamoClient;
  readonly cancellation: AbortController;
  lastError?: DynamoError;
}

const states = new Map<string, State>();

async function run(command: Command, { client, cancellation, lastError }: State): Promise<Reply> {
  const { bucket = "", key = "", value = "", context, ifMatch, ifAbsent } = command;
  const options = {
    ...(command.cancelable && { signal: cancellation.signal }),
    ...(command.deadlineMs !== undefined && { signal: AbortSignal.timeout(command.deadlineMs) }),
    ...(command.repeats && {
      requestId: lastError!.requestId,
      firstSentMs: lastError!.firstSentMs,
      attempt: 2,
    }),
    ...(ifMatch !== undefined && { ifMatch }),
    ...(ifAbsent && { ifAbsent }),
  };
  switch (command.call) {
    case "get": {
      const entry = await client.get(bucket, key, { ...options, consistent: command.consistent });
      const values = entry.siblings.map((sibling) => sibling.text());
      return { values, context: entry.context, etag: entry.etag };
    }
    case "put": {
      const entry = await (context === undefined
        ? client.put(bucket, key, value, options)
        : client.put({ bucket, key, context }, value, options));
      return { context: entry.context, etag: entry.etag };
    }
    case "delete":
      await (context === undefined
        ? client.delete(bucket, key, options)
        : client.delete({ bucket, key, context }, options));
      return {};
    case "renew":
      await client.renew(bucket, key);
      return {};
    case "increment":
      await client.document(bucket, key).increment(value, 1, options);
      return {};
    case "append":
      await client.update<string[]>(bucket, key, (list = []) => [...list, value]);
      return {};
    case "lease": {
      const { ttlSeconds } = command;
      const lease = await client.lease(bucket, key, ttlSeconds === undefined ? {} : { ttlSeconds });
      await sleep(command.holdMs);
      if (!(await lease.release())) throw lease.signal.reason;
      return { token: lease.token };
    }
    case "burst": {
      const gets = Array.from({ length: command.times! }, () => client.get(bucket, key));
      await Promise.allSettled(gets);
      await Promise.all(gets);
      return {};
    }
    case "watch": {
      const values: string[] = [];
      for await (const { siblings } of client.watch(bucket, key)) {
        values.push(siblings.map((sibling) => sibling.text()).join());
        if (values.at(-1) === value) break;
      }
      return { values };
    }
    case "list": {
      const values: string[] = [];
      try {
        for await (const name of client.keys(bucket, { prefix: key })) values.push(String(name));
      } catch (error) {
        return { values, ...toReply(error) };
      }
      return { values };
    }
    case "print":
      return { values: [inspect(client, { depth: null, showHidden: true }), JSON.stringify(client)] };
    case "cancel":
      cancellation.abort();
      return {};
    case "close":
      client.close();
      states.delete(command.client);
      return {};
  }
}

function connect({
  endpoints,
  binding,
  timeoutMs,
  routing,
  stream,
  caFile,
  user,
  password,
}: Command): DynamoClient {
  const options = {
    ...(endpoints.length > 0 && { endpoints }),
    ...(timeoutMs !== undefined && { timeoutMs }),
    ...(routing !== undefined && { routing }),
    ...(stream !== undefined && { stream }),
    ca: caFile === undefined ? undefined : readFileSync(caFile, "utf8"),
    user,
    password,
  };
  return binding || endpoints.length === 0
    ? DynamoClient.fromBinding(options)
    : new DynamoClient({ endpoints, ...options });
}

function toReply(error: unknown): Reply {
  if (!(error instanceof DynamoError)) throw error;
  return { error: { code: error.code, maybeApplied: error.maybeApplied, message: error.message } };
}

async function respond({ id, ...command }: Command & { id: number }): Promise<void> {
  let state = states.get(command.client);
  let reply: Reply;
  try {
    state ??= { client: connect(command), cancellation: new AbortController() };
    states.set(command.client, state);
    reply = await run(command, state);
  } catch (error) {
    reply = toReply(error);
    if (state !== undefined) state.lastError = error as DynamoError;
  }
  console.log(JSON.stringify({ id, ...reply }));
}

for await (const line of createInterface(process.stdin)) void respond(JSON.parse(line));
process.exit();
