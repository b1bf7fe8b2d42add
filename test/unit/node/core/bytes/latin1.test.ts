import { expect } from "chai";
import { bytesOfLatin1, isLatin1Of, latin1Of } from "../../../../../node/core/bytes/latin1.ts";

describe("bytes as Latin-1", () => {
  it("come back as they were, with every value and at the greatest length", () => {
    for (const length of [0, 1, 256, 64 * 1024]) {
      const bytes = Uint8Array.from({ length }, (_, index) => index);
      const text = latin1Of(bytes);
      expect(text).to.equal(Buffer.from(bytes).toString("latin1"));
      expect(Buffer.compare(bytesOfLatin1(text), bytes)).to.equal(0);
      expect(isLatin1Of(text, bytes)).to.equal(true);
    }
  });

  it("differ from other, longer and shorter bytes", () => {
    for (const other of ["ac", "bb", "abc", "a", ""])
      expect(isLatin1Of("ab", Buffer.from(other)), other).to.equal(false);
  });
});
