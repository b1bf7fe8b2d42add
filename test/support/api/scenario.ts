import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { attempt, type JsonNodes, type JsonResponse } from "./json-requests.ts";

/** Reads and runs the text files of this directory. docs/contributing/testing.md describes their format. */

/** Five nodes, numbered from 0. A fault resolves once the nodes have noticed it, unless it is silent. */
export interface ScenarioCluster extends JsonNodes {
  /** For how long a request is repeated after an unexpected 503, which a busy machine can cause. */
  readonly repeatForMs: number;
  ownersOf(bucket: string, key: string): Promise<number[]>;
  /** Cuts these nodes off from the others, in addition to earlier cuts. */
  partition(side: readonly number[], isSilent: boolean): Promise<void>;
  crash(node: number): Promise<void>;
  start(node: number): Promise<void>;
  /** Ends all faults, and waits until the replicas agree. */
  heal(): Promise<void>;
  /** Sets all clocks forward. */
  skip?(ms: number): Promise<void>;
}

export interface Scenario {
  readonly file: string;
  readonly title: string;
  /** Without comments. The first names the buckets. */
  readonly lines: readonly { readonly number: number; readonly text: string }[];
}

export function readScenarios(): Scenario[] {
  const directory = join(import.meta.dirname, "../../scenarios");
  const files = readdirSync(directory).filter((file) => file.endsWith(".txt"));
  return files.flatMap((file) => parseScenarios(file, readFileSync(join(directory, file), "utf8")));
}

export function parseScenarios(file: string, source: string): Scenario[] {
  let number = 0;
  return source
    .trimEnd()
    .split("\n\n")
    .map((paragraph) => {
      const all = [...paragraph.split("\n"), ""].map((text) => ({ number: ++number, text: text.trim() }));
      const lines = all.filter(({ text }) => /^[^#]/.test(text));
      if (!all[0]!.text.startsWith("# ") || !lines[0]?.text.startsWith("bucket "))
        throw new Error(`${file}:${all[0]!.number}: a scenario begins with "# TITLE" and "bucket NAME"`);
      return { file, title: `${file}: ${all[0]!.text.slice(2)}`, lines };
    });
}

const NODES = ["A", "B", "C", "D", "E"];
const FAULT = /^(?:(?:partition|drop|crash|start)(?: [A-E])+|heal|(?:wait|skip) \S+)(?: &)?$/;
/** Between two lines, so that they have the same order in the cluster time of every node. */
const STEP_MS = 100;

/** Rejects with the file and line of the first response that differs from the expected one. */
export async function runScenario(cluster: ScenarioCluster, { file, lines }: Scenario): Promise<void> {
  // The keys of all buckets have the same owners, so that they can share the faults.
  const keys: Key[] = [];
  let owners: number[] | undefined;
  for (const bucket of lines[0]!.text.split(/ +/).slice(1))
    for (let i = 0, isFound = false; !isFound; i++) {
      const key = `${file}-${lines[0]!.number}-${i}`;
      const found = await cluster.ownersOf(bucket, key);
      isFound = isDeepStrictEqual(found, (owners ??= found));
      if (isFound) keys.push(new Key(cluster, `kv/${bucket}/${key}`));
    }
  const nodes = [...new Set([...owners!, ...NODES.keys()])];
  const nodeOf = (name = ""): number =>
    nodes[NODES.indexOf(name)] ?? fail(`unknown node or command "${name}"`);

  async function execute(text: string): Promise<unknown> {
    const [command, expected = "ok"] = text.replace(/ +&$/, "").split(/ +-> +/) as [string, string?];
    const [first, ...rest] = command.split(/ +/) as [string, ...string[]];
    if (first === "get" && expected === "ok") fail("a get through all nodes needs an expected result");
    if (first !== "get" && !NODES.includes(first) && !FAULT.test(text))
      fail("unknown node or command, or wrong operands");
    switch (first) {
      case "partition":
      case "drop":
        return cluster.partition(rest.map(nodeOf), first === "drop");
      case "crash":
      case "start":
        for (const name of rest) await cluster[first](nodeOf(name));
        return undefined;
      case "heal":
        return cluster.heal();
      case "wait":
      case "skip":
        return cluster[first]!(parseDuration(rest.join(" ")));
      case "get":
        for (const key of keys) {
          let agreed = expected;
          for (const node of nodes) agreed = await key.check(node, ["get", "r=3", "pr=3", ...rest], agreed);
        }
        return undefined;
      default:
        return Promise.all(keys.map((key) => key.check(nodeOf(first), rest, expected)));
    }
  }

  const running: Promise<unknown>[] = [];
  for (const line of lines.slice(1)) {
    const { number, text } = line;
    const result = execute(text).catch((cause: Error) => {
      throw new Error(`${file}:${number}: ${text}: ${cause.message}`, { cause });
    });
    running.push(result);
    if (line !== lines.at(-1) && text.endsWith(" &")) continue;
    // This lets a fault, or a request with a delay, overlap the requests that are running.
    if (line !== lines.at(-1) && text.startsWith("wait ")) {
      await Promise.race([result, Promise.all(running)]);
      continue;
    }
    await Promise.all(running.splice(0));
    await cluster.wait(STEP_MS);
  }
}

const METHODS: Record<string, string> = { get: "GET", put: "PUT", delete: "DELETE", renew: "PATCH" };
/** The field of each document operation that follows its path. */
const OPERANDS: Record<string, string> = {
  set: "value",
  increment: "by",
  take: "by",
  add: "members",
  remove: "members",
};
/** The options that are request headers, each with the response header that it can repeat. */
const HEADERS: Record<string, readonly [request: string, response: string]> = {
  context: ["X-Dynamo-Context", "X-Dynamo-Context"],
  if_match: ["If-Match", "ETag"],
  if_none_match: ["If-None-Match", "ETag"],
  first_sent: ["X-Dynamo-First-Sent-Ms", ""],
};
const DEFAULT_TIMEOUT_MS = 2_000;
/** Half of the second by which a first attempt may outlast its timeout. The other half is for its way to the node. */
const SKEW_SHARE_MS = 500;
const ATTEMPT = /^(\w+)#(\d+)$/;
const OPTION = /^(\w+)=/;

class Key {
  readonly #cluster: ScenarioCluster;
  readonly #target: string;
  /** By request ID. */
  readonly #firstSentMs = new Map<string, number>();
  /** By attempt, such as "a#2". */
  readonly #responses = new Map<string, JsonResponse>();

  constructor(cluster: ScenarioCluster, target: string) {
    this.#cluster = cluster;
    this.#target = target;
  }

  /** Sends a request, and returns the expected alternative that its response matches. */
  async check(node: number, words: readonly string[], expected: string): Promise<string> {
    const cluster = this.#cluster;
    const [name = "", ...rest] = ATTEMPT.test(words[0]!) ? words : [`_${this.#firstSentMs.size}#1`, ...words];
    for (const deadlineMs = cluster.nowMs() + cluster.repeatForMs; ; await cluster.wait(STEP_MS)) {
      const response = await cluster.send(node, ...this.#parse(name, rest, expected));
      this.#responses.set(name, response);
      const match = expected.split(" or ").find((each) => matches(response, each));
      if (match !== undefined) return match;
      if (response.status !== 503 || cluster.nowMs() >= deadlineMs)
        fail(
          `${this.#target} returned ${response.status} ${JSON.stringify(valuesOf(response)).slice(1, -1)}`,
        );
    }
  }

  #parse(name: string, words: readonly string[], expected: string) {
    const [id, n] = name.split("#") as [string, string];
    const sentMs = this.#firstSentMs.get(id) ?? Math.floor(this.#cluster.nowMs());
    this.#firstSentMs.set(id, sentMs);
    const headers = attempt(id, Number(n));
    const query = new URLSearchParams();
    for (const word of ["first_sent=+0s", ...words].filter((each) => OPTION.test(each))) {
      const option = OPTION.exec(word)![1]!;
      let value = word.slice(option.length + 1);
      const [header, source = ""] = HEADERS[option] ?? [];
      if (/^[+-]/.test(value)) value = String(sentMs + parseDuration(value));
      if (ATTEMPT.test(value))
        value =
          this.#responses.get(value)?.headers.get(source) ?? fail(`no response to ${value} has ${source}`);
      if (header === undefined) query.set(option, value);
      else if (word === "first_sent=none") delete headers[header];
      else headers[header] = value;
    }
    // Faults and repeats take a varying time. So a first attempt is too late only where the scenario expects that.
    const nowMs = this.#cluster.nowMs();
    const neededMs = nowMs - Number(headers[HEADERS["first_sent"]![0]] ?? nowMs) - SKEW_SHARE_MS;
    if (
      n === "1" &&
      expected !== "stamp_refused" &&
      neededMs > Number(query.get("timeout_ms") ?? DEFAULT_TIMEOUT_MS)
    )
      query.set("timeout_ms", String(neededMs));
    const [op = "", ...operands] = words.filter((word) => !OPTION.test(word));
    if (operands.length > (op in METHODS ? 1 : 2)) fail("too many operands");
    const [first, second] = operands.map((word): unknown => JSON.parse(word));
    const body =
      op in METHODS ? first : { operations: [{ op, path: first, [OPERANDS[op] ?? "value"]: second }] };
    return [METHODS[op] ?? "POST", `${this.#target}?${query.toString()}`, { headers, body }] as const;
  }
}

function matches(response: JsonResponse, expected: string): boolean {
  if (response.status > 300) return expected === (response.json as { error: { code: string } }).error.code;
  if (/^(?!true|false|null)[a-z_]+$/.test(expected)) return expected === "ok";
  const sorted = (values: unknown[]) =>
    values.sort((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)));
  const values = expected.split(/ +/).map((word): unknown => JSON.parse(word));
  return isDeepStrictEqual(sorted(valuesOf(response)), sorted(values));
}

function valuesOf({ status, json }: JsonResponse): unknown[] {
  if (status !== 300) return json === undefined ? [] : [json];
  return (json as { siblings: { value: string }[] }).siblings.map(({ value }): unknown =>
    JSON.parse(atob(value)),
  );
}

function parseDuration(text: string): number {
  const [, count, unit] =
    /^([+-]?\d+)(ms|s|m|h)$/.exec(text) ?? fail(`"${text}" is not a duration, such as 2s`);
  return Number(count) * { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 }[unit!]!;
}

function fail(message: string): never {
  throw new Error(message);
}
