import type { Registry } from "prom-client";
import { counted, type Log, type LogLevel } from "../../common/log.ts";
import { countersIn, histogram } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { AccessEvent, RequestEvent } from "../core/ports/events.ts";
import type { HttpObserver } from "../http/limits.ts";
import type { CommandGroup } from "../redis/commands/table.ts";
import type { RedisObserver } from "../redis/connection.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for client requests: the coordinator, the HTTP and Redis servers, and the ACL. */


export const requestEvents: EventTable<RequestEvent, ReturnType<typeof requestMetrics>> = {
  put_finished: {
    count: ({ requests, durations }, { outcome, durationMs }) => {
      requests.inc({ operation: "put", outcome });
      durations.observe({ operation: "put" }, durationMs / 1_000);
    },
  },
  get_finished: {
    count: ({ requests, durations, siblings }, { outcome, durationMs, siblings: found }) => {
      requests.inc({ operation: "get", outcome });
      durations.observe({ operation: "get" }, durationMs / 1_000);
      if (outcome === "ok") siblings.observe(found);
    },
  },
  scan_page_finished: {
    count: ({ requests, durations, listed }, { outcome, durationMs, records }) => {
      requests.inc({ operation: "scan", outcome });
      durations.observe({ operation: "scan" }, durationMs / 1_000);
      listed.inc({ result: "shown" }, records);
    },
  },
  scan_record_reread: { count: ({ listed }) => listed.inc({ result: "reread" }) },
  request_forwarded: { count: ({ forwards }, { peerId }) => forwards.inc({ peer: peerId }) },
  request_failed_over: {
    count: ({ handOns }, { peerId }) => handOns.inc({ peer: peerId }),
    log: ({ peerId }) => ({
      level: "warn",
      message: `${nodeName(peerId)} did not answer a request in time; the next node was asked too`,
      throttleBy: peerId,
    }),
  },
  stale_epoch_rejected: { count: ({ stalePlans }, { peerId }) => stalePlans.inc({ peer: peerId }) },
  stale_ring_retried: { count: ({ replans }) => replans.inc() },
  write_missed: {
    count: ({ missed }, { peerId, outcome }) => missed.inc({ owner: peerId, outcome }),
    log: ({ peerId, outcome }) =>
      outcome === "marked"
        ? undefined
        : {
            level: "warn",
            message: `${nodeName(peerId)} missed a write, and no hint remembers it; anti-entropy will copy it`,
            throttleBy: `${peerId} ${outcome}`,
          },
  },
  fallback_used: {
    count: ({ standIns }, { peerId }) => standIns.inc({ owner: peerId }),
    log: ({ peerId, standInId }) => ({
      level: "warn",
      message: `${nodeName(peerId)} did not take a write in time; ${nodeName(standInId)} keeps it`,
      throttleBy: peerId,
    }),
  },
  hedge_sent: { count: ({ hedges }, { operation }) => hedges.inc({ operation }) },
  read_repaired: { count: ({ repairs }, { ok }) => repairs.inc({ result: ok ? "repaired" : "failed" }) },
  read_repair_dropped: {
    count: ({ repairs }) => repairs.inc({ result: "dropped" }),
    log: () => ({
      level: "warn",
      message: "a read repair was dropped, because too many were under way",
      throttleBy: "",
    }),
  },
};

const LISTED = "records in pages of scans; reread: the owners listed different ones";

export function requestMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    requests: counter(
      "dynamokv_coordinator_requests_total",
      "requests by outcome: ok or the error code; a delete or renewal counts as put, a page as scan",
      "operation",
      "outcome",
    ),
    durations: histogram(registry, {
      name: "dynamokv_coordinator_request_duration_seconds",
      help: "from the request to its outcome, without HTTP",
      label: { name: "operation", values: ["put", "get", "scan"] },
    }),
    siblings: histogram(registry, {
      name: "dynamokv_coordinator_get_siblings",
      help: "siblings in the answer to a get",
      buckets: [0, 1, 2, 5, 10, 50],
    }),
    listed: counter("dynamokv_coordinator_scanned_records_total", LISTED, "result"),
    forwards: counter(
      "dynamokv_coordinator_forwards_total",
      "requests passed to an owner, because this node does not own the key",
      "peer",
    ),
    handOns: counter(
      "dynamokv_coordinator_failovers_total",
      "requests also passed to the next node, because this peer did not answer",
      "peer",
    ),
    stalePlans: counter(
      "dynamokv_ring_stale_epoch_requests_total",
      "requests of this peer that were refused, because its ring was too old",
      "peer",
    ),
    replans: counter(
      "dynamokv_coordinator_stale_ring_retries_total",
      "requests that began again, because a replica had a later ring",
    ),
    missed: counter(
      "dynamokv_coordinator_missed_writes_total",
      "writes that this owner missed and no stand-in took",
      "owner",
      "outcome",
    ),
    standIns: counter(
      "dynamokv_coordinator_fallback_writes_total",
      "copies that a stand-in stored for this owner; the stand-in may be this node",
      "owner",
    ),
    hedges: counter(
      "dynamokv_coordinator_hedges_total",
      "requests also sent to one more replica, because one was silent",
      "operation",
    ),
    repairs: counter("dynamokv_coordinator_read_repairs_total", "stale replicas that gets found", "result"),
  };
}

/** Counts the events of the HTTP servers, and logs those that need attention. */
export function httpEvents(registry: Registry, log: Log, level: LogLevel = "info"): HttpObserver {
  const counter = countersIn(registry);
  const answers = counter("dynamokv_http_requests_total", "key-value requests answered", "method", "status");
  const durations = histogram(registry, {
    name: "dynamokv_http_request_duration_seconds",
    help: "from the end of the request's head to the answer, reading the body included",
    label: { name: "method", values: METHODS },
  });
  const shed = counter("dynamokv_http_requests_shed_total", "requests refused because of load", "reason");
  const anonymous = counter(
    "dynamokv_http_anonymous_requests_total",
    "requests of clients without credentials that were let in, those of Redis clients too",
  );
  const denied = counter(
    "dynamokv_http_requests_denied_total",
    "requests refused because of who sent them",
    "code",
  );
  const connections = counter(
    "dynamokv_http_connections_rejected_total",
    "connections that the node closed, on both ports",
    "code",
  );
  const opened = counter("dynamokv_http_connections_total", "new connections to the client port");
  const failures = counter(
    "dynamokv_http_handler_failures_total",
    "requests answered with 500: each is a bug",
  );
  return {
    answered: (method, status, durationMs, requestId) => {
      const label = METHODS.includes(method) ? method : "other";
      answers.inc({ method: label, status });
      durations.observe({ method: label }, durationMs / 1_000);
      // Avoid formatting a line for every request unless it will be logged.
      if (level !== "debug" || !requestId) return;
      const end = status === 0 ? "was given up" : `got ${status}`;
      const message = `${method} ${requestId} ${end} after ${Math.round(durationMs)} ms`;
      log({ level, event: "request_finished", message, requestId, method, status, durationMs });
    },
    shed: (reason) => shed.inc({ reason }),
    letInAnonymously: () => anonymous.inc(),
    denied: (code) => denied.inc({ code }),
    connected: () => opened.inc(),
    connectionRefused: (code) => connections.inc({ code }),
    handlerFailed: (error, requestId) => {
      failures.inc();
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

const GROUPS: readonly CommandGroup[] = [
  "read",
  "write",
  "expiry",
  "conditional",
  "database",
  "transaction",
  "other",
];

/** Counts the commands of Redis clients, and logs those that need attention. */
export function redisEvents(registry: Registry, log: Log, asks: UnservedAsks): RedisObserver {
  const counter = countersIn(registry);
  const commands = counter(
    "dynamokv_redis_commands_total",
    "commands of Redis clients; the outcome is ok, or the code of the error",
    "command",
    "outcome",
  );
  const durations = histogram(registry, {
    name: "dynamokv_redis_command_duration_seconds",
    help: "from the whole command to its answer",
    label: { name: "group", values: GROUPS },
  });
  const unsupported = counter(
    "dynamokv_redis_unsupported_total",
    "what applications ask for in vain",
    "command",
  );
  const refused = counter(
    "dynamokv_redis_connections_rejected_total",
    "connections of Redis clients that the node closed",
    "code",
  );
  return {
    answered: (command, outcome, durationMs, group) => {
      commands.inc({ command, outcome });
      durations.observe({ group }, durationMs / 1_000);
    },
    askedInVain: (command, client) => {
      unsupported.inc({ command: command.toLowerCase() });
      const message = `${client} asks for ${command}, which is not served`;
      const advice = "keep a Redis for this part of the application";
      if (asks.note(message, performance.now()))
        log({ level: "warn", event: "redis_unsupported", message, advice });
    },
    connectionRefused: (code) => refused.inc({ code }),
    commandFailed: (error, command) =>
      log({
        level: "error",
        event: "command_failed",
        message: `a ${command} of a Redis client failed because of a bug: ${String(error)}`,
        advice: "report this line",
        error,
      }),
  };
}

/** ACL events on this node. Denied requests are counted by the HTTP servers. */
export const accessEvents: EventTable<AccessEvent, undefined> = {
  acl_changed: {
    log: ({ version, anonymous, users }) => ({
      level: "info",
      message:
        `version ${version} of the access document counts now: ${counted(users, "user")}, ` +
        `and requests without credentials may ${MAY[anonymous] ?? anonymous}`,
    }),
  },
  acl_invalid: {
    log: ({ reason }) => ({
      level: "error",
      message: `this node lets no client in, because its access document is unusable: ${reason}`,
      advice:
        "it takes the document from the other nodes; if none has one, write it again with `dynamokv user`",
    }),
  },
  acl_save_failed: {
    log: ({ reason }) => ({
      level: "error",
      message: `this node cannot store the access document. After a restart, an earlier one counts until it meets another node: ${reason}`,
      advice: "check the volume: its space, and whether it is read-only",
      throttleBy: "",
    }),
  },
};

const MAY: Readonly<Record<string, string>> = { none: "do nothing", read: "read", write: "read and write" };

const HOUR_MS = 3_600_000;
const MAX_ASKS = 32;

/** The unsupported commands that Redis clients sent in the last hour, for `dynamokv doctor`. */
export class UnservedAsks {
  readonly #askedMs = new Map<string, { toldMs: number; lastMs: number }>();

  /** Records an occurrence. Returns whether to log it, which is at most once an hour. */
  note(text: string, nowMs: number): boolean {
    const known = this.#askedMs.get(text);
    if (known !== undefined && nowMs - known.toldMs < HOUR_MS) {
      known.lastMs = nowMs;
      return false;
    }
    if (known === undefined && this.recent(nowMs).length >= MAX_ASKS) return false;
    this.#askedMs.set(text, { toldMs: nowMs, lastMs: nowMs });
    return true;
  }

  recent(nowMs: number): string[] {
    for (const [text, { lastMs }] of this.#askedMs) if (nowMs - lastMs >= HOUR_MS) this.#askedMs.delete(text);
    return [...this.#askedMs.keys()];
  }
}
