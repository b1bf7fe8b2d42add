import { expect } from "chai";
import { Registry } from "prom-client";
import type { LogLine } from "../../../../common/log.ts";
import { httpEvents, UnservedAsks } from "../../../../node/telemetry/requests.ts";

describe("events of the HTTP servers", () => {
  it("are counted by bounded method and status, and only a bug is logged", async () => {
    const registry = new Registry();
    const logged: LogLine[] = [];
    const observer = httpEvents(registry, (line) => logged.push(line));
    observer.answered("GET", 200, 4);
    observer.answered("PROPFIND", 405, 0.1);
    observer.answered("TRACE", 405, 0.1);
    observer.shed("queue_full");
    expect(logged).to.deep.equal([]);
    observer.handlerFailed(new TypeError("no such field"), "r-1");
    expect(logged[0]?.message).to.equal("request r-1 failed because of a bug: TypeError: no such field");
    expect((await registry.metrics()).split("\n")).to.include.members([
      'dynamokv_http_requests_total{method="GET",status="200"} 1',
      'dynamokv_http_requests_total{method="other",status="405"} 2',
      'dynamokv_http_requests_shed_total{reason="queue_full"} 1',
      "dynamokv_http_handler_failures_total 1",
    ]);
  });
});

const MINUTE_MS = 60_000;

describe("what Redis clients ask for in vain", () => {
  it("is told once an hour, and forgotten an hour after the last time", () => {
    const asks = new UnservedAsks();
    const told = [0, 59, 60, 100].map((minute) => asks.note("LPUSH", minute * MINUTE_MS));
    expect(told).to.deep.equal([true, false, true, false]);
    expect(asks.recent(159 * MINUTE_MS)).to.deep.equal(["LPUSH"]);
    expect(asks.recent(160 * MINUTE_MS)).to.deep.equal([]);
  });

  it("fills neither memory nor the log", () => {
    const asks = new UnservedAsks();
    const told = Array.from({ length: 1_000 }, (_, i) => asks.note(String(i), 0));
    expect(told.filter(Boolean)).to.have.length(32);
  });
});
