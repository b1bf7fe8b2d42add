import { readFileSync } from "node:fs";
import { expect } from "chai";
import * as fc from "fast-check";
import { ByteWriter, tryDecode } from "../../../../node/core/codec/bytes.ts";
import { decode, encode } from "../../../../node/core/codec/codec.ts";
import { decodeRecord, encodeRecord } from "../../../../node/core/version/codec.ts";
import { NO_BALLOT } from "../../../../node/core/version/consensus.ts";
import { decisionLogCodec } from "../../../../node/core/version/decision-log.ts";
import { policyOf } from "../../../../node/core/version/kind.ts";
import { merge } from "../../../../node/core/version/record.ts";
import { upgradeEarlyRecord } from "../../../../node/migrations/early-records.ts";
import { earlyRow } from "../../../support/real/early-database.ts";

/**
 * Records that the rules of today would read differently if only their bytes were converted. The named commit has encoded
 * each of them, and has read its `values`.
 */
const CASES = JSON.parse(readFileSync(new URL("early-records.json", import.meta.url), "utf8")) as {
  name: string;
  commit: string;
  schema: 5 | 6;
  record: string;
  values: string[];
}[];

const VALUE = Buffer.from("value");

describe("the conversion of early records", () => {
  for (const { name, commit, schema, record, values } of CASES)
    it(`reads as ${commit} did: ${name}`, () => {
      const upgraded = upgradeEarlyRecord(Buffer.from(record, "base64"), schema)!;
      const decoded = decodeRecord(upgraded);
      const visible = policyOf(decoded).visible(decoded, 0);
      expect(visible.map(({ value }) => Buffer.from(value).toString())).to.deep.equal(values);
      expect(upgradeEarlyRecord(upgraded, schema), "a second conversion").to.equal(undefined);
    });

  it("tells an early record from a current one, whatever its rank", async () => {
    // These also decode as a current record with an unknown field.
    const ambiguous = [0x01_05_03_00, 0x01_7f_03_ff, 0x02_05_00_06];
    expect(tryDecode(() => decodeRecord(earlyRow("key", VALUE, ambiguous[0]).record))).to.not.equal(
      undefined,
    );
    const small = fc
      .array(fc.nat(8), { minLength: 4, maxLength: 4 })
      .map((bytes) => Buffer.from(bytes).readUInt32BE());
    await fc.assert(
      fc.property(fc.oneof(fc.nat(2 ** 32 - 1), small, fc.constantFrom(...ambiguous)), (tieBreak) => {
        const upgraded = upgradeEarlyRecord(earlyRow("key", VALUE, tieBreak).record, 6)!;
        expect(decodeRecord(upgraded).siblings[0]).to.nested.include({
          overwrites: true,
          "rank.tieBreak": tieBreak,
        });
        expect(upgradeEarlyRecord(upgraded, 6)).to.equal(undefined);
      }),
    );
  });

  it("converts a pending proposal and the logged results, also in a record that is current itself", () => {
    const proposal = earlyRow("key", VALUE).record;
    const written = new ByteWriter().u8(1).text("etag").u8(0).u8(1).varint(42).finish();
    const requests = [{ requestHash: "00000000000000a1", stampMs: 5, isRetry: false, result: written }];
    const log = encode(decisionLogCodec, { trimmedMs: 0, trimmedRetryMs: 0, lastToken: 42, requests });
    const current = upgradeEarlyRecord(proposal, 6)!;
    const consensus = { ballot: NO_BALLOT, proposedMs: 5, retainUntilMs: 5, log, proposal };
    const upgraded = upgradeEarlyRecord(encodeRecord({ ...decodeRecord(current), consensus }), 6)!;
    const after = decodeRecord(upgraded).consensus!;
    expect([...after.proposal!]).to.deep.equal([...current]);
    expect([...decode(decisionLogCodec, after.log).requests[0]!.result]).to.deep.equal([...written, 0]);
    expect(upgradeEarlyRecord(upgraded, 6)).to.equal(undefined);
  });

  it("lets two copies of a version converge if only one had replaced something", () => {
    const flagged = decodeRecord(upgradeEarlyRecord(earlyRow("key", VALUE).record, 6)!);
    const { overwrites: _, ...sibling } = flagged.siblings[0]!;
    const plain = { ...flagged, siblings: [sibling] };
    expect(encodeRecord(merge(plain, flagged))).to.deep.equal(encodeRecord(merge(flagged, plain)));
  });
});
