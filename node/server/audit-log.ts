import { type Log, pluralize } from "../../common/log.ts";

/**
 * The audit log: administrative actions, failed authentications and mass deletes, as lines with `"audit": true` in the node's
 * log. docs/security.md#the-audit-log describes the fields.
 *
 * Invariant: an administrator's entries are never rate-limited. All others are, because anyone who reaches a
 * port can cause them, and every dropped entry is counted in an `audit_entries_dropped` line.
 */

/** Who made a request, and from where. No field may contain a password, a hash, a token, a key or a value. */
export interface AuditSubject {
  readonly listener: "client" | "redis" | "admin" | "peer";
  /** The address at the other end of the connection. Undefined if it was reset before that could be read. */
  readonly remote: string | undefined;
  /** What the caller presented, whether or not it was valid. */
  readonly credential: "none" | "password" | "cluster_secret" | "console_token";
  /** The authenticated user. It is `cluster` for everything that is derived from the cluster secret. */
  readonly user?: string | undefined;
  /** The name that came with an invalid password; see `Authenticator.loggableName`. */
  readonly claimedUser?: string | undefined;
}

/** A request to the admin port. */
export interface AuditedRequest extends AuditSubject {
  readonly method: string;
  readonly path: string;
  /** Undefined if the client disconnected before the response. */
  readonly status: number | undefined;
  readonly requestId: string | undefined;
  readonly details: object | undefined;
}

/** Many deletes of one user in one bucket (mass-deletes.ts). */
export interface MassDelete extends Pick<AuditSubject, "user" | "remote"> {
  readonly listener: AuditSubject["listener"] | undefined;
  /** The addresses that have sent fewer of the deletes than `remote`. */
  readonly otherRemotes: readonly (string | undefined)[] | undefined;
  /** Percent-encoded. Undefined for several buckets. */
  readonly bucket: string | undefined;
  readonly deletes: number;
  readonly cause: "flush" | undefined;
  /** Cluster times in ISO 8601. */
  readonly firstDeleteAt: string;
  readonly lastDeleteAt: string;
}

const WINDOW_MS = 60_000;
/** Per window, for each user, or for each address if there is none. */
export const MAX_ENTRIES_PER_SOURCE = 60;
/** Per window, for all addresses together. */
export const MAX_UNAUTHENTICATED_ENTRIES = 600;
const MAX_REPORTED_SOURCES = 10;

export class AuditLog {
  readonly #log: Log;
  /** The entries of the current window by source, including dropped ones. */
  readonly #sources = new Map<string, { logged: number; dropped: number }>();
  #unauthenticated = 0;
  #dropped = 0;
  #windowTimer: NodeJS.Timeout | undefined;

  constructor(log: Log) {
    this.#log = log;
  }

  authenticationFailed(entry: AuditSubject | AuditedRequest): void {
    if (!this.#admit(entry)) return;
    const { listener, remote = "an unknown address", claimedUser } = entry;
    const subject = claimedUser === undefined ? "" : ` as ${claimedUser}`;
    const message = `authentication${subject} from ${remote} failed on the ${listener} port`;
    const fields = { audit: true, outcome: "denied", ...entry } as const;
    this.#log({ level: "warn", event: "authentication_failed", message, ...fields });
  }

  adminRequest(entry: AuditedRequest, { isAdministrator }: { readonly isAdministrator: boolean }): void {
    if (!isAdministrator && !this.#admit(entry)) return;
    const { method, path, user = "an anonymous client", remote = "an unknown address", status } = entry;
    const outcome = outcomeOf(status);
    const level = outcome === "allowed" ? "info" : "warn";
    const message = `${method} ${path} by ${user} from ${remote}: ${outcome}`;
    this.#log({ level, event: "admin_request", message, audit: true, outcome, ...entry });
  }

  /** These have limits of their own, so that other entries cannot crowd them out. */
  keysDeleted(entry: MassDelete): void {
    const { user = "an anonymous client", remote = "an unknown address", bucket, deletes } = entry;
    if (!this.#admit({ user: `${user} (deletes)`, remote })) return;
    const place = bucket === undefined ? "several buckets" : `bucket ${bucket}`;
    const message = `${user} from ${remote} deleted ${pluralize(deletes, "key")} in ${place}`;
    this.#log({ level: "info", event: "keys_deleted", message, audit: true, ...entry });
  }

  /** Ends the current window and reports the entries that it dropped. Call this at shutdown too. */
  flush(): void {
    if (this.#dropped > 0) {
      const bySource = [...this.#sources]
        .map(([source, { dropped }]) => ({ source, entries: dropped }))
        .filter(({ entries }) => entries > 0)
        .sort((a, b) => b.entries - a.entries);
      this.#log({
        level: "warn",
        event: "audit_entries_dropped",
        message: `dropped ${pluralize(this.#dropped, "audit entry", "audit entries")} that exceeded the rate limit`,
        audit: true,
        entries: this.#dropped,
        sources: bySource.slice(0, MAX_REPORTED_SOURCES),
      });
    }
    clearTimeout(this.#windowTimer);
    this.#windowTimer = undefined;
    this.#sources.clear();
    this.#unauthenticated = this.#dropped = 0;
  }

  /** Only a source with a logged entry is remembered, so the limits bound memory too. */
  #admit({ user, remote = "unknown" }: Pick<AuditSubject, "user" | "remote">): boolean {
    this.#windowTimer ??= setTimeout(() => this.flush(), WINDOW_MS).unref();
    const source = user === undefined ? remote : `user ${user}`;
    const counts = this.#sources.get(source) ?? { logged: 0, dropped: 0 };
    const isFull = user === undefined && this.#unauthenticated >= MAX_UNAUTHENTICATED_ENTRIES;
    if (isFull || counts.logged >= MAX_ENTRIES_PER_SOURCE) {
      counts.dropped += 1;
      this.#dropped += 1;
      return false;
    }
    counts.logged += 1;
    if (user === undefined) this.#unauthenticated += 1;
    this.#sources.set(source, counts);
    return true;
  }
}

function outcomeOf(status: number | undefined): "allowed" | "denied" | "failed" | "unknown" {
  if (status === undefined) return "unknown";
  if (status === 401 || status === 403) return "denied";
  return status < 400 ? "allowed" : "failed";
}
