import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { BulkClient } from "./bulk-client.ts";

/** With fewer keys, the export could finish before it first saves its progress. */
const KEYS = 20_000;
/**
 * The tolerance for expiry times. An import rounds the remaining TTL up to seconds and counts it from the
 * put's arrival.
 */
const EXPIRY_TOLERANCE_MS = 60_000;

interface ScannedSibling {
  readonly value: string;
  readonly contentType: string;
  readonly expires?: string;
}

describe(`volume: ${KEYS} keys are exported from three nodes under load and imported into five`, () => {
  const [from, to] = [new LocalClusterHarness(), new LocalClusterHarness()];
  const http = new BulkClient();
  const file = path.join(from.directory, "store.jsonl");
  const longTimeout = ["--timeout-ms", "30000"];

  before(async () => {
    expectCode(await from.up("--nodes", "3"), 0);
    const put = (contentType: string) => (index: number) => ({
      op: "put",
      bucket: "all",
      key: `k${index}`,
      value: btoa(`${contentType} ${index}`),
      contentType,
      // The second put of a key becomes a sibling.
      context: "none",
      ...(index % 3 === 0 && { ttlSeconds: 3_600 * contentType.length + index }),
    });
    await http.fill(from.nodes(3), KEYS, put("text/plain"));
    await http.fill(from.nodes(3), KEYS / 10, put("text/csv"));
  });
  after(() => Promise.all([http.close(), from.remove(), to.remove()]));

  async function scanAll(harness: LocalClusterHarness): Promise<Map<string, ScannedSibling[]>> {
    const contents = new Map<string, ScannedSibling[]>();
    for (let after = ""; ;) {
      const { text } = await http.request(
        harness.nodes(1)[0]!,
        `GET /v1/scan?bucket=all&timeout_ms=30000${after}`,
      );
      const { records, next } = JSON.parse(text) as {
        records: { key: string; siblings: ScannedSibling[] }[];
        next?: string;
      };
      for (const { key, siblings } of records)
        contents.set(
          key,
          siblings.toSorted((a, b) => a.value.localeCompare(b.value)),
        );
      if (next === undefined) return contents;
      after = `&after=${next}`;
    }
  }

  it("the export resumes after being killed midway", async () => {
    const stop = new AbortController();
    const writers = from.nodes(3).map(async (node) => {
      for (let i = 0; !stop.signal.aborted; i++, await pause(10))
        expect(
          (await http.request(node, `PUT /v1/kv/load/${node.name}-${i}?timeout_ms=30000`, { body: "v" }))
            .status,
        ).to.equal(204);
    });
    const savedKeys = (): number =>
      existsSync(`${file}.progress`)
        ? (JSON.parse(readFileSync(`${file}.progress`, "utf8")) as { keys: number }).keys
        : 0;
    try {
      await from.command(3, ["export", file, ...longTimeout], { killWhen: () => savedKeys() > 0 });
      expect(savedKeys()).to.be.within(1, KEYS - 1);
      expectCode(await from.command(3, ["export", file, ...longTimeout]), 0);
    } finally {
      stop.abort();
      await Promise.all(writers);
    }
    expect(readFileSync(file, "utf8").match(/"bucket":"all"/g)).to.have.length(KEYS);
  });

  it("the import resumes after being killed, and restores every sibling, content type and expiry time", async () => {
    expectCode(await to.up("--nodes", "5"), 0);
    const lines = readFileSync(file, "utf8")
      .split("\n")
      .filter((line) => line.includes('"bucket":"all"'));
    const middle = (JSON.parse(lines[KEYS / 2]!) as { key: string }).key;
    let isImported = false;
    const first = to.command(5, ["import", file, ...longTimeout], { killWhen: () => isImported });
    while (!isImported && (await Promise.race([first, pause(100)])) === undefined)
      isImported = (await http.request(to.nodes(1)[0]!, `GET /v1/kv/all/${middle}`)).status < 400;
    expect((await first).code).to.equal(null);
    expectCode(await to.command(5, ["import", file, ...longTimeout]), 0);

    const [original, imported] = await Promise.all([scanAll(from), scanAll(to)]);
    expect([imported.size, [...imported.values()].flat().length]).to.deep.equal([KEYS, KEYS + KEYS / 10]);
    for (const [key, siblings] of original)
      for (const [i, { value, contentType, expires }] of siblings.entries()) {
        const copy = imported.get(key)![i]!;
        expect(copy, key).to.include({ value, contentType });
        expect(new Date(copy.expires ?? 0).getTime(), key).to.be.closeTo(
          new Date(expires ?? 0).getTime(),
          EXPIRY_TOLERANCE_MS,
        );
      }
  });
});
