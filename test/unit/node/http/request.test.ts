import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { HttpError } from "../../../../node/http/errors.ts";
import { Pipeline, type PipelineEntry, AllowedHosts } from "../../../../node/http/request.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { errorCode, RawConnection, request } from "../../../support/api/raw-http.ts";

describe("Pipeline", () => {
  let pipeline: Pipeline;
  let entries: PipelineEntry[];
  let started: number[];

  /** Enters one request per character, in order: `r` for a read and `w` for a write. */
  function enter(kinds: string): void {
    for (const kind of kinds) {
      const entry = pipeline.enter(kind === "r");
      const number = entries.push(entry) - 1;
      if (entry.isRunning) started.push(number);
      else entry.onStart = () => started.push(number);
    }
  }

  beforeEach(() => {
    pipeline = new Pipeline();
    entries = [];
    started = [];
  });

  it("runs reads concurrently and each write alone, in order", () => {
    enter("rrwwrrw");
    expect(started).to.deep.equal([0, 1]);
    for (const [finished, running] of [
      [1, [0, 1]],
      [0, [0, 1, 2]],
      [2, [0, 1, 2, 3]],
      [3, [0, 1, 2, 3, 4, 5]],
      [4, [0, 1, 2, 3, 4, 5]],
      [5, [0, 1, 2, 3, 4, 5, 6]],
    ] as const) {
      pipeline.leave(entries[finished]!);
      expect(started, `after ${finished}`).to.deep.equal(running);
    }
    pipeline.leave(entries[6]!);
    expect(pipeline.length).to.equal(0);
  });

  it("removes a request that is rejected while it is still waiting", () => {
    enter("wwr");
    pipeline.leave(entries[1]!);
    expect([started, pipeline.length]).to.deep.equal([[0], 2]);
    pipeline.leave(entries[0]!);
    expect(started).to.deep.equal([0, 2]);
  });
});

describe("queued pipelined requests", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());

  it("time out without being applied", async () => {
    let open = (): void => undefined;
    harness.service.gate = new Promise((resolve) => (open = resolve));
    const connection = new RawConnection(harness);
    const put = (query: string): string => request("PUT", `/v1/kv/b/k${query}`, [], "v");
    connection.write(put("") + put("?timeout_ms=20") + put("?timeout_ms=60000").repeat(2));
    while (harness.service.puts.length === 0) await pause(5);
    await pause(100);
    open();
    const statuses: number[] = [];
    for (let i = 0; i < 4; i++) {
      const response = await connection.readResponse();
      statuses.push(response.status);
      if (response.status !== 503) continue;
      expect(errorCode(response)).to.equal("overloaded");
      expect(response.body.toString()).to.include('"maybeApplied":false');
    }
    expect(statuses).to.deep.equal([204, 503, 204, 204]);
    expect(harness.service.puts[1]!.options.timeoutMs, "the remaining timeout").to.be.within(1, 59_950);
    expect(harness.service.puts.length).to.equal(3);
    connection.destroy();
  });

  it("get their responses after the client has half-closed", async () => {
    harness.service.gate = new Promise((resolve) => setTimeout(resolve, 100));
    const connection = new RawConnection(harness);
    connection.write(request("PUT", "/v1/kv/b/half", [], "v") + request("GET", "/v1/kv/b/half"));
    connection.socket.end();
    expect((await connection.readResponse()).status).to.equal(204);
    expect((await connection.readResponse()).body.toString()).to.equal("v");
    await connection.closed();
  });

  it("release their memory when the last body is truncated", async () => {
    harness.service.gate = undefined;
    const connection = new RawConnection(harness);
    const complete = request("PUT", "/v1/kv/b/whole", [], "v");
    connection.write(`${complete}${request("PUT", "/v1/kv/b/cut", ["Content-Length: 9"])}only`);
    expect((await connection.readResponse()).status).to.equal(204);
    connection.socket.end();
    expect((await connection.readResponse()).status).to.equal(400);
    expect(harness.admission.load().requests).to.equal(0);
    while (harness.admission.load().inflightBytes > 0) await new Promise((resolve) => setTimeout(resolve, 1));
  });

  it("release their memory when the client disconnects", async () => {
    let open = (): void => {};
    harness.service.gate = new Promise((resolve) => (open = resolve));
    const connection = new RawConnection(harness);
    for (let i = 0; i < 5; i++) connection.write(request("PUT", `/v1/kv/b/gone-${i}`, [], "v"));
    while (harness.admission.load().inflightBytes < 4 * 4096)
      await new Promise((resolve) => setTimeout(resolve, 1));
    connection.socket.resetAndDestroy();
    open();
    while (harness.admission.load().requests > 0) await new Promise((resolve) => setTimeout(resolve, 1));
    while (harness.admission.load().inflightBytes > 0) await new Promise((resolve) => setTimeout(resolve, 1));
  });
});

/** The default behavior on a loopback address is tested over real sockets in bad-input-catalog.ts. */
describe("AllowedHosts", () => {
  const status = (listen: string, host: string, names: string[] = []): number | undefined => {
    try {
      new AllowedHosts(listen, names).check(host);
      return undefined;
    } catch (error) {
      return (error as HttpError).status;
    }
  };

  it("restricts names on any loopback address, and allows all names elsewhere", () => {
    for (const listen of ["127.0.0.1", "127.9.9.9", "::1", "localhost"])
      expect(status(listen, "shop.example"), listen).to.equal(421);
    for (const listen of ["0.0.0.0", "::", "10.0.0.1", "node-1.example", "127.rack.example"])
      expect(status(listen, "shop.example"), listen).to.equal(undefined);
  });

  it("also allows the configured names", () => {
    const names = ["host.docker.internal", "Shop.Example"];
    expect(status("127.0.0.1", "host.docker.internal:8081", names)).to.equal(undefined);
    expect(status("127.0.0.1", "shop.EXAMPLE", names)).to.equal(undefined);
    expect(status("127.0.0.1", "other.example", names)).to.equal(421);
    expect(status("127.0.0.1", "sub.shop.example", names)).to.equal(421);
  });

  it("allows only local and configured names on a wildcard address if names are configured", () => {
    expect(status("0.0.0.0", "shop.example", ["localhost"])).to.equal(421);
    for (const host of ["localhost:8081", "127.0.0.1:8081", "172.17.0.2:8081"])
      expect(status("0.0.0.0", host, ["localhost"]), host).to.equal(undefined);
  });

  it("rejects a duplicate or malformed host on any address", () => {
    for (const host of ["a, b", "a b", "a/b", "a@b", "a:b", "[::1"])
      expect(status("0.0.0.0", host), host).to.equal(400);
  });
});
