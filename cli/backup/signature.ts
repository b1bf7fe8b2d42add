import { createPrivateKey, createPublicKey, hkdfSync, type KeyObject, sign, verify } from "node:crypto";

/**
 * Ed25519 signatures of manifests. A manifest has the SHA-256 of each file, so its signature authenticates the
 * entire backup. The key is derived from the cluster secret, so there is no other secret to manage.
 */

/** The PKCS #8 encoding of an Ed25519 private key, up to its 32-byte seed (RFC 8410 §7). */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b657004220420", "hex");

export class BackupSigner {
  readonly #privateKey: KeyObject;
  /** Base64 of the SPKI encoding, as `--signed-by` takes it. */
  readonly publicKey: string;

  /** @param secretKey one key of the cluster secret */
  constructor(secretKey: Uint8Array) {
    const seed = new Uint8Array(hkdfSync("sha256", secretKey, "", "dynamokv backup signature", 32));
    this.#privateKey = createPrivateKey({
      key: Buffer.concat([PKCS8_PREFIX, seed]),
      type: "pkcs8",
      format: "der",
    });
    this.publicKey = createPublicKey(this.#privateKey)
      .export({ type: "spki", format: "der" })
      .toString("base64");
  }

  sign(bytes: Uint8Array): Uint8Array {
    return sign(null, bytes, this.#privateKey);
  }
}

/** Whether the text is a public key as `BackupSigner` encodes it. */
export function isSigningKey(text: string): boolean {
  return /^MCowBQYDK2VwAyEA[A-Za-z0-9+/]{43}=$/.test(text);
}

/** @param publicKey must satisfy `isSigningKey` */
export function isValidSignature(bytes: Uint8Array, signature: Uint8Array, publicKey: string): boolean {
  const key = createPublicKey({ key: Buffer.from(publicKey, "base64"), type: "spki", format: "der" });
  return verify(null, bytes, key, signature);
}
