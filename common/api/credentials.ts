import { createHmac, timingSafeEqual } from "node:crypto";

/**
 * The cluster secret's file format, and the credentials derived from the secret: the admin token, the
 * password of the built-in user, and console tokens. Any program that can read the secret can derive them, so
 * no other secret has to be distributed and the secret itself is never sent. Every key that the cluster still
 * accepts yields valid credentials.
 */

const ADMIN_TOKEN_LABEL = "dynamokv admin";

/**
 * Derives the bearer token that admin writes require, as 43 base64url characters. `secretKey` is one key of
 * the cluster secret.
 */
export function adminToken(secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(ADMIN_TOKEN_LABEL).digest("base64url");
}

/**
 * The built-in user, which has all permissions. The operator, backups and the CLI inside a pod authenticate
 * as this user, so they need nothing but the cluster secret.
 */
export const CLUSTER_USER = "cluster";
/** Not a valid user name, so admission control counts the holders of tokens separately from every client. */
export const TOKEN_HOLDER = "(console)";
const CLUSTER_USER_LABEL = "dynamokv user cluster";

/** Derives the password of CLUSTER_USER from one key of the cluster secret, as 43 base64url characters. */
export function clusterPassword(secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(CLUSTER_USER_LABEL).digest("base64url");
}

/** Passwords are stored with a fast hash, so they must be too long to guess. Shorter ones are rejected. */
export const MIN_PASSWORD_LENGTH = 32;

/**
 * Console tokens authenticate a user of the web console for a few hours. They are stateless, so any node can
 * verify them. The format is `<role>.<expiry>.<mac>`, where the expiry is in Unix seconds and the MAC covers
 * everything before it.
 */
const CONSOLE_LABEL = "dynamokv console";
export const CONSOLE_TOKEN_TTL_SECONDS = 8 * 60 * 60;

/**
 * `viewer` can read user data. `editor` can also use the console's actions: replace values, and add or remove
 * nodes. Everything else requires the admin token.
 */
export type Role = "viewer" | "editor";

/** `secretKey` is one key of the cluster secret. */
export function createConsoleToken(secretKey: Uint8Array, nowMs: number, role: Role): string {
  const payload = `${role}.${Math.floor(nowMs / 1_000) + CONSOLE_TOKEN_TTL_SECONDS}`;
  return `${payload}.${computeMac(payload, secretKey)}`;
}

/** Returns the token's role, or undefined if the token has expired or was not signed with this key. */
export function verifyConsoleToken(token: string, secretKey: Uint8Array, nowMs: number): Role | undefined {
  const [, payload, role, expiry, mac] = /^((viewer|editor)\.(\d{1,12}))\.([\w-]{43})$/.exec(token) ?? [];
  if (payload === undefined || mac === undefined || Number(expiry) * 1_000 <= nowMs) return undefined;
  return timingSafeEqual(Buffer.from(mac), Buffer.from(computeMac(payload, secretKey)))
    ? (role as Role)
    : undefined;
}

function computeMac(payload: string, secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(`${CONSOLE_LABEL} ${payload}`).digest("base64url");
}

/**
 * One key of the cluster secret, which authenticates peers, admin writes and contexts, and encrypts peer
 * traffic.
 *
 * The file has one key per line: `<id 0-255> <base64 of at least 16 bytes> [retired <ISO date>]`. `#` starts
 * a comment, and a line with only a key gets ID 1. The first key that is not retired is the signing key.
 * Retired keys are accepted for another 30 days, so a rotation invalidates neither connections nor the
 * contexts that clients hold.
 */
export interface SecretKey {
  /** 0–255. */
  readonly id: number;
  readonly bytes: Uint8Array;
  /** Unix time in milliseconds. Undefined unless the key is retired. */
  readonly retiredMs: number | undefined;
}

const MIN_KEY_BYTES = 16;
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;
const ISO_DATE = /^\d{4}-\d{2}-\d{2}(T\d{2}:\d{2}(:\d{2}(\.\d+)?)?(Z|[+-]\d{2}:\d{2}))?$/;

/** Returns the keys in file order, and every problem found with its line number. */
export function parseSecretKeys(text: string): { keys: SecretKey[]; problems: string[] } {
  const keys: SecretKey[] = [];
  const problems: string[] = [];
  const lineById = new Map<number, number>();
  text.split(/\r\n?|\n/).forEach((raw, index) => {
    // `trim` also removes a byte order mark.
    const line = raw.replace(/#.*/s, "").trim();
    if (line === "") return;
    const parsed = parseLine(line);
    if (typeof parsed === "string") {
      problems.push(`line ${index + 1}: ${parsed}`);
      return;
    }
    const earlierLine = lineById.get(parsed.id);
    if (earlierLine !== undefined)
      problems.push(`line ${index + 1}: key ID ${parsed.id} is already defined on line ${earlierLine}`);
    lineById.set(parsed.id, index + 1);
    keys.push(parsed);
  });
  if (problems.length === 0 && !keys.some((key) => key.retiredMs === undefined)) {
    problems.push("no active key (at least one key must not be `retired`)");
  }
  if (problems.length > 0 && text.includes("\0"))
    return { keys, problems: ["the file is UTF-16 or binary; it must be UTF-8 text"] };
  return { keys, problems };
}

/** Returns the contents of a secret file with a single key. `bytes` should be 32 random bytes. */
export function formatSecretFile(bytes: Uint8Array): string {
  return `1 ${Buffer.from(bytes).toString("base64")}\n`;
}

/** Returns the key or an error message. The message never includes key material. */
function parseLine(line: string): SecretKey | string {
  const words = line.split(/\s+/);
  const isBareKey = words.length === 1 && !/^\d{1,3}$/.test(line);
  const [idText, base64, retired, date, ...rest] = isBareKey ? ["1", line] : words;
  if (!/^\d{1,3}$/.test(idText!) || Number(idText) > 255) return "key ID must be an integer from 0 to 255";
  if (base64 === undefined) return "missing key after the key ID";
  if (!BASE64.test(base64)) return "key is not valid padded base64";
  const bytes = new Uint8Array(Buffer.from(base64, "base64"));
  if (bytes.length < MIN_KEY_BYTES)
    return `key is ${bytes.length} bytes long; at least ${MIN_KEY_BYTES} are required`;
  if (retired === undefined) return { id: Number(idText), bytes, retiredMs: undefined };
  if (retired !== "retired" || rest.length > 0) return "only `retired <ISO date>` may follow the key";
  const retiredMs = ISO_DATE.test(date ?? "") ? Date.parse(date!) : NaN;
  if (Number.isNaN(retiredMs)) return "`retired` requires an ISO date, such as 2026-01-31";
  return { id: Number(idText), bytes, retiredMs };
}
