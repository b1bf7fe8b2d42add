import { hash } from "node:crypto";
import { CLUSTER_USER, clusterPassword } from "../../common/api/credentials.ts";
import type { Access, Authentication } from "../core/auth/acl.ts";

interface AuthenticatorDeps {
  readonly access: () => Access;
  /** The currently valid keys of the cluster secret. */
  readonly clusterKeys: () => readonly Uint8Array[];
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
  readonly observer: { recordAnonymousAccess(): void };
}

/**
 * Results may be cached only this long, because the cluster secret can change without a change to the ACL.
 */
const MAX_CACHE_MS = 60_000;

/** Verifies the passwords of HTTP and Redis clients against the ACL and the cluster secret. */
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
