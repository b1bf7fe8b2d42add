import { createHmac, timingSafeEqual } from "node:crypto";

/**
 * The token that admin writes must show, as `Authorization: Bearer <token>`. It is derived from the cluster
 * secret. So every program that may read the secret can make it, such as the operator, or the CLI on a node's
 * machine. No other secret must be given out. The cluster secret itself is never sent. Every key that the
 * cluster still accepts gives a valid token.
 */
const ADMIN_TOKEN_LABEL = "dynamokv admin";

/** 43 characters of base64url. `secretKey`: the bytes of one cluster key. */
export function adminToken(secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(ADMIN_TOKEN_LABEL).digest("base64url");
}

/**
 * The user that always exists and may do everything. Its password is derived from the cluster secret, as the
 * admin token is (credentials.ts). So programs that may read the secret need no other password: the operator,
 * backups, and the command line inside a pod. Every key that the cluster still accepts gives a valid one.
 */
export const CLUSTER_USER = "cluster";
const CLUSTER_USER_LABEL = "dynamokv user cluster";

/** 43 characters of base64url. `secretKey`: the bytes of one cluster key. */
export function clusterPassword(secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(CLUSTER_USER_LABEL).digest("base64url");
}

/** Passwords are hashed fast, so they must be too long to be guessed. A shorter one is never accepted. */
export const MIN_PASSWORD_LENGTH = 32;

/**
 * What a person signs in to the web console with, for some hours. It is made from the cluster secret, so
 * every node can check it and none stores it.
 *
 * The form is `<role>.<end>.<mac>`: the end in seconds since 1970, and a keyed hash of what is before it.
 */
const CONSOLE_LABEL = "dynamokv console";
export const SIGN_IN_SECONDS = 8 * 60 * 60;

/**
 * `view` shows users' data. `act` can also do what the console offers: replace values, and let nodes join and
 * leave. Everything else needs the token of the cluster (credentials.ts).
 */
export type Role = "view" | "act";

/** `secretKey`: the bytes of one cluster key. */
export function signIn(secretKey: Uint8Array, nowMs: number, role: Role): string {
  const said = `${role}.${Math.floor(nowMs / 1_000) + SIGN_IN_SECONDS}`;
  return `${said}.${macOf(said, secretKey)}`;
}

/** Undefined if the token was not made with this key, or is over. */
export function signedInAs(token: string, secretKey: Uint8Array, nowMs: number): Role | undefined {
  const [, said, role, end, mac] = /^((view|act)\.(\d{1,12}))\.([\w-]{43})$/.exec(token) ?? [];
  if (said === undefined || mac === undefined || Number(end) * 1_000 <= nowMs) return undefined;
  return timingSafeEqual(Buffer.from(mac), Buffer.from(macOf(said, secretKey))) ? (role as Role) : undefined;
}

function macOf(said: string, secretKey: Uint8Array): string {
  return createHmac("sha256", secretKey).update(`${CONSOLE_LABEL} ${said}`).digest("base64url");
}

/**
 * The secret that the members of a cluster share. It authenticates peers, admin writes and context tags, and
 * encrypts what peers say.
 * Each line has one key: `<id 0-255> <base64 of at least 16 bytes> [retired <ISO date>]`. `#` begins a
 * comment. If a line has only the key, its id is 1.
 * The first key that is not retired makes new proofs and tags. Retired keys still verify for 30 days. So a
 * rotation breaks neither connections nor the contexts that clients hold.
 */
export interface SecretKey {
  /** 0–255. */
  readonly id: number;
  readonly bytes: Uint8Array;
  /** Milliseconds since 1970. Undefined while the key is in use. */
  readonly retiredMs: number | undefined;
}

const MIN_KEY_BYTES = 16;
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;
const ISO_DATE = /^\d{4}-\d{2}-\d{2}(T\d{2}:\d{2}(:\d{2}(\.\d+)?)?(Z|[+-]\d{2}:\d{2}))?$/;

/** All keys in the order of the file, and every problem with its line. */
export function parseSecretKeys(text: string): { keys: SecretKey[]; problems: string[] } {
  const keys: SecretKey[] = [];
  const problems: string[] = [];
  const lineOfId = new Map<number, number>();
  text.split("\n").forEach((raw, index) => {
    const line = raw.replace(/#.*$/, "").trim();
    if (line === "") return;
    const parsed = parseLine(line);
    if (typeof parsed === "string") {
      problems.push(`line ${index + 1}: ${parsed}`);
      return;
    }
    const earlier = lineOfId.get(parsed.id);
    if (earlier !== undefined)
      problems.push(`line ${index + 1}: key id ${parsed.id} was given on line ${earlier}`);
    lineOfId.set(parsed.id, index + 1);
    keys.push(parsed);
  });
  if (problems.length === 0 && !keys.some((key) => key.retiredMs === undefined)) {
    problems.push("no key in use (give at least one line without `retired`)");
  }
  return { keys, problems };
}

/** The text of a file with one key. `bytes`: 32 random ones. */
export function secretFileText(bytes: Uint8Array): string {
  return `1 ${Buffer.from(bytes).toString("base64")}\n`;
}

/** The key, or what is wrong with the line. The text never quotes the key's bytes. */
function parseLine(line: string): SecretKey | string {
  const words = line.split(/\s+/);
  const isKeyAlone = words.length === 1 && !/^\d{1,3}$/.test(line);
  const [idText, base64, retired, date, ...rest] = isKeyAlone ? ["1", line] : words;
  if (!/^\d{1,3}$/.test(idText!) || Number(idText) > 255) return "the key id must be a number from 0 to 255";
  if (base64 === undefined) return "the key is missing after its id";
  if (!BASE64.test(base64)) return "the key is not base64 (with padding)";
  const bytes = new Uint8Array(Buffer.from(base64, "base64"));
  if (bytes.length < MIN_KEY_BYTES)
    return `the key has ${bytes.length} bytes, at least ${MIN_KEY_BYTES} are needed`;
  if (retired === undefined) return { id: Number(idText), bytes, retiredMs: undefined };
  if (retired !== "retired" || rest.length > 0) return "after the key only `retired <ISO date>` may follow";
  const retiredMs = ISO_DATE.test(date ?? "") ? Date.parse(date!) : NaN;
  if (Number.isNaN(retiredMs)) return "`retired` needs an ISO date, such as 2026-01-31";
  return { id: Number(idText), bytes, retiredMs };
}
