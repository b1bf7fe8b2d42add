import type { Registry } from "prom-client";
import type { HttpObserver } from "../http/server/http-observer.ts";
import { HotHistogram } from "./histogram.ts";
import type { Log, LogLevel } from "./log.ts";
import { talliesIn } from "./tally.ts";

/** Counts what the HTTP servers report, and logs what needs attention. */
export function httpEvents(registry: Registry, log: Log, level: LogLevel = "info"): HttpObserver {
  const tally = talliesIn(registry);
  const answers = tally("dynamokv_http_requests_total", "key-value requests answered", "method", "status");
  const durations = new HotHistogram(registry, {
    name: "dynamokv_http_request_duration_seconds",
    help: "from the end of the request's head to the answer, reading the body included",
    label: { name: "method", values: METHODS },
  });
  const shed = tally("dynamokv_http_requests_shed_total", "requests refused because of load", "reason");
  const anonymous = tally(
    "dynamokv_http_anonymous_requests_total",
    "requests of clients without credentials that were let in, those of Redis clients too",
  );
  const denied = tally(
    "dynamokv_http_requests_denied_total",
    "requests refused because of who sent them",
    "code",
  );
  const connections = tally(
    "dynamokv_http_connections_refused_total",
    "connections that the node closed, on both ports",
    "code",
  );
  const opened = tally("dynamokv_http_connections_total", "new connections to the client port");
  const failures = tally("dynamokv_http_handler_failures_total", "requests answered with 500: each is a bug");
  return {
    answered: (method, status, durationMs, requestId) => {
      const index = METHODS.indexOf(method);
      const series = index === -1 ? OTHER : index;
      answers.add(METHODS[series], String(status));
      durations.observe(durationMs / 1_000, series);
      // On other levels, no request pays for a line that is dropped.
      if (level !== "debug" || !requestId) return;
      const end = status === 0 ? "was given up" : `got ${status}`;
      const message = `${method} ${requestId} ${end} after ${Math.round(durationMs)} ms`;
      log({ level, event: "request_ended", message, requestId, method, status, durationMs });
    },
    shed: (reason) => shed.add(reason),
    letInAnonymously: () => anonymous.add(),
    denied: (code) => denied.add(code),
    connected: () => opened.add(),
    connectionRefused: (code) => connections.add(code),
    handlerFailed: (error, requestId) => {
      failures.add();
      log({
        level: "error",
        event: "handler_failed",
        message: `request ${requestId} failed because of a bug: ${String(error)}`,
        advice: "report this line",
        error,
        requestId,
      });
    },
  };
}

const METHODS: readonly string[] = ["GET", "PUT", "DELETE", "HEAD", "other"];
const OTHER = METHODS.length - 1;
