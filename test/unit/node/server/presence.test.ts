import { once } from "node:events";
import { connect as connectTls } from "node:tls";
import { expect } from "chai";
import { stalls } from "../../../../node/server/presence.ts";
import { certificate } from "../../../support/certificates.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { RawConnection, request } from "../../../support/api/raw-http.ts";
import { RedisHarness } from "../../../support/api/redis-harness.ts";

const PUT = request("PUT", "/v1/kv/b/k", [], "v");

for (const hasTls of [false, true])
  describe(`the writes of a client that closes its ${hasTls ? "TLS" : "TCP"} connection`, () => {
    const clock = new FakeClock();
    const tls = hasTls ? certificate("first") : undefined;
    let harness: RedisHarness;
    let stopDetector: () => void;
    const stall = (): void => clock.skip(400);

    beforeEach(async () => {
      harness = new RedisHarness({ keyTimeoutMs: 60_000 });
      harness.http.certificate = tls;
      await harness.start(tls);
      stopDetector = stalls.start();
    });
    afterEach(() => {
      stopDetector();
      return harness.stop();
    });

    async function openHttp(): Promise<RawConnection> {
      const connection = new RawConnection(harness.http);
      connection.write(request("GET", "/v1/kv/b/k"));
      expect((await connection.readResponse()).status).to.equal(404);
      return connection;
    }

    /** Holds requests back between the executor and the coordinator. */
    function closeGate(): () => void {
      let open!: () => void;
      harness.http.service.gate = new Promise((resolve) => (open = resolve));
      return open;
    }

    it("do not start after a stall, even if pipelined, whereas those of a waiting client do", async () => {
      const [gone, waiting] = [await openHttp(), await openHttp()];
      // So many that the parser has not consumed them all when the first one runs.
      gone.socket.end(PUT.repeat(500));
      stall();
      expect((await gone.readResponse()).status).to.equal(503);
      await gone.closed();
      waiting.write(PUT);
      expect((await waiting.readResponse()).status).to.equal(204);
      expect(harness.http.service.puts).to.have.length(1);
    });

    it("do not start after a stall over Redis", async () => {
      const client = await harness.connect(
        tls && ((socket) => connectTls({ socket, host: "127.0.0.1", ca: tls.ca })),
      );
      client.send(["SET", "k", "1"]);
      await until(() => client.text === "+OK\r\n");
      client.send(
        ["MULTI"],
        ["INCR", "k"],
        ["EXEC"],
        ["EVAL", "redis.call('DEL', KEYS[1])", "1", "k"],
        ["FLUSHDB"],
        ...Array.from({ length: 500 }, () => ["SET", "k", "2"]),
      );
      client.socket.end();
      stall();
      await until(() => client.isClosed);
      const { puts, deletes, conditionals } = harness.http.service;
      expect([...puts, ...deletes, ...conditionals]).to.have.length(1);
    });

    it("do not take effect if the client has waited first, although they have started and nothing has stalled", async () => {
      stopDetector();
      clock.freeze();
      stopDetector = stalls.start();
      const connection = await openHttp();
      const open = closeGate();
      connection.write(PUT);
      await until(() => harness.http.service.puts.length === 1);
      await clock.advance(400);
      await once(connection.socket.end(), "finish");
      await clock.advance(10);
      open();
      expect((await connection.readResponse()).status).to.equal(503);

      const halfClosed = await openHttp();
      halfClosed.socket.end(PUT + PUT);
      for (let i = 0; i < 2; i++) expect((await halfClosed.readResponse()).status).to.equal(204);
    });
  });
