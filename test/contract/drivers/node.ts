import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { DynamoClient, DynamoError } from "../../../client/client.ts";
import type { Command, Reply } from "../../support/clients/driver.ts";

/** The driver of the Node.js client. See test/support/clients/driver.ts. */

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
      await lease.release();
      return { token: lease.token };
    }
    case "cancel":
      cancellation.abort();
      return {};
    case "close":
      client.close();
      states.delete(command.client);
      return {};
  }
}

async function respond({ id, ...command }: Command & { id: number }): Promise<void> {
  const { endpoints, timeoutMs } = command;
  const options = timeoutMs === undefined ? {} : { timeoutMs };
  const state = states.get(command.client) ?? {
    client:
      endpoints.length > 0 ? new DynamoClient({ endpoints, ...options }) : DynamoClient.fromBinding(options),
    cancellation: new AbortController(),
  };
  states.set(command.client, state);
  const reply = await run(command, state).catch((error: unknown): Reply => {
    if (!(error instanceof DynamoError)) throw error;
    state.lastError = error;
    return { error: { code: error.code, maybeApplied: error.maybeApplied, message: error.message } };
  });
  console.log(JSON.stringify({ id, ...reply }));
}

for await (const line of createInterface(process.stdin)) void respond(JSON.parse(line));
process.exit();
