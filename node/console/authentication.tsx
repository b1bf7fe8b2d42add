import { fetchAccessAs } from "./api.tsx";
import { findPermissions } from "./permissions.ts";
import { currentToken, endSession, session } from "./session.tsx";

/** Has the node check credentials, and learns what they permit. */

/** Starts a session if the credentials belong to an administrator. Otherwise returns the reason. Never rejects. */
export async function signIn(user: string, password: string): Promise<string | undefined> {
  const basic = btoa(String.fromCodePoint(...new TextEncoder().encode(`${user}:${password}`)));
  const credentials = { authorization: `Basic ${basic}`, user };
  const rules = await fetchAccessAs(credentials);
  if (!("error" in rules)) session.value = { credentials, permissions: findPermissions(credentials, rules) };
  else if (rules.status === 401) return "Invalid user name or password.";
  else return rules.status === 403 ? `${user} is not an administrator.` : `${rules.error} Try again.`;
  return undefined;
}

/** The clock of the node, which decides whether a token has expired, may be slightly behind. */
const EXPIRY_MARGIN_MS = 1_000;

/**
 * Checks credentials that came from a link or from before a reload, and checks a token again when it expires.
 * Does nothing once they have been accepted. Never rejects.
 */
export async function verifySession(): Promise<void> {
  const { credentials, permissions } = session.value;
  if (credentials === undefined || permissions !== undefined) return;
  const rules = await fetchAccessAs(credentials);
  if (session.value.credentials !== credentials) return;
  if ("error" in rules) {
    if (rules.status === 403) endSession(credentials);
    return;
  }
  session.value = { credentials, permissions: findPermissions(credentials, rules) };
  const remainingMs = 1_000 * Number(currentToken()?.split(".")[1]) - Date.now();
  if (remainingMs > 0) setTimeout(() => void fetchAccessAs(credentials), remainingMs + EXPIRY_MARGIN_MS);
}
