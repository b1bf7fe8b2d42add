import { execFileSync } from "node:child_process";
import { Writable } from "node:stream";
import { expect } from "chai";
import { createLog } from "../../../common/log.ts";

describe("log", () => {
  let text: string;
  let stream: Writable;

  beforeEach(() => {
    text = "";
    stream = new Writable({
      write(chunk: Buffer, _encoding, done) {
        text += chunk.toString();
        done();
      },
    });
  });

  function lines(): Record<string, unknown>[] {
    return text
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line) as Record<string, unknown>);
  }

  it("writes one JSON object per line, starting with time, level, event and message", () => {
    const log = createLog({ level: "info", base: { nodeId: "n" }, stream });
    const started = { level: "info", event: "node_started", message: "node n has started" } as const;
    log({ ...started, port: 1, durationMs: 12.345678, error: new Error("why") });
    log({ level: "debug", event: "detail_seen", message: "not at this level" });
    log({ level: "error", event: "two_lines", message: "two\nlines" });
    const [first, second, ...rest] = lines();
    expect(rest).to.deep.equal([]);
    expect(Object.keys(first!).slice(0, 5)).to.deep.equal(["time", "level", "event", "message", "nodeId"]);
    expect(first).to.include({ level: "info", event: "node_started", message: "node n has started" });
    expect(first).to.include({ nodeId: "n", port: 1, durationMs: 12.346 });
    expect(first!["error"]).to.include({ message: "why" });
    expect(new Date(String(first!["time"])).getTime()).to.be.closeTo(Date.now(), 60_000);
    expect(second).to.include({ level: "error", message: "two\nlines" });
  });

  it("writes audit entries at every level, with their own level", () => {
    const log = createLog({ level: "error", base: {}, stream });
    log({ level: "warn", event: "peer_down", message: "not at this level" });
    log({ level: "info", event: "admin_request", message: "audited", audit: true });
    expect(lines().map(({ level, message }) => [level, message])).to.deep.equal([["info", "audited"]]);
  });

  it("holds back no line during a burst of filtered and throttled ones", () => {
    const log = createLog({ level: "info", base: {}, stream });
    for (let i = 0; i < 1_000; i++) {
      log({ level: "debug", event: "detail_seen", message: "filtered", throttleBy: "p" });
      log({ level: "info", event: "detail_seen", message: "throttled", throttleBy: "p" });
      log({ level: "info", event: "step_taken", message: "written" });
    }
    expect(lines()).to.have.length(1_001);
  });

  it("escapes terminal control characters without changing the parsed value", () => {
    const reason = "\u001B[2J\u009B2J\u202E";
    const log = createLog({ level: "info", base: {}, stream });
    log({ level: "info", event: "peer_rejected", message: "refused", reason });
    expect(text).not.to.match(/(?!\n)[\p{Control}\p{Bidi_Control}]/u);
    expect(JSON.parse(text)).to.include({ reason });
  });

  it("throttles repeated lines about the same peer to one per 30 s", () => {
    const log = createLog({ level: "info", base: {}, stream });
    const logDown = (peer: string): void =>
      log({ level: "warn", event: "peer_down", message: `${peer} is down`, throttleBy: peer });
    for (let i = 0; i < 100; i++) logDown("p");
    logDown("q");
    expect(lines().map(({ message }) => message)).to.deep.equal(["p is down", "q is down"]);
    expect(lines()[0]).not.to.have.property("throttleBy");
  });
});

describe("a standard stream", () => {
  // A terminal's handle inherits the method from the same class as a pipe's, and a test has no terminal.
  it("has the private method with which `tolerateStreamFailures` stops a terminal from blocking", () => {
    const args = ["--print", "typeof process.stdout._handle.setBlocking"];
    expect(execFileSync(process.execPath, args, { encoding: "utf8" })).to.equal("function\n");
  });
});
