import { expect } from "chai";
import * as fc from "fast-check";
import { parseQuantity } from "../../../../operator/api/quantity.ts";
import { quotaSchema } from "../../../../operator/api/v1beta1/bucket-settings.ts";

describe("operator: parseQuantity", () => {
  it("parses every format that Kubernetes accepts", () => {
    const cases: [string, number][] = [
      ["0", 0],
      ["10Gi", 10 * 2 ** 30],
      ["+1Ki", 1024],
      ["1.5G", 1.5e9],
      [".5Mi", 2 ** 19],
      ["1.k", 1_000],
      ["1e3", 1_000],
      ["12E2", 1_200],
      ["2E", 2e18],
      ["5000e-3", 5],
      ["3000m", 3],
      ["7000000u", 7],
      ["9000000000n", 9],
    ];
    for (const [quantity, bytes] of cases) expect(parseQuantity(quantity), quantity).to.equal(bytes);
  });

  it("rounds up to whole bytes", () => {
    expect([parseQuantity("1m"), parseQuantity("1503238553600m"), parseQuantity("1.4Gi")]).to.deep.equal([
      1, 1_503_238_554, 1_503_238_554,
    ]);
  });

  it("returns the same value when Kubernetes rewrites a quantity in milli units", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 99_999 }), (hundredths) => {
        const thousandths = BigInt(hundredths) * 10n * 2n ** 30n;
        expect(parseQuantity(`${hundredths / 100}Gi`)).to.equal(parseQuantity(`${thousandths}m`));
      }),
    );
  });

  it("returns NaN for invalid input", () => {
    for (const text of ["", "Gi", "1.2.3", "ten", "-1Gi", "1GB", "1e", "1e999", "1e-999"])
      expect(parseQuantity(text), text).to.be.NaN;
  });
});

describe("operator: the pattern of a quota", () => {
  it("matches only quantities that the nodes accept", async () => {
    const property = fc.property(fc.stringMatching(new RegExp(quotaSchema.pattern)), (quota) => {
      expect(parseQuantity(quota)).to.be.within(1, 2 ** 50);
    });
    await fc.assert(property, { numRuns: 1_000 });
  });
});
