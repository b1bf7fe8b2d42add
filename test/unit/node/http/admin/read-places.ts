import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import { exchange, type RawAnswer, request } from "../raw-http.ts";

/**
 * Tests in which unauthenticated clients try to exhaust the read slots. The server awaits `metrics.scrape`
 * for each `/metrics` request.
 */
export function describeReadPlaces(
  target: { host: string; port: number },
  metrics: { scrape: () => Promise<void> },
): void {
  const get = (path: string): Promise<RawAnswer> => exchange(target, request("GET", path));

  it("frees the places of reads that waited behind the last answer of their connection", async () => {
    const refused = request("GET", "/metrics").replace("localhost", "evil.example");
    expect((await exchange(target, refused + request("GET", "/metrics").repeat(16))).status).to.equal(421);
    while ((await get("/metrics")).status !== 200) await delay(10);
  });

  it("shows its status while strangers hold all places for metrics", async () => {
    const usual = metrics.scrape;
    const held: (() => void)[] = [];
    metrics.scrape = () => new Promise((resolve) => held.push(resolve));
    const scrapes = Array.from({ length: 16 }, () => get("/metrics"));
    while (held.length < 16) await delay(5);
    metrics.scrape = usual;
    const statuses = [(await get("/metrics")).status, (await get("/admin/v1/status")).status];
    for (const answer of held) answer();
    await Promise.all(scrapes);
    expect(statuses).to.deep.equal([503, 200]);
  });
}
