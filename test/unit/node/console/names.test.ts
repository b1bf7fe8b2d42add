import { expect } from "chai";
import { normalizeName } from "../../../../node/console/names.ts";

describe("console names", () => {
  it("have one encoding, which keeps every byte and cannot begin a query", () => {
    const names = ["a:b", "%61%3ab", "%c3%a9", "é", "%ff", "k?pr=0", "100%", "%2E%2e", "%2561"];
    expect(names.map(normalizeName).join(" ")).to.equal(
      "a%3Ab a%3Ab %C3%A9 %C3%A9 %FF k%3Fpr%3D0 100%25 .. %2561",
    );
  });
});
