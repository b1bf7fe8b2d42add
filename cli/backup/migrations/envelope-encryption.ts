import { createDecipheriv, createPrivateKey, createPublicKey, diffieHellman, hkdfSync } from "node:crypto";
import type { KeyObject } from "node:crypto";
import { isObject } from "../../../client/http.ts";

/**
 * The frozen reader of the encryption that backups had before age (commit cf9d778e). Do not change what it accepts.
 *
 * Each run of a backup encrypted its files with a data key of its own, and wrapped that key for each recipient. A
 * private key is an X25519 key in PEM, and a public key is the base64 of its SPKI encoding.
 */

/** The field `encryption` of a manifest or a checkpoint. */
export interface Envelope {
  readonly recipients: readonly Recipient[];
}

interface Recipient {
  /** The recipient's public key. */
  readonly to: string;
  /** An ephemeral public key. */
  readonly from: string;
  /** The wrapped data key, in base64. */
  readonly key: string;
}

const PUBLIC_KEY = /^MCowBQYDK2VuAyEA[A-Za-z0-9+/]{43}=$/;
const PURPOSE = "dynamokv backup";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

export function isEnvelope(value: unknown): value is Envelope {
  const recipients = isObject(value) ? value["recipients"] : undefined;
  const isKey = (text: unknown): boolean => typeof text === "string" && PUBLIC_KEY.test(text);
  const isRecipient = (each: unknown): boolean =>
    isObject(each) && isKey(each["to"]) && isKey(each["from"]) && typeof each["key"] === "string";
  return Array.isArray(recipients) && recipients.every(isRecipient);
}

/** Adds `encryptedTo` to a manifest or a checkpoint that has an envelope, so that it counts as encrypted. */
export function withEncryptedTo<T extends { readonly encryption?: Envelope | undefined }>(stored: T): T {
  if (stored.encryption === undefined) return stored;
  return { ...stored, encryptedTo: [...new Set(stored.encryption.recipients.map(({ to }) => to))] };
}

/**
 * Returns undefined unless `pem` is an X25519 private key. `decrypt` takes the name that was authenticated with the
 * bytes, and returns undefined if either was modified or if the envelope has no data key for this private key.
 */
export function openEnvelope(
  pem: string,
  envelope: Envelope | undefined,
): { publicKey: string; decrypt: (stored: Uint8Array, name: string) => Uint8Array | undefined } | undefined {
  const privateKey = attempt(() => createPrivateKey(pem));
  if (privateKey?.asymmetricKeyType !== "x25519") return undefined;
  const publicKey = createPublicKey(privateKey).export({ type: "spki", format: "der" }).toString("base64");
  const dataKeys = (envelope?.recipients ?? [])
    .filter(({ to }) => to === publicKey)
    .flatMap((recipient) => attempt(() => unwrap(recipient, privateKey)) ?? []);
  const decrypt = (stored: Uint8Array, name: string): Uint8Array | undefined =>
    dataKeys.map((key) => attempt(() => decryptGcm(key, stored, name))).find((bytes) => bytes !== undefined);
  return { publicKey, decrypt };
}

function unwrap({ to, from, key }: Recipient, privateKey: KeyObject): Uint8Array {
  const publicKey = createPublicKey({ key: Buffer.from(from, "base64"), type: "spki", format: "der" });
  const secret = diffieHellman({ privateKey, publicKey });
  const wrappingKey = new Uint8Array(hkdfSync("sha256", secret, `${from} ${to}`, PURPOSE, 32));
  return decryptGcm(wrappingKey, Buffer.from(key, "base64"), PURPOSE);
}

/** `stored` is the nonce, the ciphertext and the tag. Throws unless they and `associatedData` are authentic. */
function decryptGcm(key: Uint8Array, stored: Uint8Array, associatedData: string): Uint8Array {
  const nonce = stored.subarray(0, NONCE_BYTES);
  const decipher = createDecipheriv("aes-256-gcm", key, nonce, { authTagLength: TAG_BYTES });
  decipher.setAAD(Buffer.from(associatedData)).setAuthTag(stored.subarray(-TAG_BYTES));
  return Buffer.concat([decipher.update(stored.subarray(NONCE_BYTES, -TAG_BYTES)), decipher.final()]);
}

/** node:crypto reports a malformed key and a wrong tag only by throwing. */
function attempt<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch {
    return undefined;
  }
}
