import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  generateKeyPairSync,
  hkdfSync,
  type KeyObject,
  randomBytes,
} from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { DynamoError } from "../../client/errors.ts";

/**
 * Envelope encryption for backups. Each backup's files are encrypted with a new data key, and the manifest
 * stores that key wrapped for each recipient. Creating a backup therefore needs no secret, and does not allow
 * reading it later. A backup that was resumed has a data key for each run.
 *
 * Recipient keys are X25519, in PEM files that OpenSSL can read. A public key is written as a single token,
 * the middle line of its PEM file, so that it is easy to share.
 */

/** The encryption section of a manifest. */
export interface Encryption {
  readonly recipients: readonly Recipient[];
}

interface Recipient {
  /** The recipient's public key. */
  readonly to: string;
  /** The public half of an ephemeral key pair, whose private half is discarded. */
  readonly from: string;
  /** The data key in base64, encrypted with the shared secret of `to` and `from`. */
  readonly key: string;
}

const CIPHER = "aes-256-gcm";
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const PURPOSE = "dynamokv backup";

/** Encrypts and decrypts the files of one backup. */
export class BackupCipher {
  readonly #keys: readonly Uint8Array[];

  private constructor(keys: readonly Uint8Array[]) {
    this.#keys = keys;
  }

  /** Generates a new data key. Throws DynamoError invalid_argument if a public key is invalid. */
  static generate(publicKeys: readonly string[]): { cipher: BackupCipher; encryption: Encryption } {
    const key = randomBytes(KEY_BYTES);
    const recipients = publicKeys.map((to) => {
      const ephemeral = generateKeyPairSync("x25519");
      const from = encodePublicKey(ephemeral.publicKey);
      const wrappingKey = deriveWrappingKey(
        { ownKey: ephemeral.privateKey, peerKey: parsePublicKey(to) },
        { from, to },
      );
      return { to, from, key: aeadEncrypt(wrappingKey, key, PURPOSE).toString("base64") };
    });
    return { cipher: new BackupCipher([key]), encryption: { recipients } };
  }

  /** Throws DynamoError invalid_argument if the backup was not encrypted for this key. */
  static of({ recipients }: Encryption, privateKey: KeyObject): BackupCipher {
    const publicKey = encodePublicKey(privateKey);
    const own = recipients.filter(({ to }) => to === publicKey);
    if (own.length === 0) {
      const message = `wrong key: the backup was encrypted for ${formatRecipients({ recipients })}, but this private key belongs to ${publicKey}`;
      throw new DynamoError(message, { code: "invalid_argument" });
    }
    const keys = own.map((recipient) => {
      const peerKey = parsePublicKey(recipient.from);
      const wrappingKey = deriveWrappingKey({ ownKey: privateKey, peerKey }, recipient);
      return aeadDecrypt(wrappingKey, Buffer.from(recipient.key, "base64"), PURPOSE);
    });
    if (keys.every((key) => key !== undefined)) return new BackupCipher(keys);
    throw new DynamoError("the manifest is corrupt: cannot decrypt the data key", {
      code: "invalid_argument",
    });
  }

  /** @param name the file name, which is authenticated so that the content cannot be moved to another file */
  encrypt(name: string, bytes: Uint8Array): Uint8Array {
    return aeadEncrypt(this.#keys[0]!, bytes, name);
  }

  /** Returns undefined if the content was modified or was encrypted under another name. */
  decrypt(name: string, bytes: Uint8Array): Uint8Array | undefined {
    for (const key of this.#keys) {
      const decrypted = aeadDecrypt(key, bytes, name);
      if (decrypted !== undefined) return decrypted;
    }
    return undefined;
  }
}

export function formatRecipients({ recipients }: Encryption): string {
  return [...new Set(recipients.map(({ to }) => to))].join(" or ");
}

function deriveWrappingKey(
  { ownKey, peerKey }: { ownKey: KeyObject; peerKey: KeyObject },
  { from, to }: Pick<Recipient, "from" | "to">,
): Uint8Array {
  const secret = diffieHellman({ privateKey: ownKey, publicKey: peerKey });
  return new Uint8Array(hkdfSync("sha256", secret, `${from} ${to}`, PURPOSE, KEY_BYTES));
}

/** Returns the nonce, the ciphertext, and the tag that authenticates them and `associatedData`. */
function aeadEncrypt(key: Uint8Array, bytes: Uint8Array, associatedData: string): Buffer {
  const nonce = randomBytes(NONCE_BYTES);
  const cipher = createCipheriv(CIPHER, key, nonce, { authTagLength: TAG_BYTES });
  cipher.setAAD(Buffer.from(associatedData));
  return Buffer.concat([nonce, cipher.update(bytes), cipher.final(), cipher.getAuthTag()]);
}

function aeadDecrypt(key: Uint8Array, bytes: Uint8Array, associatedData: string): Uint8Array | undefined {
  if (bytes.length < NONCE_BYTES + TAG_BYTES) return undefined;
  const end = bytes.length - TAG_BYTES;
  const cipher = createDecipheriv(CIPHER, key, bytes.subarray(0, NONCE_BYTES), { authTagLength: TAG_BYTES });
  cipher.setAAD(Buffer.from(associatedData));
  cipher.setAuthTag(bytes.subarray(end));
  try {
    return Buffer.concat([cipher.update(bytes.subarray(NONCE_BYTES, end)), cipher.final()]);
  } catch {
    return undefined;
  }
}

/** Creates a private key file unless it already exists, and returns the public key. */
export async function ensurePrivateKey(path: string): Promise<string> {
  if (!existsSync(path)) {
    const { privateKey } = generateKeyPairSync("x25519");
    // Sync the key to disk: if a power failure lost it, the backups made with it could not be read.
    const file = await open(path, "wx", 0o600);
    try {
      await file.writeFile(privateKey.export({ type: "pkcs8", format: "pem" }));
      await file.sync();
    } finally {
      await file.close();
    }
  }
  return encodePublicKey(readPrivateKey(path));
}

/** Throws DynamoError invalid_argument if the file does not contain an X25519 private key. */
export function readPrivateKey(path: string): KeyObject {
  try {
    const key = createPrivateKey(readFileSync(path));
    if (key.asymmetricKeyType === "x25519") return key;
    throw new TypeError(`unexpected key type ${key.asymmetricKeyType}`);
  } catch (cause) {
    const message = `${path} is not a private key from \`dynamokv backup key\`: ${(cause as Error).message}`;
    throw new DynamoError(message, { code: "invalid_argument", cause });
  }
}

/** Throws DynamoError invalid_argument unless the text is an encoded X25519 public key. */
function parsePublicKey(text: string): KeyObject {
  try {
    const key = createPublicKey({ key: Buffer.from(text, "base64"), type: "spki", format: "der" });
    if (key.asymmetricKeyType === "x25519" && encodePublicKey(key) === text) return key;
  } catch {
    // Fall through to the same error as for a wrong key type.
  }
  const message = `invalid backup public key ${JSON.stringify(text)}; create one with \`dynamokv backup key FILE\``;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** @param key a public key, or a private key to derive it from */
export function encodePublicKey(key: KeyObject): string {
  const publicKey = key.type === "private" ? createPublicKey(key) : key;
  return publicKey.export({ type: "spki", format: "der" }).toString("base64");
}
