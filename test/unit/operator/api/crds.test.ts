import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { load } from "js-yaml";
import { crdFiles, CRDS, crdText } from "../../../../operator/api/crds.ts";

for (const definition of CRDS)
  describe(`the text of the CRD ${definition.spec.names.kind}`, () => {
    for (const file of crdFiles(definition)) {
      it(`is in ${file} as the schemas say; else run \`npm run crds\``, () => {
        const path = fileURLToPath(new URL(`../../../../${file}`, import.meta.url));
        expect(readFileSync(path, "utf8")).to.equal(crdText(definition));
      });
    }

    it("means what the schemas mean", () => {
      expect(load(crdText(definition))).to.deep.equal(definition);
    });

    it("fits into the annotation that kubectl apply keeps", () => {
      expect(Buffer.byteLength(crdText(definition))).to.be.below(256 * 1024);
    });
  });
