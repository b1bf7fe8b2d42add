/**
 * Imported by the harnesses of real nodes. Validates every response that a test receives against the OpenAPI
 * documents and fails the test on a mismatch. It covers `fetch` and the Node.js client, also on streams,
 * but not other processes or raw connections.
 */
import { subscribe } from "node:diagnostics_channel";
import { adminDocument } from "../../../common/api/openapi/admin-api.ts";
import { clientDocument } from "../../../common/api/openapi/client-api.ts";
import { STREAMED_CHANNEL, type StreamedAttempt } from "../clients/stream-spy.ts";
import { OpenApiValidator, type RecordedResponse } from "./openapi-validator.ts";

/** The two ports have different paths, except for two that both serve identically. */
const VALIDATORS = [new OpenApiValidator(clientDocument()), new OpenApiValidator(adminDocument())];
/** Longer responses are skipped, because validating them would slow the test down for little benefit. */
const MAX_CHARACTERS = 1_000_000;

/** The number of responses validated so far. */
export const validatedCounts = { fetch: 0, client: 0 };

function validate(response: RecordedResponse, receiver: keyof typeof validatedCounts): void {
  const { method, target, status, text } = response;
  if (text.length > MAX_CHARACTERS) return;
  const validator = VALIDATORS.find((each) => each.operationOf(response) !== undefined);
  if (validator === undefined) return;
  validatedCounts[receiver] += 1;
  const differences = validator.differences(response);
  if (differences.length > 0)
    throw new Error(
      `response does not match the OpenAPI document: ${method} ${target}: ${status} ` +
        `${text.slice(0, 300)}: ${differences.join("; ")}`,
    );
}

const originalFetch = globalThis.fetch;
globalThis.fetch = async (input, init) => {
  const url = new URL(input instanceof Request ? input.url : input);
  const method = init?.method ?? (input instanceof Request ? input.method : "GET");
  const response = await originalFetch(input, init).catch((error: unknown) => {
    // Mocha's parallel workers report only "fetch failed", without its cause.
    if (error instanceof TypeError && error.cause instanceof Error)
      error.message += `: ${method} ${url.href}: ${error.cause.message}`;
    throw error;
  });
  // Skip responses that are not from a node, such as those of a test's fake server.
  if (!response.headers.has("x-dynamo-request-id")) return response;
  const copy = response.clone();
  validate(
    {
      method,
      target: url.pathname + url.search,
      status: response.status,
      contentType: response.headers.get("content-type") ?? "",
      text: await copy.text(),
    },
    "fetch",
  );
  return response;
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
  const response = received.get(request);
  if (response === undefined || !response.headers.has("x-dynamo-request-id")) return;
  // The copy of undici behind `fetch` does not publish body chunks.
  if (
    response.chunks.length === 0 &&
    response.headers.get("content-length") !== "0" &&
    response.status !== 204
  )
    return;
  validate(
    {
      method: request.method,
      target: request.path,
      status: response.status,
      contentType: response.headers.get("content-type") ?? "",
      text: Buffer.concat(response.chunks).toString(),
    },
    "client",
  );
});

subscribe(STREAMED_CHANNEL, (message) => {
  const { request, response } = message as StreamedAttempt;
  void response
    .catch(() => undefined)
    .then((answer) => {
      if (answer?.headers["x-dynamo-request-id"] === undefined) return;
      const { status, headers, body } = answer;
      const [contentType, text] = [String(headers["content-type"] ?? ""), Buffer.from(body).toString()];
      validate({ method: request.method, target: request.path, status, contentType, text }, "client");
    });
});
