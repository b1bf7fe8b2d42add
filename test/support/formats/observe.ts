import { expect } from "chai";
import { eventually } from "../until.ts";
import type { Api, Body, Reply, Request } from "./api.ts";
import type { Sequel, SequelWrite } from "./script.ts";

/** A read, and what the version that recorded a fixture has answered. */
export interface Observation {
  readonly request: Request;
  readonly status: number;
  readonly result: unknown;
}

/** Contexts and cursors are opaque, and later versions may add fields, so only these are compared. */
const COMPARED = [
  "bucket",
  "key",
  "sort",
  "etag",
  "siblings",
  "error",
  "code",
  "reply",
  "value",
  "contentType",
  "modified",
  "expires",
  "renewableUntil",
];
/** The same for the admin API, where each of these is compared whole. */
const COMPARED_SETTINGS = ["buckets", "users", "anonymous", "loss"];
const MAX_PAGES = 100;

/** Sends a read until the cluster can answer it, and follows its cursor to the last page. */
export async function observe(api: Api, request: Request): Promise<Observation> {
  const read = (page: Request): Promise<Reply> =>
    eventually(JSON.stringify(request), async () => {
      const reply = await api.send(page);
      expect(reply.status, JSON.stringify(reply.body)).not.to.equal(503);
      return reply;
    });
  let { status, body } = await read(request);
  if (!("path" in request)) return { request, status, result: pick(body) };
  if (request.path.startsWith("/admin"))
    return {
      request,
      status,
      result: Object.fromEntries(COMPARED_SETTINGS.map((name) => [name, body[name] ?? null])),
    };
  const listed = (page: Body) => page.records ?? page.items ?? (page["keys"] as Body[] | undefined);
  if (listed(body) === undefined) return { request, status, result: pick(body) };

  // A feed can repeat a key, and a later page has its later state.
  const entries = new Map<string, unknown>();
  const url = new URL(request.path, "http://node");
  for (let pages = 1; ; pages++) {
    for (const entry of listed(body) ?? [])
      entries.set(JSON.stringify(entry, ["bucket", "key", "sort"]), pick(entry));
    if (body.next === undefined || (body.more === false && body.caughtUp === true)) break;
    expect(pages, `the pages of ${request.path}`).to.be.below(MAX_PAGES);
    url.searchParams.set("after", body.next);
    if (body.more === false) url.searchParams.set("wait_ms", "1000");
    ({ status, body } = await read({ ...request, path: url.pathname + url.search }));
  }
  if (body.more === undefined) return { request, status, result: [...entries.values()] };
  // A feed has no order, and a new one may or may not report the keys that were deleted before it began.
  const result = [...entries.keys()].sort().map((name) => entries.get(name) as Body);
  const isNew = !request.path.includes("after=");
  return { request, status, result: result.filter(({ siblings }) => !isNew || siblings!.length > 0) };
}

function pick(body: Body): unknown {
  return JSON.parse(JSON.stringify(body, COMPARED));
}

/** Throws an AssertionError that shows every read whose answer has changed. */
export async function expectSameReads(api: Api, recorded: readonly Observation[]): Promise<void> {
  const differences: [actual: Observation[], expected: Observation[]] = [[], []];
  for (const expected of recorded) {
    const actual = await observe(api, expected.request);
    if (JSON.stringify(actual) === JSON.stringify(expected)) continue;
    differences[0].push(actual);
    differences[1].push(expected);
  }
  expect(differences[0], "reads that differ from the recorded ones").to.deep.equal(differences[1]);
}

/** Runs the sequels, and returns a description of each that has ended otherwise than it should. */
export async function findFailedSequels(api: Api, sequels: readonly Sequel[]): Promise<string[]> {
  const failures: string[] = [];
  for (const { about, writes, read, result } of sequels) {
    for (const write of writes) {
      const reply = await api.send(write.request);
      if (!isExpected(write, reply)) failures.push(`${about}: a write got ${JSON.stringify(reply)}`);
    }
    const { body } = await api.send(read);
    const actual = JSON.stringify(
      body.siblings?.map(({ value }) => atob(value)).sort() ?? body["reply"] ?? body,
    );
    if (actual !== JSON.stringify(result))
      failures.push(`${about}: read ${actual}, not ${JSON.stringify(result)}`);
  }
  return failures;
}

/** See "Retries" in docs/http.md. */
const [MAX_FIRST_ATTEMPT_AGE_MS, MAX_RETRY_AGE_MS] = [3_000, 50_000];

function isExpected({ request, status, tokenAbove }: SequelWrite, reply: Reply): boolean {
  const headers = "path" in request ? request.headers : undefined;
  const ageMs = Number(reply.headers["x-dynamo-time-ms"]) - Number(headers?.["x-dynamo-first-sent-ms"]);
  const isTooLate =
    ageMs > (Number(headers?.["x-dynamo-attempt"]) > 1 ? MAX_RETRY_AGE_MS : MAX_FIRST_ATTEMPT_AGE_MS);
  if (isTooLate && ["stamp_refused", "outcome_unknown"].includes(reply.body.error?.code ?? "")) return true;
  if (status === undefined ? reply.status >= 300 : reply.status !== status) return false;
  return (
    tokenAbove === undefined || BigInt(reply.headers["x-dynamo-fencing-token"] ?? 0) > BigInt(tokenAbove)
  );
}
