import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { load } from "js-yaml";
import { crdFiles, CRDS, renderCrd } from "../../../../operator/api/crds.ts";

for (const definition of CRDS)
  describe(`the CRD manifest of ${definition.spec.names.kind}`, () => {
    for (const file of crdFiles(definition)) {
      it(`is up to date in ${file} (otherwise run \`npm run crds\`)`, () => {
        const path = fileURLToPath(new URL(`../../../../${file}`, import.meta.url));
        expect(readFileSync(path, "utf8")).to.equal(renderCrd(definition));
      });
    }

    it("parses back to its definition", () => {
      expect(load(renderCrd(definition))).to.deep.equal(definition);
    });

    it("fits in kubectl apply's last-applied-configuration annotation", () => {
      expect(Buffer.byteLength(renderCrd(definition))).to.be.below(256 * 1024);
    });
  });
