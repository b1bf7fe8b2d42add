import { hash } from "node:crypto";
import { CLUSTER_USER, clusterPassword, MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import type { Access, Authentication } from "../core/auth/acl.ts";
import type { AuditLog } from "./audit-log.ts";

interface AuthenticatorDeps {
  readonly access: () => Access;
  /** The currently valid keys of the cluster secret. */
  readonly clusterKeys: () => readonly Uint8Array[];
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
  readonly observer: { recordAnonymousAccess(): void };
  readonly audit: Pick<AuditLog, "authenticationFailed">;
}

/**
 * Results may be cached only this long, because the cluster secret can change without a change to the ACL.
 */
const MAX_CACHE_MS = 60_000;

/** Verifies the passwords of clients and administrators against the ACL and the cluster secret. */
export class Authenticator {
  readonly #deps: AuthenticatorDeps;

  constructor(deps: AuthenticatorDeps) {
    this.#deps = deps;
  }

  access(): Access {
    return this.#deps.access();
  }

  /** Counts an anonymous request, so that administrators can see the impact of disabling anonymous access. */
  recordAnonymousAccess(): void {
    this.#deps.observer.recordAnonymousAccess();
  }

  /** Records a rejected client in the audit log. `name` is undefined if it sent no credentials. */
  recordFailure(listener: "client" | "redis", remote: string | undefined, name: string | undefined): void {
    const credential = name === undefined ? "none" : "password";
    const claimedUser = this.loggableName(name ?? "");
    this.#deps.audit.authenticationFailed({ listener, remote, credential, claimedUser });
  }

  /** Returns an unauthenticated user name, or undefined if it is malformed or could be a misplaced password. */
  loggableName(name: string): string | undefined {
    const isHarmless = name.length < MIN_PASSWORD_LENGTH && /^[\w.-]+$/.test(name);
    return isHarmless || this.#deps.access().hasUser(name) ? name : undefined;
  }

  /**
   * Returns undefined if the user is unknown or the password is wrong or expired. A connection may cache the
   * result until it expires or the ACL changes.
   *
   * @param sha256 The hash of the password, in hex.
   */
  check(name: string, sha256: string): Authentication | undefined {
    const user = this.#find(name, sha256);
    const untilMs = this.#deps.nowMs() + MAX_CACHE_MS;
    return user === undefined ? undefined : { ...user, untilMs: Math.min(user.untilMs, untilMs) };
  }

  #find(name: string, sha256: string): Authentication | undefined {
    const access = this.#deps.access();
    if (name !== CLUSTER_USER) return access.authenticate(name, sha256, this.#deps.nowMs());
    const isValid = this.#deps.clusterKeys().some((key) => hashPassword(clusterPassword(key)) === sha256);
    return isValid ? { principal: access.cluster, untilMs: Infinity } : undefined;
  }
}

export function hashPassword(password: string | Uint8Array): string {
  return hash("sha256", password, "hex");
}
