import { randomUUID } from "node:crypto";
import express, { type Express, type NextFunction, type Request, type Response } from "express";
import { REQUEST_ID_HEADER } from "../../contract/http-headers.ts";
import { BadRequest } from "./bad-request.ts";
import { hasBody } from "./body-reader.ts";
import { type ErrorAnswer, errorHeaders, errorText } from "./error-response.ts";
import { bodyRefusal, requestIdOf, unsupportedIn } from "./request-headers.ts";
import { endAndLinger } from "./lingering-close.ts";
import { isSafeMethod } from "./pipeline.ts";

/**
 * Express as this project wants it, on both ports. Routes match exactly (case, trailing slash). Every answer
 * has a request id and is never cached. Every error is the same JSON. Express's own defaults are lax routing
 * and HTML. `versioned`: paths that read If-Match.
 */
export function createApp({ versioned = [] }: { readonly versioned?: readonly string[] } = {}): Express {
  const app = express();
  app.disable("x-powered-by");
  app.disable("etag");
  app.set("query parser", false);
  app.enable("case sensitive routing");
  app.enable("strict routing");
  app.use((request, response, next) => {
    const given = requestIdOf(request.headers);
    response.locals["requestId"] = typeof given === "string" ? given : randomUUID();
    response.set(REQUEST_ID_HEADER, requestIdIn(response));
    response.set("Cache-Control", "no-store");
    const isVersioned = versioned.includes(request.url);
    const refusal = given instanceof BadRequest ? given : unsupportedIn(request, { isVersioned });
    if (refusal !== undefined) sendError(response, refusal);
    else if (request.url.includes("#")) sendError(response, FRAGMENT);
    else if (isSafeMethod(request.method)) refuseBody(request, response, next);
    else next();
  });
  return app;
}

/** Express would read such a target by other rules than the checks and handlers do. */
const FRAGMENT = new BadRequest(400, "invalid_target", "a request target has no #: write it as %23");

/** Says in OpenAPI what the port serves. The text is made once, when somebody asks for it. */
export function addOpenApi(app: Express, document: () => object): void {
  let text: string | undefined;
  app.get("/openapi.json", (_request, response) => {
    text ??= JSON.stringify(document());
    response.type("json").end(text);
  });
  app.all("/openapi.json", methodNotAllowed("GET", "HEAD"));
}

/** For requests that need no body. Nobody would read it, and the connection could not go on. */
export function refuseBody(request: Request, response: Response, next: NextFunction): void {
  if (hasBody(request)) sendError(response, bodyRefusal(request.method));
  else next();
}

/** Comes after the last route. It answers what no route took, and what a route threw. */
export function addFallbacks(app: Express, onFailure: (error: unknown, requestId: string) => void): void {
  app.use((request: Request, response: Response) => {
    const message = `nothing is served at ${request.method} ${request.path.slice(0, 200)} on this port; GET /openapi.json lists what is`;
    sendError(response, { status: 404, code: "not_found", message });
  });
  app.use((error: unknown, _request: Request, response: Response, _next: NextFunction) => {
    const status = statusIn(error);
    if (response.headersSent) {
      response.destroy();
    } else if (status === 413) {
      sendError(response, { status, code: "body_too_large", message: "the body is too long" });
    } else if (status !== undefined && status >= 400 && status < 500) {
      sendError(response, { status: 400, code: "invalid_request", message: "the request could not be read" });
    } else {
      onFailure(error, requestIdIn(response));
      const message =
        "this request failed because of a bug in the node: its log has the reason under this request id";
      sendError(response, { status: 500, code: "internal_error", message });
    }
  });
}

/** A route for the methods that a path has no handler for. */
export function methodNotAllowed(...allowed: readonly string[]) {
  return (request: Request, response: Response): void => {
    response.set("Allow", allowed.join(", "));
    const message = `${request.method} is not a method of ${request.path}; allowed: ${allowed.join(", ")}`;
    sendError(response, { status: 405, code: "method_not_allowed", message });
  };
}

export function sendError(response: Response, answer: ErrorAnswer): void {
  const requestId = requestIdIn(response);
  const text = errorText(answer, requestId);
  const headers = errorHeaders(answer, requestId, text);
  for (let i = 0; i < headers.length; i += 2) response.setHeader(headers[i]!, headers[i + 1]!);
  response.statusCode = answer.status;
  const request = response.req;
  if (request.complete || !hasBody(request)) {
    response.end(text);
  } else {
    response.setHeader("Connection", "close");
    endAndLinger(request, response, text);
  }
}

function requestIdIn(response: Response): string {
  return String(response.locals["requestId"]);
}

/** Body parsers and Express itself throw errors that have a status. */
function statusIn(error: unknown): number | undefined {
  if (typeof error !== "object" || error === null || !("status" in error)) return undefined;
  return typeof error.status === "number" ? error.status : undefined;
}
