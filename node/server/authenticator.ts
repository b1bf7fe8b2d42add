import { hash } from "node:crypto";
import { CLUSTER_USER, clusterPassword } from "../../common/api/credentials.ts";
import type { Access, SignedIn } from "../core/auth/acl.ts";

interface SignInDeps {
  readonly access: () => Access;
  /** The currently valid keys of the cluster secret. */
  readonly clusterKeys: () => readonly Uint8Array[];
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
  readonly observer: { letInAnonymously(): void };
}

/**
 * Results may be cached only this long, because the cluster secret can change without a change to the ACL.
 */
const REMEMBERED_MS = 60_000;

/** Verifies the passwords of HTTP and Redis clients against the ACL and the cluster secret. */
export class SignIns {
  readonly #parts: SignInDeps;

  constructor(parts: SignInDeps) {
    this.#parts = parts;
  }

  access(): Access {
    return this.#parts.access();
  }

  /** Counts an anonymous request, so that administrators can see the impact of disabling anonymous access. */
  letInAnonymously(): void {
    this.#parts.observer.letInAnonymously();
  }

  /**
   * Returns undefined if the user is unknown or the password is wrong or expired. A connection may cache the
   * result until it expires or the ACL changes.
   *
   * @param sha256 The hash of the password, in hex.
   */
  check(name: string, sha256: string): SignedIn | undefined {
    const found = this.#find(name, sha256);
    const untilMs = this.#parts.nowMs() + REMEMBERED_MS;
    return found === undefined ? undefined : { ...found, untilMs: Math.min(found.untilMs, untilMs) };
  }

  #find(name: string, sha256: string): SignedIn | undefined {
    const access = this.#parts.access();
    if (name !== CLUSTER_USER) return access.signIn(name, sha256, this.#parts.nowMs());
    const isRight = this.#parts.clusterKeys().some((key) => hashPassword(clusterPassword(key)) === sha256);
    return isRight ? { caller: access.cluster, untilMs: Infinity } : undefined;
  }
}

export function hashPassword(password: string | Uint8Array): string {
  return hash("sha256", password, "hex");
}
