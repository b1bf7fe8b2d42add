/**
 * Imported by the harnesses of real nodes. Validates every response that a test receives against the OpenAPI
 * documents and fails the test on a mismatch. It covers `fetch` and the Node.js client, which uses undici,
 * but not other processes or raw connections.
 */
import { subscribe } from "node:diagnostics_channel";
import { adminDocument } from "../../common/api/openapi/admin-api.ts";
import { clientDocument } from "../../common/api/openapi/client-api.ts";
import { DocumentedPort, type PortAnswer } from "./documented-port.ts";

/** The two ports have different paths, except for two that both serve identically. */
const PORTS = [new DocumentedPort(clientDocument()), new DocumentedPort(adminDocument())];
/** Longer responses are skipped, because validating them would slow the test down for little benefit. */
const MAX_CHARACTERS = 1_000_000;

/** The number of responses validated so far. */
export const compared = { fetch: 0, client: 0 };

function check(answer: PortAnswer, receiver: keyof typeof compared): void {
  const { method, target, status, text } = answer;
  if (text.length > MAX_CHARACTERS) return;
  const port = PORTS.find((each) => each.operationOf(answer) !== undefined);
  if (port === undefined) return;
  compared[receiver] += 1;
  const differences = port.differences(answer);
  if (differences.length > 0)
    throw new Error(
      `the answer is not as documented: ${method} ${target}: ${status} ${text.slice(0, 300)}: ${differences.join("; ")}`,
    );
}

const plainFetch = globalThis.fetch;
globalThis.fetch = async (input, init) => {
  const answer = await plainFetch(input, init);
  const url = new URL(input instanceof Request ? input.url : input);
  const method = init?.method ?? (input instanceof Request ? input.method : "GET");
  // Skip responses that are not from a node, such as those of a test's fake server.
  if (!answer.headers.has("x-dynamo-request-id")) return answer;
  const copy = answer.clone();
  check(
    {
      method,
      target: url.pathname + url.search,
      status: answer.status,
      contentType: answer.headers.get("content-type") ?? "",
      text: await copy.text(),
    },
    "fetch",
  );
  return answer;
};

interface UndiciRequest {
  readonly method: string;
  readonly path: string;
}

const received = new WeakMap<object, { status: number; headers: Map<string, string>; chunks: Buffer[] }>();

subscribe("undici:request:headers", (message) => {
  const { request, response } = message as {
    request: UndiciRequest;
    response: { statusCode: number; headers: readonly Buffer[] };
  };
  const texts = response.headers.map(String);
  const pairs = texts.flatMap((text, i) =>
    i % 2 === 0 ? [[text.toLowerCase(), texts[i + 1]!] as const] : [],
  );
  received.set(request, { status: response.statusCode, headers: new Map(pairs), chunks: [] });
});
subscribe("undici:request:bodyChunkReceived", (message) => {
  const { request, chunk } = message as { request: UndiciRequest; chunk: Buffer };
  received.get(request)?.chunks.push(Buffer.from(chunk));
});
subscribe("undici:request:trailers", (message) => {
  const { request } = message as { request: UndiciRequest };
  const answer = received.get(request);
  if (answer === undefined || !answer.headers.has("x-dynamo-request-id")) return;
  // The copy of undici behind `fetch` does not publish body chunks.
  if (answer.chunks.length === 0 && answer.headers.get("content-length") !== "0" && answer.status !== 204)
    return;
  check(
    {
      method: request.method,
      target: request.path,
      status: answer.status,
      contentType: answer.headers.get("content-type") ?? "",
      text: Buffer.concat(answer.chunks).toString(),
    },
    "client",
  );
});
