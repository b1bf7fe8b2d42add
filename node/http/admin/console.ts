import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";
import type { Express, NextFunction, Request, Response } from "express";
import { CONTEXT_HEADER, NOTHING_SEEN } from "../../../common/api/http.ts";
import type {
  DeleteRequest,
  Failure,
  GetRequest,
  PageOutcome,
  PageRequest,
  PutRequest,
  ReadOutcome,
  WriteOutcome,
} from "../../core/coordinator/types.ts";
import type { ByteBudget, Footprint } from "../../core/memory-budget.ts";
import { BadRequest, statusOf } from "../errors.ts";
import { sendError, whenOver } from "../express.ts";
import {
  contentTypeOf,
  contextOf,
  parseBucketAndKey,
  parseKvQuery,
  parseKvTarget,
  parsePageTarget,
} from "../params.ts";
import { readBody } from "../request.ts";
import { keysText, recordsText, siblingsText } from "../responses.ts";

/**
 * The web console (node/console). It consists of the compiled modules themselves, which the browser loads one
 * by one. All of it comes from this node, so it works without any other network.
 */
const PAGE_PATH = "/console/";

/** What the browser may load, and where it is, as seen from this file. */
const MODULES: Readonly<Record<string, string>> = {
  "preact.js": import.meta.resolve("preact"),
  "hooks.js": import.meta.resolve("preact/hooks"),
  "jsx-runtime.js": import.meta.resolve("preact/jsx-runtime"),
};
/** Two folders of this project: the console, and the contract that it shares with the node. */
const COMPILED = /^(?:node\/console|common|common\/api)\/[a-z-]+\.js$/;
/** Comments that begin a line. One of them names a source map, which is not served. */
const FOR_DEVELOPERS = /^ *(?:\/\*\*[^]*?\*\/|\/\/.*)\n?/gm;
const STYLE = new URL("../../console/console.css", import.meta.url);

const IMPORT_MAP = JSON.stringify({
  imports: {
    preact: `${PAGE_PATH}preact.js`,
    "preact/hooks": `${PAGE_PATH}hooks.js`,
    "preact/jsx-runtime": `${PAGE_PATH}jsx-runtime.js`,
  },
});

const PAGE = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>DynamoKV</title>
<link rel="stylesheet" href="${PAGE_PATH}console.css">
<script type="importmap">${IMPORT_MAP}</script>
<script type="module" src="${PAGE_PATH}node/console/main.js"></script>
</head>
<body><div id="console"></div><noscript>The console needs JavaScript. \`dynamokv status\` says the same.</noscript></body>
</html>
`;

const HEADERS = {
  "Content-Security-Policy": [
    "default-src 'none'",
    `script-src 'self' 'sha256-${createHash("sha256").update(IMPORT_MAP).digest("base64")}'`,
    "style-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; "),
  "X-Content-Type-Options": "nosniff",
  "Referrer-Policy": "no-referrer",
};

export function addConsole(app: Express): void {
  app.get("/", (request, response) => {
    if (request.accepts(["json", "html"]) === "html") response.redirect(PAGE_PATH);
    else response.json({ console: PAGE_PATH, status: "/admin/v1/cluster", metrics: "/metrics" });
  });
  app.get(PAGE_PATH, (_request, response) => {
    response.set(HEADERS).type("html").end(PAGE);
  });
  app.get(`${PAGE_PATH}{*path}`, async (request, response) => {
    const name = request.path.slice(PAGE_PATH.length);
    const file = fileOf(name);
    if (file === undefined || !existsSync(fileURLToPath(file))) {
      sendError(response, { status: 404, code: "not_found", message: "the console has no such file" });
      return;
    }
    const text = await readFile(fileURLToPath(file), "utf8");
    response
      .set(HEADERS)
      .type(name.endsWith(".css") ? "css" : "js")
      .end(text.replaceAll(FOR_DEVELOPERS, ""));
  });
}

function fileOf(name: string): string | URL | undefined {
  if (name === "console.css") return STYLE;
  if (COMPILED.test(name)) return new URL(`../../../${name}`, import.meta.url);
  return Object.hasOwn(MODULES, name) ? MODULES[name] : undefined;
}

/**
 * What users have stored, for the web console: a browser may call only the port that served its page. The
 * paths and answers are those of the client port. A key always has the one shape for none, one and many
 * values.
 */
export interface StoredData {
  readonly page: (request: PageRequest) => Promise<PageOutcome>;
  readonly get: (request: GetRequest) => Promise<ReadOutcome>;
  readonly put: (request: PutRequest) => Promise<WriteOutcome>;
  readonly delete: (request: DeleteRequest) => Promise<WriteOutcome>;
  /** For the bytes that are read. */
  readonly budget: ByteBudget;
  readonly requestTimeoutMsMax: number;
}

/** Not `:bucket`: Express would refuse a bucket that is no UTF-8. */
export const KEY_LIST_PATH = /^\/v1\/(?:scan|kv\/[^/]+)$/;
export const KEY_PATH = /^\/v1\/kv\/[^/]+\/[^/]+$/;

/** `GET /v1/kv/{bucket}` and `GET /v1/scan` */
export function listsKeys({ page, budget, requestTimeoutMsMax }: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const target = parsePageTarget(request.originalUrl, requestTimeoutMsMax);
    if (target instanceof BadRequest) {
      sendError(response, target);
      return;
    }
    const outcome = await page({ ...target, footprint: heldFor(response, budget) });
    const withValues = target.shows === "records";
    if (outcome.kind !== "page") refuse(response, outcome);
    else if (target.shows === "keys") response.type("json").end(keysText(outcome));
    else response.type("json").end([...recordsText(outcome, { withValues })].join(""));
  };
}

/** `GET /v1/kv/{bucket}/{key}` */
export function showsKey({ get, budget }: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const target = parseBucketAndKey(request.originalUrl.slice("/v1/kv/".length));
    if (target instanceof BadRequest) {
      sendError(response, target);
      return;
    }
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
    const requestId = String(response.locals["requestId"]);
    const { bucket, key } = target;
    const outcome = await get({ bucket, key, requestId, options, footprint: heldFor(response, budget) });
    if (outcome.kind === "failed") {
      refuse(response, outcome);
      return;
    }
    const context = Buffer.from(outcome.context).toString("base64url") || NOTHING_SEEN;
    const pieces = [...siblingsText({ ...outcome, context, withText: true })];
    response.type("json").end(pieces.join(""));
  };
}

/**
 * `PUT /v1/kv/{bucket}/{key}` and `DELETE`. The context is required. So a person replaces only the values
 * that the page has shown.
 */
export function replacesKey(data: StoredData) {
  return async (request: Request, response: Response): Promise<void> => {
    const asked = parseWrite(request, data.requestTimeoutMsMax);
    if (asked instanceof BadRequest) {
      sendError(response, asked);
      return;
    }
    const write = {
      ...asked,
      attempt: 1,
      requestId: String(response.locals["requestId"]),
      footprint: heldFor(response, data.budget),
    };
    const outcome =
      request.method === "DELETE"
        ? await data.delete(write)
        : await data.put({ ...write, value: request.body as Uint8Array });
    if (outcome.kind === "failed") refuse(response, outcome, true);
    else response.set(CONTEXT_HEADER, Buffer.from(outcome.context).toString("base64url")).status(204).end();
  };
}

/** Reads the value of a put into `request.body`. */
export function valueBody(request: Request, response: Response, next: NextFunction): void {
  const { headers } = request;
  const tooLarge = (): void => {
    const message = `a value on this port has at most ${VALUE_BYTES_MAX} bytes: use the client port`;
    sendError(response, { status: 413, code: "value_too_large", message });
  };
  if (Number(headers["content-length"] ?? 0) > VALUE_BYTES_MAX) {
    tooLarge();
    return;
  }
  // Other expectations have already been refused.
  if (headers.expect !== undefined && request.httpVersionMinor === 1) response.writeContinue();
  readBody(request, { bytesMax: VALUE_BYTES_MAX }, (body) => {
    if (body === "too_large") tooLarge();
    if (typeof body === "string") return;
    request.body = body;
    next();
  });
}

/** More than a person writes into a page. */
const VALUE_BYTES_MAX = 256 * 1024;

function parseWrite(
  request: Request,
  timeoutMsMax: number,
): Omit<PutRequest, "value" | "attempt" | "requestId"> | BadRequest {
  const target = parseKvTarget(request.originalUrl);
  if (target instanceof BadRequest) return target;
  const query = parseKvQuery(target.query, timeoutMsMax);
  if (query instanceof BadRequest) return query;
  if (query.modifiedMs !== undefined)
    return new BadRequest(400, "invalid_query", "modified_ms works only on the client port");
  const context = contextOf(request.headers);
  if (context instanceof BadRequest) return context;
  if (context === undefined)
    return new BadRequest(
      400,
      "invalid_context",
      `a write on this port needs the ${CONTEXT_HEADER} of a get`,
    );
  const contentType = contentTypeOf(request);
  if (contentType instanceof BadRequest) return contentType;
  const { bucket, key } = target;
  return { bucket, key, context, contentType, ...query };
}

function heldFor(response: Response, budget: ByteBudget): Footprint {
  const footprint = budget.open();
  whenOver(response, () => footprint.release());
  return footprint;
}

/** A read never applies anything, whatever its outcome says. */
function refuse(response: Response, { code, message, maybeApplied }: Failure, isWrite = false): void {
  const status = statusOf(code);
  const mayBe = status === 503 && { maybeApplied: isWrite && maybeApplied };
  sendError(response, { status, code, message, ...mayBe });
}
