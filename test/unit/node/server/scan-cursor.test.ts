import { hash } from "node:crypto";
import { expect } from "chai";
import * as fc from "fast-check";
import { roundCursor } from "../../../../node/server/scan-cursor.ts";
import type { PageResult } from "../../../../node/core/coordinator/types.ts";
import { until } from "../../../support/until.ts";
import { RedisHarness } from "../../../support/api/redis-harness.ts";

const bucket = Buffer.from("own");
const positionOf = (name: string, key: string): Buffer =>
  hash("md5", Buffer.concat([Buffer.of(name.length), Buffer.from(name + key)]), "buffer");

function makePage(keys: readonly string[], next: Uint8Array): PageResult {
  const records = keys.map((key) => ({ bucket, key: Buffer.from(key), siblings: [], context: Buffer.of() }));
  return { kind: "page", records, next };
}

function getCursor(result: PageResult): Buffer {
  return Buffer.from((result as Extract<PageResult, { kind: "page" }>).next!);
}

describe("roundCursor", () => {
  it("stays after the page's start and its last record, and never passes the position that was read", async () => {
    await fc.assert(
      fc.property(
        fc.uniqueArray(fc.string(), { minLength: 3, maxLength: 3 }),
        fc.nat(15),
        (keys, sharedBytes) => {
          const sorted = keys.toSorted((a, b) => positionOf("own", a).compare(positionOf("own", b)));
          const [after, lastRecord, read] = sorted.map((key) => positionOf("own", key)) as [
            Buffer,
            Buffer,
            Buffer,
          ];
          const end = getCursor(roundCursor(makePage([sorted[1]!], read), { bucket, after }));
          expect([end.compare(lastRecord) >= 0, end.compare(read) <= 0]).to.deep.equal([true, true]);
          // A page that has advanced only a short distance.
          const near = Buffer.concat([read.subarray(0, sharedBytes), Buffer.alloc(16 - sharedBytes)]);
          if (near.equals(read)) return;
          expect(getCursor(roundCursor(makePage([], read), { bucket, after: near })).compare(near)).to.equal(
            1,
          );
        },
      ),
    );
  });

  it("does not leak the position of another bucket's key", async () => {
    const foreign = positionOf("other", "ada@example.com");
    const harness = new RedisHarness();
    harness.http.service.scan = ({ after }) =>
      Promise.resolve(makePage([], after === undefined ? foreign : Buffer.alloc(16, 0xff)));
    await harness.start();
    try {
      for (const path of ["/v1/kv/own", "/v1/scan?bucket=own"]) {
        const response = await fetch(`http://${harness.http.host}:${harness.http.port}${path}`);
        expect(await response.text(), path).to.match(/"next":"[0-9a-f]{4}0{28}"/);
      }
      const client = await harness.connect();
      client.send(["SCAN", "0"]);
      await until("the reply", () => client.text.endsWith("*0\r\n"));
      expect(BigInt(client.text.split("\r\n")[2]!) % 2n ** 37n).to.equal(0n);
    } finally {
      await harness.stop();
    }
  });
});
