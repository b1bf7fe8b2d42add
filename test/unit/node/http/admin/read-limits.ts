import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import { sendRequest, type RawResponse, request } from "../../../../support/api/raw-http.ts";

/**
 * Tests in which unauthenticated clients try to exhaust the read slots. The server awaits `metrics.scrape`
 * for each `/metrics` request.
 */
export function describeReadLimits(
  target: { host: string; port: number },
  metrics: { scrape: () => Promise<void> },
): void {
  const get = (path: string): Promise<RawResponse> => sendRequest(target, request("GET", path));

  it("releases the slots of reads that were queued behind the final response of their connection", async () => {
    const rejected = request("GET", "/metrics").replace("localhost", "evil.example");
    expect((await sendRequest(target, rejected + request("GET", "/metrics").repeat(16))).status).to.equal(
      421,
    );
    while ((await get("/metrics")).status !== 200) await delay(10);
  });

  it("serves the status while unauthenticated clients hold every metrics slot", async () => {
    const original = metrics.scrape;
    const blocked: (() => void)[] = [];
    metrics.scrape = () => new Promise((resolve) => blocked.push(resolve));
    const scrapes = Array.from({ length: 16 }, () => get("/metrics"));
    while (blocked.length < 16) await delay(5);
    metrics.scrape = original;
    const statuses = [(await get("/metrics")).status, (await get("/admin/v1/status")).status];
    for (const unblock of blocked) unblock();
    await Promise.all(scrapes);
    expect(statuses).to.deep.equal([503, 200]);
  });
}
