import { generateKeyPairSync } from "node:crypto";
import { expect } from "chai";
import { BackupCipher, encodePublicKey } from "../../../../cli/backup/crypto.ts";

describe("backup encryption", () => {
  const owner = generateKeyPairSync("x25519");
  const { cipher, encryption } = BackupCipher.generate([encodePublicKey(owner.publicKey)]);
  const text = Buffer.from("some values");

  it("decrypts with the recipient's private key", () => {
    const bytes = cipher.encrypt("a", text);
    expect(Buffer.from(bytes).includes(text)).to.equal(false);
    expect(BackupCipher.of(encryption, owner.privateKey).decrypt("a", bytes)).to.deep.equal(text);
  });

  it("detects a modified byte, a different file name and truncation", () => {
    const bytes = cipher.encrypt("a", text);
    const changed = Uint8Array.from(bytes);
    changed[15]! ^= 1;
    const results = [
      cipher.decrypt("a", changed),
      cipher.decrypt("b", bytes),
      cipher.decrypt("a", bytes.subarray(0, 20)),
      cipher.decrypt("a", bytes.subarray(0, bytes.length - 1)),
    ];
    expect(results).to.deep.equal([undefined, undefined, undefined, undefined]);
  });

  it("uses a new key for each backup and a new nonce for each file", () => {
    const other = BackupCipher.generate([encodePublicKey(owner.publicKey)]).cipher;
    expect(other.decrypt("a", cipher.encrypt("a", text))).to.equal(undefined);
    expect(cipher.encrypt("a", text)).not.to.deep.equal(cipher.encrypt("a", text));
  });

  it("reports a corrupt manifest", () => {
    const [recipient] = encryption.recipients;
    const corrupt = { recipients: [{ ...recipient!, key: Buffer.alloc(60).toString("base64") }] };
    expect(() => BackupCipher.of(corrupt, owner.privateKey)).to.throw("the manifest is corrupt");
  });
});
