import { generateKeyPairSync } from "node:crypto";
import { expect } from "chai";
import { BackupCipher, shownPublicKey } from "../../../../cli/backup/crypto.ts";

describe("the encryption of a backup", () => {
  const owner = generateKeyPairSync("x25519");
  const { cipher, encryption } = BackupCipher.forNew([shownPublicKey(owner.publicKey)]);
  const text = Buffer.from("some values");

  it("the owner of the key reads what was encrypted", () => {
    const bytes = cipher.encrypt("a", text);
    expect(Buffer.from(bytes).includes(text)).to.equal(false);
    expect(BackupCipher.of(encryption, owner.privateKey).decrypt("a", bytes)).to.deep.equal(text);
  });

  it("a changed byte, another name and a cut end are found", () => {
    const bytes = cipher.encrypt("a", text);
    const changed = Uint8Array.from(bytes);
    changed[15]! ^= 1;
    const answers = [
      cipher.decrypt("a", changed),
      cipher.decrypt("b", bytes),
      cipher.decrypt("a", bytes.subarray(0, 20)),
      cipher.decrypt("a", bytes.subarray(0, bytes.length - 1)),
    ];
    expect(answers).to.deep.equal([undefined, undefined, undefined, undefined]);
  });

  it("each backup has another key, and each file another beginning", () => {
    const other = BackupCipher.forNew([shownPublicKey(owner.publicKey)]).cipher;
    expect(other.decrypt("a", cipher.encrypt("a", text))).to.equal(undefined);
    expect(cipher.encrypt("a", text)).not.to.deep.equal(cipher.encrypt("a", text));
  });

  it("a damaged manifest is named", () => {
    const [recipient] = encryption.recipients;
    const damaged = { recipients: [{ ...recipient!, key: Buffer.alloc(60).toString("base64") }] };
    expect(() => BackupCipher.of(damaged, owner.privateKey)).to.throw("the manifest is damaged");
  });
});
