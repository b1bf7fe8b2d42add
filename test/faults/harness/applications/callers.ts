import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { Redis } from "ioredis";
import { EXIT } from "../../../../cli/io.ts";
import { type BatchOperation, DynamoClient, DynamoError } from "../../../../client/client.ts";
import { cli } from "../../../support/clients/run-cli.ts";
import type { FaultCluster } from "../../../support/real/fault-cluster.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import type { Effect } from "./checker.ts";

/**
 * One kind of call. A read resolves with a list of tokens, an object that counts them, or nothing.
 * A call that fails rejects with a DynamoError.
 */
export type Action = readonly [
  bucket: string,
  effect: Effect,
  run: (bucket: string, key: string, token: string) => Promise<unknown>,
];

export interface Caller {
  readonly name: string;
  /** Set if it cannot fail over. */
  readonly onlyNode?: FaultNode | undefined;
  readonly actions: readonly Action[];
  close?(): void;
}

export const LWW = "profiles.lww";
const VALUES = ["profiles", LWW];
export const DOCUMENTS = "counts.doc";
export const ITEMS = "mail";
/** The only bucket whose puts have a context, and so the only one that may have siblings. */
export const CARTS = "carts";

/** A caller uses TLS if it has a `caFile`. */
const urlsOf = (nodes: readonly FaultNode[], caFile: string | undefined): string[] =>
  nodes.map((node) => node.url(caFile ? "https" : "http"));

export function nodeCaller(nodes: readonly FaultNode[], caFile?: string): Caller {
  const client = new DynamoClient({
    endpoints: urlsOf(nodes, caFile),
    ca: caFile && readFileSync(caFile, "utf8"),
  });
  const merge = (lists: string[][]): string[] => [...new Set(lists.flat())];
  const append =
    (token: string) =>
    (list: string[] = []) => [...list, token];
  async function batch(operation: BatchOperation): Promise<unknown> {
    const { entry, error } = (await client.batch([operation]))[0]!;
    if (error !== undefined) throw error;
    return operation.op === "get" ? entry!.value : undefined;
  }
  async function listItems(bucket: string, key: string): Promise<unknown> {
    const tokens = [];
    for await (const { value } of client.items(bucket, key).range()) tokens.push(value);
    return tokens;
  }
  const actions: Action[] = [
    ...VALUES.flatMap((bucket): Action[] => [
      [bucket, "read", async (b, k) => (await client.get(b, k)).value],
      [bucket, "read", async (b, k) => (await client.get(b, k, { consistent: true })).value],
      [bucket, "read", (_, key) => batch({ op: "get", bucket, key })],
      [bucket, "put", (b, k, t) => client.put(b, k, [t])],
      [bucket, "put", (b, k, t) => client.put(b, k, [t], { ttlSeconds: 3_600, maxAgeSeconds: 86_400 })],
      [bucket, "put", (_, key, t) => batch({ op: "put", bucket, key, value: [t] })],
      [bucket, "append", (b, k, t) => client.update(b, k, append(t))],
      [bucket, "renew", (b, k) => client.renew(b, k, { ttlSeconds: 7_200 })],
      [bucket, "delete", (b, k) => client.delete(b, k)],
    ]),
    [DOCUMENTS, "read", (b, k) => client.document(b, k).get()],
    [DOCUMENTS, "put", (b, k, t) => client.document(b, k).put({ [t]: 1 })],
    [DOCUMENTS, "append", (b, k, t) => client.document(b, k).increment(t)],
    [DOCUMENTS, "append", (b, k, t) => client.document(b, k).set(t, 1, { ifExists: true })],
    [DOCUMENTS, "delete", (b, k) => client.document(b, k).delete()],
    [ITEMS, "read", listItems],
    [ITEMS, "append", (b, k, t) => client.items(b, k).put(t, t)],
    [ITEMS, "clear", (b, k) => client.items(b, k).deleteRange({ all: true })],
    [CARTS, "read", async (b, k) => merge((await client.get(b, k)).siblings.map(({ value }) => value))],
    [CARTS, "append", (b, k, t) => client.update(b, k, append(t), { atomic: false, merge })],
  ];
  return {
    name: "Node.js",
    onlyNode: nodes.length === 1 ? nodes[0] : undefined,
    actions,
    close: () => client.close(),
  };
}

export function pythonCaller(nodes: readonly FaultNode[], caFile?: string): Caller {
  const resolve = (file: string): string => fileURLToPath(new URL(file, import.meta.url));
  const child = spawn("python3", ["-B", resolve("caller.py"), caFile ?? "", ...urlsOf(nodes, caFile)], {
    env: { ...process.env, PYTHONPATH: resolve("../../../../client/python") },
    stdio: ["pipe", "pipe", "inherit"],
  });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const python =
    (expression: string) =>
    async (...names: string[]) => {
      child.stdin.write(`${JSON.stringify([expression, ...names])}\n`);
      const line = await lines.next();
      if (line.done === true) throw new Error(`Python exited during ${expression}; see its output`);
      const { value, error } = JSON.parse(line.value) as { value?: unknown; error?: DynamoError };
      if (error !== undefined) throw new DynamoError(error.message, error);
      return value;
    };
  const actions: Action[] = [
    ...VALUES.flatMap((bucket): Action[] => [
      [bucket, "read", python("client.get(bucket, key).value")],
      [bucket, "put", python("client.put(bucket, key, [token])")],
      [bucket, "put", python("batch('put', bucket, key, value=[token])")],
      [bucket, "append", python("client.update(bucket, key, lambda old: (old or []) + [token])")],
      [bucket, "delete", python("client.delete(bucket, key)")],
    ]),
    [DOCUMENTS, "read", python("client.document(bucket, key).get()")],
    [DOCUMENTS, "put", python("client.document(bucket, key).put({token: 1})")],
    [DOCUMENTS, "append", python("client.document(bucket, key).increment(token)")],
    [DOCUMENTS, "delete", python("batch('delete', bucket, key)")],
    [ITEMS, "read", python("[item.value for item in client.items(bucket, key).range()]")],
    [ITEMS, "append", python("client.items(bucket, key).put(token, token)")],
    [ITEMS, "clear", python("client.items(bucket, key).delete_range(all=True)")],
    [
      CARTS,
      "append",
      python("client.update(bucket, key, lambda old: (old or []) + [token], atomic=False, merge=merge)"),
    ],
  ];
  return { name: "Python", actions, close: () => child.kill() };
}

/** After an error it closes its connection, as a pool does. By default, ioredis would wait forever, or resend an increment. */
export function redisCaller(node: FaultNode, caFile?: string): Caller {
  let connection: Redis | undefined;
  const connected = new WeakSet<Redis>();
  function open(): Redis {
    const opened = new Redis(`redis://${node.redis}`, {
      commandTimeout: 2_000,
      retryStrategy: null,
      ...(caFile && { tls: { ca: readFileSync(caFile) } }),
    });
    return opened.on("error", () => undefined).on("connect", () => connected.add(opened));
  }
  const close = (): void => {
    connection?.disconnect();
    connection = undefined;
  };
  const redis =
    (send: (redis: Redis, key: string, token: string) => Promise<unknown>): Action[2] =>
    async (type, key, token) => {
      const current = (connection ??= open());
      try {
        return await send(current, `${type}:${key}`, token);
      } catch (error) {
        if (current === connection) close();
        throw new DynamoError(String(error), { code: "redis", maybeApplied: connected.has(current) });
      }
    };
  async function replaceHash(r: Redis, key: string, token: string): Promise<void> {
    for (const [error] of (await r.multi().del(key).hset(key, token, 1).exec())!)
      if (error !== null) throw error;
  }
  const actions: Action[] = [
    ["string", "read", redis(async (r, k) => (await r.get(k))?.split(" "))],
    ["string", "put", redis((r, k, t) => r.set(k, t))],
    ["string", "put", redis((r, k, t) => r.set(k, t, "EX", 3_600))],
    ["string", "put", redis((r, k, t) => r.getset(k, t))],
    ["string", "renew", redis((r, k) => r.expire(k, 7_200))],
    ["string", "delete", redis((r, k) => r.del(k))],
    ["hash", "read", redis((r, k) => r.hgetall(k))],
    ["hash", "put", redis(replaceHash)],
    ["hash", "append", redis((r, k, t) => r.hincrby(k, t, 1))],
    ["hash", "append", redis((r, k, t) => r.eval("redis.call('HINCRBY', KEYS[1], ARGV[1], 1)", 1, k, t))],
    ["hash", "delete", redis((r, k) => r.del(k))],
    ["set", "read", redis((r, k) => r.smembers(k))],
    ["set", "append", redis((r, k, t) => r.sadd(k, t))],
    ["set", "delete", redis((r, k) => r.unlink(k))],
  ];
  return { name: "ioredis", onlyNode: node, actions, close };
}

export function cliCaller(nodes: readonly FaultNode[], caFile?: string): Caller {
  const flags = ["--endpoint", urlsOf(nodes, caFile).join(), ...(caFile ? ["--ca-file", caFile] : [])];
  async function run(...args: string[]): Promise<string> {
    const { code, out, err } = await cli([...args, ...flags]);
    if (code === EXIT.ok || code === EXIT.notFound) return out;
    throw new DynamoError(err, {
      code: code === EXIT.severalValues ? "siblings_unresolved" : "cli",
      maybeApplied: code === EXIT.maybeApplied,
    });
  }
  const actions: Action[] = [
    ...[...VALUES, DOCUMENTS].flatMap((bucket): Action[] => {
      const json = (token: string): string => JSON.stringify(bucket === DOCUMENTS ? { [token]: 1 } : [token]);
      return [
        [bucket, "read", async (b, k) => JSON.parse((await run("get", b, k)) || "null")],
        [bucket, "put", (b, k, t) => run("put", b, k, json(t), "--content-type", "application/json")],
        [bucket, "delete", (b, k) => run("delete", b, k)],
      ];
    }),
    [DOCUMENTS, "append", (b, k, t) => run("doc", "increment", b, k, t)],
    [ITEMS, "read", async (b, k) => (await run("items", b, k)).match(/\S+/g)],
    [ITEMS, "append", (b, k, t) => run("put", b, k, t, "--sort", t)],
    [ITEMS, "clear", (b, k) => run("items", b, k, "--delete", "--all")],
  ];
  return { name: "CLI", actions };
}

export function bucketClearCaller(cluster: FaultCluster): Caller {
  const clear = (bucket: string, key: string): Promise<string> =>
    cluster.command(["bucket", "clear", bucket, "--prefix", key, "--yes"]).catch((error: unknown) => {
      throw new DynamoError(String(error), { code: "cli", maybeApplied: true });
    });
  return { name: "CLI", actions: [[LWW, "clear", clear]] };
}
