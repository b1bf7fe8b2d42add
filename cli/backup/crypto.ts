import { existsSync } from "node:fs";
import { open, readFile } from "node:fs/promises";
import {
  Decrypter as AgeDecrypter,
  Encrypter,
  generateX25519Identity,
  identityToRecipient,
} from "age-encryption";
import { DynamoError } from "../../client/errors.ts";
import { type Envelope, openEnvelope } from "./migrations/envelope-encryption.ts";

/**
 * The keys of encrypted backups. Each file of a backup is an age file (https://age-encryption.org/v1), and the keys
 * are age's X25519 keys, so `age` and `age-keygen` work with both. Creating a backup needs only the public keys.
 */

/** age has other kinds of public key too, but a restore could not use the private keys of all of them. */
export function isPublicKey(text: unknown): text is string {
  return typeof text === "string" && /^age1[02-9ac-hj-np-z]{58}$/.test(text);
}

/** Throws DynamoError invalid_argument if a public key is invalid. */
export function createEncrypter(publicKeys: readonly string[]): Encrypter {
  const encrypter = new Encrypter();
  for (const key of publicKeys) {
    try {
      if (!isPublicKey(key)) throw new TypeError("not an X25519 key");
      encrypter.addRecipient(key);
    } catch (cause) {
      const message = `invalid backup public key ${JSON.stringify(key)}; create one that starts with age1 with \`dynamokv backup key FILE\``;
      throw new DynamoError(message, { code: "invalid_argument", cause });
    }
  }
  return encrypter;
}

/**
 * Creates a private key file unless it already exists, and returns the public key. Rejects with DynamoError
 * invalid_argument if an existing file has no key that new backups can be encrypted to.
 */
export async function ensurePrivateKey(path: string): Promise<string> {
  if (!existsSync(path)) {
    // Sync the key to disk: if a power failure lost it, the backups made with it could not be read.
    const file = await open(path, "wx", 0o600);
    try {
      await file.writeFile(`${await generateX25519Identity()}\n`);
      await file.sync();
    } finally {
      await file.close();
    }
  }
  const { publicKey } = await readPrivateKey(path);
  if (isPublicKey(publicKey)) return publicKey;
  const message = `${path} is a PEM key, which can only decrypt the backups that were made with it. Keep it for those, and name a new file to create a key for new backups`;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/**
 * Resolves with undefined if the bytes were modified, or are encrypted to another key.
 *
 * @param name the name of the file, or "access" for the users
 */
export type Decrypter = (stored: Uint8Array, name: string) => Promise<Uint8Array | undefined>;

/**
 * Rejects with DynamoError invalid_argument unless the file contains one X25519 private key, apart from comments.
 *
 * @param envelope that of the backup to decrypt, if it has one
 */
export async function readPrivateKey(
  path: string,
  envelope?: Envelope,
): Promise<{ decrypter: Decrypter; publicKey: string }> {
  const invalid = (reason: string): DynamoError =>
    new DynamoError(`${path} is not a private key from \`dynamokv backup key\`: ${reason}`, {
      code: "invalid_argument",
    });
  const bytes = await readFile(path).catch((error: Error) => Promise.reject(invalid(error.message)));
  const text = new TextDecoder().decode(bytes);
  const pem = openEnvelope(text, envelope);
  if (pem !== undefined)
    return {
      publicKey: pem.publicKey,
      decrypter: (stored, name) => Promise.resolve(pem.decrypt(stored, name)),
    };
  const identity = text.replaceAll(/^#.*/gm, "").trim();
  // The library's error would quote the key.
  const publicKey = await identityToRecipient(identity).catch(() => undefined);
  if (!isPublicKey(publicKey))
    throw invalid("expected one valid line that starts with AGE-SECRET-KEY-1, in UTF-8 and not UTF-16");
  const age = new AgeDecrypter();
  age.addIdentity(identity);
  return { publicKey, decrypter: (stored) => age.decrypt(stored).catch(() => undefined) };
}

/** What a manifest or a segment says about its encryption. */
interface Encrypted {
  readonly id: string;
  readonly encryptedTo?: readonly string[] | undefined;
  readonly encryption?: Envelope | undefined;
}

/**
 * Resolves with undefined if no key file was given. Rejects with DynamoError invalid_argument if the key does not
 * match, or if the backup is not encrypted although the user expects it.
 */
export async function decrypterFor(
  { id, encryptedTo, encryption }: Encrypted,
  keyFile: string | undefined,
): Promise<Decrypter | undefined> {
  if (keyFile === undefined) return undefined;
  if (encryptedTo === undefined)
    throw new DynamoError(`backup ${id} is not encrypted; if you expect that, omit --key`, {
      code: "invalid_argument",
    });
  const { decrypter, publicKey } = await readPrivateKey(keyFile, encryption);
  if (encryptedTo.includes(publicKey)) return decrypter;
  const message = `wrong key: the backup was encrypted for ${encryptedTo.join(" or ")}, but this private key belongs to ${publicKey}`;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** Like `decrypterFor`, but also rejects if the backup is encrypted and no key file was given. */
export async function requireDecrypter(
  backup: Encrypted,
  keyFile: string | undefined,
): Promise<Decrypter | undefined> {
  const { id, encryptedTo } = backup;
  if (encryptedTo === undefined || keyFile !== undefined) return decrypterFor(backup, keyFile);
  const message = `${id} is encrypted; pass the private key for ${encryptedTo.join(" or ")} with --key`;
  throw new DynamoError(message, { code: "invalid_argument" });
}
