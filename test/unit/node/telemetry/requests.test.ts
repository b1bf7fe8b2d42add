import { expect } from "chai";
import { Registry } from "prom-client";
import type { LogLine } from "../../../../common/log.ts";
import { httpEvents, redisEvents, UnsupportedCommands } from "../../../../node/telemetry/requests.ts";

describe("HTTP server events", () => {
  it("are counted by status and a bounded set of methods, and only internal errors are logged", async () => {
    const registry = new Registry();
    const logged: LogLine[] = [];
    const observer = httpEvents(registry, (line) => logged.push(line));
    observer.responded("GET", 200, 4);
    observer.responded("PROPFIND", 405, 0.1);
    observer.responded("TRACE", 405, 0.1);
    observer.shed("queue_full");
    expect(logged).to.deep.equal([]);
    observer.handlerFailed(new TypeError("no such field"), "r-1");
    expect(logged[0]?.message).to.equal(
      "request r-1 failed with an internal error: TypeError: no such field",
    );
    expect((await registry.metrics()).split("\n")).to.include.members([
      'dynamokv_http_requests_total{method="GET",status="200"} 1',
      'dynamokv_http_requests_total{method="other",status="405"} 2',
      'dynamokv_http_requests_shed_total{reason="queue_full"} 1',
      "dynamokv_http_handler_failures_total 1",
    ]);
  });
});

const MINUTE_MS = 60_000;

describe("unsupported Redis commands", () => {
  it("are logged once an hour, and expire an hour after their last occurrence", () => {
    const commands = new UnsupportedCommands();
    const shouldLog = [0, 59, 60, 100].map((minute) =>
      commands.record({ message: "LPUSH", summary: "LPUSH" }, minute * MINUTE_MS),
    );
    expect(shouldLog).to.deep.equal([true, false, true, false]);
    expect(commands.recent(159 * MINUTE_MS)).to.deep.equal(["LPUSH"]);
    expect(commands.recent(160 * MINUTE_MS)).to.deep.equal([]);
  });

  it("name their user in the log, but not in the status, which needs no credentials", () => {
    const commands = new UnsupportedCommands();
    const logged: LogLine[] = [];
    const observer = redisEvents(new Registry(), (line) => logged.push(line), commands);
    for (const userName of ["ada", "bob"])
      observer.unsupportedCommand("LPUSH", "unknown", { userName, library: "ioredis" });
    const summary = "LPUSH from ioredis is unknown";
    expect(commands.recent(performance.now())).to.deep.equal([summary]);
    expect(logged.map(({ message }) => message)).to.deep.equal([
      `user ada: ${summary}`,
      `user bob: ${summary}`,
    ]);
  });

  it("are limited in number, to bound memory and logging", () => {
    const commands = new UnsupportedCommands();
    const shouldLog = Array.from({ length: 1_000 }, (_, i) =>
      commands.record({ message: String(i), summary: "" }, 0),
    );
    expect(shouldLog.filter(Boolean)).to.have.length(256);
  });
});
