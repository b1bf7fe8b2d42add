import { hash } from "node:crypto";
import { CLUSTER_USER, clusterPassword } from "../../common/api/credentials.ts";
import type { Access, SignedIn } from "../core/auth/acl.ts";

interface SignInDeps {
  readonly access: () => Access;
  /** The keys of the cluster secret that are valid now. */
  readonly clusterKeys: () => readonly Uint8Array[];
  /** Cluster time, in milliseconds since 1970. */
  readonly nowMs: () => number;
  readonly observer: { letInAnonymously(): void };
}

/** The cluster secret may change without the access document. So nothing is remembered for longer. */
const REMEMBERED_MS = 60_000;

/** Verifies the passwords of HTTP and Redis clients against the access document and the cluster secret. */
export class SignIns {
  readonly #parts: SignInDeps;

  constructor(parts: SignInDeps) {
    this.#parts = parts;
  }

  access(): Access {
    return this.#parts.access();
  }

  /** So that people see who would be shut out without anonymous access. */
  letInAnonymously(): void {
    this.#parts.observer.letInAnonymously();
  }

  /**
   * `sha256`: of the password, in hex. Undefined if the user or the password is unknown, or has ended. A
   * connection that has this answer checks again at `untilMs`, or when `access` changes.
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
