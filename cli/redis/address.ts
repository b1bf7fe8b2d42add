import { readFileSync } from "node:fs";
import type { ConnectionOptions } from "node:tls";
import { UsageError } from "../io.ts";

/** Where a Redis server is, and how to log in. No error quotes the URL, because it may hold a password. */

export interface RedisAddress {
  readonly host: string;
  readonly port: number;
  readonly username: string | undefined;
  readonly password: string | undefined;
  /** Undefined for all databases. */
  readonly database: number | undefined;
  /** Undefined for plaintext. */
  readonly tls: ConnectionOptions | undefined;
}

export interface RedisTlsFlags {
  readonly redisCaFile?: string;
  readonly redisCertFile?: string;
  readonly redisKeyFile?: string;
}

/** Also true for a mistyped URL, which must not be printed as the name of a missing file. */
export function isUrl(argument: string): boolean {
  return /^rediss?:\/|:\/\//i.test(argument);
}

/** Throws UsageError. As for redis-cli, the password may be in REDISCLI_AUTH instead. */
export function parseAddress(text: string, flags: RedisTlsFlags): RedisAddress {
  const url = URL.parse(text);
  if (
    url === null ||
    !["redis:", "rediss:"].includes(url.protocol) ||
    url.hostname === "" ||
    !/^(?:\/\d{0,9})?$/.test(url.pathname + url.search + url.hash)
  )
    throw invalidUrl();
  const [username, password] = [url.username, url.password].map(decodePart);
  const secret = password ?? (process.env["REDISCLI_AUTH"] || undefined);
  return {
    host: url.hostname.replace(/^\[|\]$/g, ""),
    port: Number(url.port || 6379),
    // redis-cli takes a lone name for the password.
    ...(secret === undefined ? { username: undefined, password: username } : { username, password: secret }),
    database: url.pathname.length > 1 ? Number(url.pathname.slice(1)) : undefined,
    tls: readTlsFiles(url.protocol === "rediss:", flags),
  };
}

function decodePart(part: string): string | undefined {
  try {
    return decodeURIComponent(part) || undefined;
  } catch {
    throw invalidUrl();
  }
}

function invalidUrl(): UsageError {
  return new UsageError(
    "the URL must be redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS; percent-encode the " +
      "password, or put it in REDISCLI_AUTH",
  );
}

function readTlsFiles(isTls: boolean, flags: RedisTlsFlags): ConnectionOptions | undefined {
  const files = [flags.redisCaFile, flags.redisCertFile, flags.redisKeyFile];
  if (!isTls && files.some((file) => file !== undefined))
    throw new UsageError("certificates need a rediss:// URL, because redis:// is not encrypted");
  if ((flags.redisCertFile === undefined) !== (flags.redisKeyFile === undefined))
    throw new UsageError("pass both --redis-cert-file and --redis-key-file");
  const [ca, cert, key] = files.map((file) => (file === undefined ? undefined : readFileSync(file)));
  return isTls ? { ca, cert, key } : undefined;
}
