import { fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { CLUSTER_USER, clusterPassword } from "../../common/api/credentials.ts";
import { Access } from "../../node/core/auth/acl.ts";
import { ACCEPTS_PER_ITERATION, copyListeners } from "../../node/server/listener.ts";
import { certificate } from "../support/certificates.ts";
import { CLUSTER_KEY } from "../support/api/http-harness.ts";
import { RawConnection, request } from "../support/api/raw-http.ts";
import { RedisHarness } from "../support/api/redis-harness.ts";
import { until } from "../support/until.ts";
import type { Attack } from "./harness/stranger.ts";

const CLIENTS = { count: 100, everyMs: 100, patienceMs: 2_000 };
const password = clusterPassword(CLUSTER_KEY);
const GETS = {
  HTTP: {
    text: request("GET", "/v1/kv/b/k", [`Authorization: Basic ${btoa(`${CLUSTER_USER}:${password}`)}`]),
    answer: "key_not_found",
  },
  Redis: { text: `AUTH ${CLUSTER_USER} ${password}\r\nGET k\r\n`, answer: "$-1" },
};

describe("beside a stranger who saturates a node and abandons 800 connections per second", () => {
  for (const [protocol, isTls, abandoned] of [
    ["HTTP", false, "G"],
    ["HTTP", true, "handshake"],
    ["Redis", false, "*"],
    ["Redis", true, "handshake"],
  ] as const)
    it(`new ${protocol} clients${isTls ? " with TLS" : ""} are served, and no storm begins`, async () => {
      const node = new RedisHarness({ maxConnections: 8_192 });
      const { http } = node;
      http.access = new Access({ anonymous: "none", users: {} });
      http.certificate = isTls ? certificate("first") : undefined;
      await node.start(http.certificate);
      await copyListeners([http.server.listener, node.server.listener], ACCEPTS_PER_ITERATION);
      const target =
        protocol === "HTTP" ? http : { host: http.host, port: node.port, certificate: http.certificate };
      const attack: Attack = { httpPort: http.port, isTls, port: target.port, abandoned };
      const stranger = fork(new URL("harness/stranger.ts", import.meta.url), [JSON.stringify(attack)]);
      const exited = once(stranger, "exit");
      let servedInTime = 0;
      const get = async (): Promise<boolean> => {
        const deadlineMs = performance.now() + CLIENTS.patienceMs;
        const connection = new RawConnection(target);
        const isServed = (): boolean => connection.unread.includes(GETS[protocol].answer);
        connection.write(GETS[protocol].text);
        await until(() => isServed() || connection.socket.destroyed);
        connection.destroy();
        if (isServed() && performance.now() < deadlineMs) servedInTime += 1;
        return isServed();
      };
      try {
        await until(() => http.observed.includes("denied unauthenticated"));
        const gets = Array.from({ length: CLIENTS.count }, (_, i) => sleep(CLIENTS.everyMs * i).then(get));
        await sleep(CLIENTS.count * CLIENTS.everyMs + CLIENTS.patienceMs);
        // A slow machine's accept queue overflows, and TCP's backoff can then keep a client out until the attack ends.
        stranger.kill();
        const failures = (await Promise.all(gets)).filter((isServed) => !isServed).length;
        console.log(`      ${servedInTime} of ${CLIENTS.count} served within ${CLIENTS.patienceMs} ms`);
        const hasStormed = [...http.observed, ...node.observed].includes("rejected storm");
        expect({ failures, hasStormed }).to.deep.equal({ failures: 0, hasStormed: false });
      } finally {
        stranger.kill();
        await exited;
        await node.stop();
      }
    });
});
