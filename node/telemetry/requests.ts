import type { Registry } from "prom-client";
import { pluralize, type Log, type LogLevel } from "../../common/log.ts";
import { counterFactory, Histogram, requestCounter } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { AclEvent, RequestEvent } from "../core/ports/events.ts";
import { SHED_MESSAGES } from "../core/requests/admission.ts";
import type { HttpObserver } from "../http/limits.ts";
import type { CommandGroup } from "../redis/commands/table.ts";
import type { RedisObserver } from "../redis/connection.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for client requests: the coordinator, the HTTP and Redis servers, and the ACL. */

export const requestEvents: EventTable<RequestEvent, ReturnType<typeof requestMetrics>> = {
  put_finished: {
    count: ({ countRequest, durations }, { result, durationMs }) => {
      countRequest("put", result);
      durations.observe(durationMs / 1_000, "put");
    },
  },
  get_finished: {
    count: ({ countRequest, durations, siblings }, { result, durationMs, siblings: siblingCount }) => {
      countRequest("get", result);
      durations.observe(durationMs / 1_000, "get");
      if (result === "ok") siblings.observe(siblingCount);
    },
  },
  scan_page_finished: {
    count: ({ countRequest, durations, scannedRecords }, { result, durationMs, records }) => {
      countRequest("scan", result);
      durations.observe(durationMs / 1_000, "scan");
      scannedRecords.inc({ result: "returned" }, records);
    },
  },
  range_read_finished: {
    count: ({ countRequest, durations, scannedRecords }, { result, durationMs, records }) => {
      countRequest("range", result);
      durations.observe(durationMs / 1_000, "range");
      scannedRecords.inc({ result: "returned" }, records);
    },
  },
  changes_page_finished: {
    count: ({ countRequest, durations, scannedRecords }, { result, durationMs, records }) => {
      countRequest("changes", result);
      durations.observe(durationMs / 1_000, "changes");
      scannedRecords.inc({ result: "returned" }, records);
    },
  },
  cursor_expired: {
    count: ({ expiredCursors }, { bucket }) => expiredCursors.inc({ bucket }),
    log: ({ bucket }) => ({
      level: "warn",
      message: `a consumer of the changes of bucket ${JSON.stringify(bucket)} must start again`,
      throttleBy: bucket,
    }),
  },
  scan_record_reread: { count: ({ scannedRecords }) => scannedRecords.inc({ result: "reread" }) },
  request_forwarded: { count: ({ forwards }, { peerId }) => forwards.inc({ peer: peerId }) },
  request_failed_over: {
    count: ({ failovers }, { peerId }) => failovers.inc({ peer: peerId }),
    log: ({ peerId }) => ({
      level: "warn",
      message: `a request forwarded to ${nodeName(peerId)} timed out; failing over to the next node`,
      throttleBy: peerId,
    }),
  },
  stale_epoch_rejected: {
    count: ({ staleEpochRequests }, { peerId }) => staleEpochRequests.inc({ peer: peerId }),
  },
  stale_ring_retried: { count: ({ staleRingRetries }) => staleRingRetries.inc() },
  write_missed: {
    count: ({ missed }, { peerId, result }) => missed.inc({ owner: peerId, result }),
    log: ({ peerId, result }) =>
      result === "hinted"
        ? undefined
        : {
            level: "warn",
            message: `${nodeName(peerId)} missed a write and no hint was stored; anti-entropy will repair it`,
            throttleBy: `${peerId} ${result}`,
          },
  },
  fallback_used: {
    count: ({ fallbackWrites }, { peerId }) => fallbackWrites.inc({ owner: peerId }),
    log: ({ peerId, fallbackId }) => ({
      level: "warn",
      message: `${nodeName(peerId)} did not acknowledge a write in time; ${nodeName(fallbackId)} holds a hint for it`,
      throttleBy: peerId,
    }),
  },
  hedge_sent: { count: ({ hedges }, { operation }) => hedges.inc({ operation }) },
  conditional_round_finished: { count: ({ rounds }, { result }) => rounds.inc({ result }) },
  read_repaired: { count: ({ repairs }, { ok }) => repairs.inc({ result: ok ? "repaired" : "failed" }) },
  read_repair_dropped: {
    count: ({ repairs }) => repairs.inc({ result: "dropped" }),
    log: () => ({
      level: "warn",
      message: "dropped a read repair because too many are in flight",
      throttleBy: "",
    }),
  },
  watch_subscription_dropped: {
    log: () => ({
      level: "warn",
      message:
        "too many of this node's keys are watched; changes to some of them are noticed up to 15 s late",
      action: "watch fewer keys, or add nodes",
      throttleBy: "",
    }),
  },
};

const SCANNED_RECORDS_HELP =
  "records in the pages of scans, ranges and change feeds; reread counts those on which the replicas disagreed";

export function requestMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    countRequest: requestCounter(
      registry,
      "dynamokv_coordinator_requests_total",
      "requests by result (ok or the error code); deletes, updates and renewals count as put, pages as scan, range or changes",
      "operation",
      "result",
    ),
    durations: new Histogram(registry, {
      name: "dynamokv_coordinator_request_duration_seconds",
      help: "request latency in the coordinator, excluding HTTP",
      label: { name: "operation", values: ["put", "get", "scan", "range", "changes"] },
    }),
    siblings: new Histogram(registry, {
      name: "dynamokv_coordinator_get_siblings",
      help: "siblings returned per get",
      buckets: [0, 1, 2, 5, 10, 50],
    }),
    scannedRecords: counter("dynamokv_coordinator_scanned_records_total", SCANNED_RECORDS_HELP, "result"),
    expiredCursors: counter(
      "dynamokv_changes_cursors_expired_total",
      "requests for the bucket's changes that failed with cursor_expired",
      "bucket",
    ),
    forwards: counter(
      "dynamokv_coordinator_forwards_total",
      "requests forwarded to an owner because this node does not own the key",
      "peer",
    ),
    failovers: counter(
      "dynamokv_coordinator_failovers_total",
      "requests that failed over to the next node because this peer did not respond",
      "peer",
    ),
    staleEpochRequests: counter(
      "dynamokv_ring_stale_epoch_requests_total",
      "requests from this peer that were rejected because of a stale ring epoch",
      "peer",
    ),
    staleRingRetries: counter(
      "dynamokv_coordinator_stale_ring_retries_total",
      "requests retried because a replica had a newer ring",
    ),
    missed: counter(
      "dynamokv_coordinator_missed_writes_total",
      "writes that this owner missed and no fallback node stored",
      "owner",
      "result",
    ),
    fallbackWrites: counter(
      "dynamokv_coordinator_fallback_writes_total",
      "writes stored for this owner by a fallback node, which may be this node",
      "owner",
    ),
    hedges: counter(
      "dynamokv_coordinator_hedges_total",
      "hedged requests sent to an additional replica because one was slow to respond",
      "operation",
    ),
    rounds: counter(
      "dynamokv_coordinator_conditional_rounds_total",
      "rounds of Paxos that this node has run for conditional requests",
      "result",
    ),
    repairs: counter("dynamokv_coordinator_read_repairs_total", "read repairs of stale replicas", "result"),
  };
}

/** Counts the events of the HTTP servers, and logs those that need attention. */
export function httpEvents(registry: Registry, log: Log, level: LogLevel = "info"): HttpObserver {
  const counter = counterFactory(registry);
  const countResponse = requestCounter(
    registry,
    "dynamokv_http_requests_total",
    "key-value requests completed",
    "method",
    "status",
  );
  const durations = new Histogram(registry, {
    name: "dynamokv_http_request_duration_seconds",
    help: "time from the end of the request headers to the response, including reading the body",
    label: { name: "method", values: METHODS },
  });
  const shed = counter("dynamokv_http_requests_shed_total", "requests shed because of overload", "reason");
  const anonymous = counter(
    "dynamokv_http_anonymous_requests_total",
    "unauthenticated requests that were allowed, including Redis commands",
  );
  const denied = counter(
    "dynamokv_http_requests_denied_total",
    "requests denied by authentication or authorization",
    "code",
  );
  // `rate()` misses the first increase of a series that did not exist before, and with it a short burst of errors.
  for (const method of METHODS) for (const status of [500, 503]) countResponse(method, status, 0);
  for (const reason of Object.keys(SHED_MESSAGES)) shed.inc({ reason }, 0);
  for (const code of ["unauthenticated", "forbidden"]) denied.inc({ code }, 0);
  const connections = counter(
    "dynamokv_http_connections_rejected_total",
    "connections closed by the node, on both ports",
    "code",
  );
  const opened = counter("dynamokv_http_connections_total", "connections accepted on the client port");
  const failures = counter(
    "dynamokv_http_handler_failures_total",
    "requests that failed with status 500, which indicates a bug",
  );
  return {
    responded: (method, status, durationMs, requestId) => {
      const label = METHODS.includes(method) ? method : "other";
      countResponse(label, status);
      if (durationMs !== undefined) durations.observe(durationMs / 1_000, label);
      // Avoid formatting a line for every request unless it will be logged.
      if (level !== "debug" || !requestId) return;
      const summary = status === 0 ? "was aborted" : `returned ${status}`;
      const duration = durationMs === undefined ? "watching" : `${Math.round(durationMs)} ms`;
      const message = `${method} ${requestId} ${summary} after ${duration}`;
      log({ level, event: "request_finished", message, requestId, method, status, durationMs });
    },
    shed: (reason) => shed.inc({ reason }),
    recordAnonymousAccess: () => anonymous.inc(),
    denied: (code) => denied.inc({ code }),
    connected: () => opened.inc(),
    connectionRejected: (code) => connections.inc({ code }),
    handlerFailed: (error, requestId) => {
      failures.inc();
      log({
        level: "error",
        event: "handler_failed",
        message: `request ${requestId} failed with an internal error: ${String(error)}`,
        action: "this is a bug; please report it",
        error,
        requestId,
      });
    },
  };
}

const METHODS: readonly string[] = ["GET", "PUT", "POST", "DELETE", "HEAD", "other"];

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
export function redisEvents(
  registry: Registry,
  log: Log,
  unsupportedCommands: UnsupportedCommands,
): RedisObserver {
  const counter = counterFactory(registry);
  const countCommand = requestCounter(
    registry,
    "dynamokv_redis_commands_total",
    "Redis commands by result (ok or the error code)",
    "command",
    "result",
  );
  const durations = new Histogram(registry, {
    name: "dynamokv_redis_command_duration_seconds",
    help: "time from receiving a complete command to its reply",
    label: { name: "group", values: GROUPS },
  });
  const rejected = counter(
    "dynamokv_redis_connections_rejected_total",
    "Redis client connections closed by the node",
    "code",
  );
  return {
    replied: (command, result, durationMs, group) => {
      countCommand(command, result);
      durations.observe(durationMs / 1_000, group);
    },
    unsupportedCommand: (command, reason, { userName, library }) => {
      // Only the log names the user, because the status can be read without credentials.
      const summary = `${command}${library === "" ? "" : ` from ${library}`} is ${reason}`;
      const message = userName === undefined ? summary : `user ${userName}: ${summary}`;
      const action = "see docs/redis.md, or keep using Redis for this part of the application";
      if (unsupportedCommands.record({ message, summary }, performance.now()))
        log({ level: "warn", event: "redis_unsupported", message, action });
    },
    connectionRejected: (code) => rejected.inc({ code }),
    commandFailed: (error, command) =>
      log({
        level: "error",
        event: "command_failed",
        message: `Redis command ${command} failed with an internal error: ${String(error)}`,
        action: "this is a bug; please report it",
        error,
      }),
  };
}

/** ACL events on this node. Denied requests are counted by the HTTP servers. */
export const accessEvents: EventTable<AclEvent, undefined> = {
  acl_changed: {
    log: ({ version, anonymous, users }) => ({
      level: "info",
      message:
        `applied ACL version ${version}: ${pluralize(users, "user")}, anonymous access: ` +
        (ANONYMOUS_ACCESS_LABELS[anonymous] ?? anonymous),
    }),
  },
  acl_conflict: {
    log: ({ settings }) => ({
      level: "warn",
      message:
        `concurrent ACL changes conflict for ${pluralize(settings.length, "setting")}, and the restrictions of ` +
        `all of them apply: ${settings.slice(0, 20).join(", ")}`,
      action: "check `dynamokv user list`, and repeat any change that is still needed",
    }),
  },
  acl_invalid: {
    log: ({ reason }) => ({
      level: "error",
      message: `denying all clients because the ACL is unusable: ${reason}`,
      action:
        "the node fetches the ACL from its peers; if none of them has it, recreate it with `dynamokv user`",
    }),
  },
  acl_save_failed: {
    log: ({ reason }) => ({
      level: "error",
      message:
        "cannot persist the ACL, so after a restart an older version applies until a peer is reached: " +
        reason,
      action: "check that the volume has free space and is writable",
      throttleBy: "",
    }),
  },
};

const ANONYMOUS_ACCESS_LABELS: Readonly<Record<string, string>> = {
  none: "none",
  read: "read",
  write: "read and write",
};

const HOUR_MS = 3_600_000;
const MAX_UNSUPPORTED_COMMANDS = 256;

/** The unsupported commands that Redis clients sent in the last hour, for `dynamokv doctor`. */
export class UnsupportedCommands {
  readonly #entries = new Map<string, { summary: string; loggedAtMs: number; lastSeenMs: number }>();

  /** Records an occurrence. Returns whether to log it, which is at most once an hour. */
  record({ message, summary }: { message: string; summary: string }, monotonicMs: number): boolean {
    const entry = this.#entries.get(message);
    if (entry !== undefined && monotonicMs - entry.loggedAtMs < HOUR_MS) {
      entry.lastSeenMs = monotonicMs;
      return false;
    }
    this.#expire(monotonicMs);
    if (entry === undefined && this.#entries.size >= MAX_UNSUPPORTED_COMMANDS) return false;
    this.#entries.set(message, { summary, loggedAtMs: monotonicMs, lastSeenMs: monotonicMs });
    return true;
  }

  /** Returns the distinct summaries. */
  recent(monotonicMs: number): string[] {
    this.#expire(monotonicMs);
    return [...new Set([...this.#entries.values()].map(({ summary }) => summary))];
  }

  #expire(monotonicMs: number): void {
    for (const [message, { lastSeenMs }] of this.#entries)
      if (monotonicMs - lastSeenMs >= HOUR_MS) this.#entries.delete(message);
  }
}
