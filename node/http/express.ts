import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";
import express from "express";
import type { Express, NextFunction, Request, Response } from "express";
import { REQUEST_ID_HEADER } from "../../common/api/http.ts";
import { type ErrorResponse, errorHeaders, formatErrorBody, HttpError, INTERNAL_ERROR } from "./errors.ts";
import {
  checkNoBody,
  checkSupported,
  endAndLinger,
  hasBody,
  isSafeMethod,
  RequestAborted,
  requestIdFor,
} from "./request.ts";

/** The Express setup shared by both ports, and a concurrency limit for the reads that it serves. */

/**
 * Creates an Express app without the default lax routing and HTML errors. Routes match exactly, including
 * case and trailing slash. Every response has a request ID and is not cacheable, and every error is JSON.
 *
 * @param acceptsIfMatch Whether a request may have that header. By default, none may.
 */
export function createApp(acceptsIfMatch?: (request: Request) => boolean): Express {
  const app = express();
  app.disable("x-powered-by");
  app.disable("etag");
  app.set("query parser", false);
  app.enable("case sensitive routing");
  app.enable("strict routing");
  app.use((request, response, next) => {
    response.locals["requestId"] = requestIdFor(request.headers);
    response.set(REQUEST_ID_HEADER, getRequestId(response));
    response.set("Cache-Control", "no-store");
    checkSupported(request, acceptsIfMatch?.(request) ? ["If-Match"] : []);
    // Express would parse such a target differently from the checks and handlers.
    if (request.url.includes("#"))
      throw new HttpError(400, "invalid_target", "the request target must not contain #: encode it as %23");
    if (isSafeMethod(request.method)) checkNoBody(request);
    next();
  });
  return app;
}

/** Serves the port's OpenAPI document, which is generated on first request. */
export function addOpenApi(app: Express, document: () => object): void {
  let text: string | undefined;
  app.get("/openapi.json", (_request, response) => {
    text ??= JSON.stringify(document());
    response.type("json").end(text);
  });
  app.all("/openapi.json", methodNotAllowed("GET", "HEAD"));
}

/** Adds the handlers for unmatched requests and thrown errors. Call this after the last route. */
export function addErrorHandlers(app: Express, onError: (error: unknown, requestId: string) => void): void {
  app.use((request: Request, response: Response) => {
    const message = `no route for ${request.method} ${request.path.slice(0, 200)} on this port; see GET /openapi.json`;
    sendError(response, { status: 404, code: "not_found", message });
  });
  app.use((error: unknown, _request: Request, response: Response, _next: NextFunction) => {
    if (error instanceof RequestAborted) return;
    const status = getErrorStatus(error);
    if (response.headersSent) {
      response.destroy();
    } else if (error instanceof HttpError) {
      sendError(response, error);
    } else if (status !== undefined && status >= 400 && status < 500) {
      sendError(response, { status: 400, code: "invalid_request", message: "malformed request" });
    } else {
      onError(error, getRequestId(response));
      sendError(response, INTERNAL_ERROR);
    }
  });
}

/** Returns a handler that responds with 405, for the methods that a path does not support. */
export function methodNotAllowed(...allowed: readonly string[]) {
  return (request: Request, response: Response): void => {
    response.set("Allow", allowed.join(", "));
    const message = `method ${request.method} is not allowed for ${request.path}; allowed: ${allowed.join(", ")}`;
    sendError(response, { status: 405, code: "method_not_allowed", message });
  };
}

export function sendError(response: Response, error: ErrorResponse): void {
  const requestId = getRequestId(response);
  const text = formatErrorBody(error, requestId);
  const headers = errorHeaders(error, requestId, text);
  for (let i = 0; i < headers.length; i += 2) response.setHeader(headers[i]!, headers[i + 1]!);
  response.statusCode = error.status;
  const request = response.req;
  if (request.complete || !hasBody(request)) {
    response.end(text);
  } else {
    response.setHeader("Connection", "close");
    endAndLinger(request, response, text);
  }
}

function getRequestId(response: Response): string {
  return String(response.locals["requestId"]);
}

/** Errors thrown by Express itself carry a status. */
function getErrorStatus(error: unknown): number | undefined {
  if (typeof error !== "object" || error === null || !("status" in error)) return undefined;
  return typeof error.status === "number" ? error.status : undefined;
}

/**
 * The default limit on concurrent reads of node, member and ring status. Anyone can request these, and they
 * occupy the event loop that key-value requests also need, although those have their own admission control
 * (admission.ts). A read holds its slot until its response is flushed and the current event loop iteration
 * has ended, because most reads complete within one iteration.
 */
export const MAX_CONCURRENT_READS = 16;

export function limitConcurrentReads(
  maxReads = MAX_CONCURRENT_READS,
): (request: Request, response: Response, next: NextFunction) => void {
  const message = `node overloaded: limit of ${maxReads} concurrent status reads reached; retry or use another node`;
  let reads = 0;
  return (request, response, next) => {
    if (request.method !== "GET" && request.method !== "HEAD") {
      next();
    } else if (reads >= maxReads) {
      sendError(response, { status: 503, code: "overloaded", message });
    } else {
      reads += 1;
      onResponseDone(response, () => setImmediate(() => (reads -= 1)));
      next();
    }
  };
}

/** The pending callbacks of each connection. They share one `close` listener. */
const pendingBySocket = new WeakMap<Socket, Set<() => void>>();

/**
 * Calls `callback` once, when the response has been flushed or never will be. The response's `close` event is
 * not enough, because Node.js does not emit it for a response that is queued behind another one.
 */
export function onResponseDone(response: ServerResponse, callback: () => void): void {
  const { socket } = response.req;
  if (socket.destroyed) return callback();
  const pending = pendingBySocket.get(socket) ?? watch(socket);
  const finish = (): void => {
    if (pending.delete(finish)) callback();
  };
  pending.add(finish);
  response.once("close", finish);
}

function watch(socket: Socket): Set<() => void> {
  const pending = new Set<() => void>();
  pendingBySocket.set(socket, pending);
  socket.once("close", () => {
    for (const finish of pending) finish();
  });
  return pending;
}
