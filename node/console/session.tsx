import type { Permissions } from "./permissions.ts";
import { Store } from "./store.tsx";

/** Who is signed in. The credentials are in sessionStorage, and therefore last as long as the tab. */

export interface Credentials {
  /** The value of the Authorization header. */
  readonly authorization: string;
  /** Omitted for a token. */
  readonly user?: string;
}

interface Session {
  readonly credentials?: Credentials;
  /** Omitted until the node has accepted the credentials. */
  readonly permissions?: Permissions;
  /** Why the previous session ended, with commands between backticks. */
  readonly endReason?: string;
}

const STORAGE_KEY = "dynamokv-credentials";

const stored = sessionStorage.getItem(STORAGE_KEY);
export const session = new Store<Session>(
  stored === null ? {} : { credentials: JSON.parse(stored) as Credentials },
);
session.subscribe(({ credentials }) => {
  if (credentials === undefined) sessionStorage.removeItem(STORAGE_KEY);
  else sessionStorage.setItem(STORAGE_KEY, JSON.stringify(credentials));
});

/** Ends the session of credentials that the node has rejected, unless the user has signed in again since. */
export function endSession(rejected: Credentials): void {
  if (session.value.credentials !== rejected) return;
  const endReason =
    rejected.user === undefined
      ? "This link has expired or is not valid. Run `dynamokv console`, and open the new link in this tab."
      : "Your password is no longer valid. Sign in again.";
  session.value = { endReason };
}

/** The session's token. Undefined if the user has signed in with a password, or not at all. */
export function currentToken(): string | undefined {
  return /^Bearer (.*)$/.exec(session.value.credentials?.authorization ?? "")?.[1];
}
