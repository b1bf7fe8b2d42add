import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import express, { type Request } from "express";
import session from "express-session";
import { DynamoClient } from "../../client/client.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually, until } from "../support/until.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

interface UserSessions extends session.Store {
  genid: (request: Request) => string;
  logIn(request: Request, user: string): Promise<void>;
  list(user: string): Promise<unknown[]>;
  logOutEverywhere(user: string): Promise<number>;
}

const example = (await import(new URL("../../examples/user-sessions.mjs", import.meta.url).href)) as {
  UserSessions: new (client: DynamoClient) => UserSessions;
};

describe("cluster: the example store for express-session", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const endpoints = nodes.map((node) => `http://${node.client}`);
  const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
  const store = new example.UserSessions(client);
  /** The requests that have loaded their session, and save it when they are resumed. */
  const stalled: (() => void)[] = [];
  let server: Server;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    expectCode(
      await harness.cli(3, ["bucket", "set", "sessions.doc", "--ttl", "30m", "--max-age", "12h"]),
      0,
    );
    const app = express();
    app.use(session({ store, genid: store.genid, secret: "s", resave: false, saveUninitialized: false }));
    app.get("/login/:user", (request, response, next) => {
      store.logIn(request, request.params.user).then(() => response.end(), next);
    });
    app.get("/:action", (request, response) => {
      const data = request.session as { user?: string; views?: number };
      const { action } = request.params;
      if (data.user !== undefined && action !== "read") data.views = (data.views ?? 0) + 1;
      const respond = (): void => void response.send(data.user ?? "nobody");
      if (action === "stall") stalled.push(respond);
      else respond();
    });
    server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
  });
  after(async () => {
    server.close();
    client.close();
    await harness.remove();
  });

  async function visit(path: string, cookie = ""): Promise<{ user: string; cookie: string }> {
    const { port } = server.address() as AddressInfo;
    const response = await fetch(`http://127.0.0.1:${port}/${path}`, { headers: { cookie } });
    return { user: await response.text(), cookie: response.headers.getSetCookie()[0]?.split(";")[0] ?? "" };
  }

  it("renews a session that a request changes, and keeps its maximum age", async () => {
    const { cookie } = await visit("login/busy");
    const read = async () => (await client.items("sessions.doc", "busy").range().next()).value!.current!;
    const { expires, renewableUntil } = await read();
    await eventually(async () => {
      await visit("write", cookie);
      expect((await read()).expires).to.be.above(expires!);
    });
    expect(await read()).to.deep.include({ renewableUntil });
  });

  for (const state of ["all nodes up", "a node down"])
    it(`ends all three sessions of a user, also a busy and a stalled one, with ${state}`, async () => {
      if (state === "a node down") await terminateNodes([nodes[1]!], "SIGKILL");
      const cookies: string[] = [];
      for (const user of ["a.da", "a.da", "a.da", "a"]) cookies.push((await visit(`login/${user}`)).cookie);
      const users = (): Promise<string[]> =>
        Promise.all(cookies.map(async (cookie) => (await visit("read", cookie)).user));
      expect(await users()).to.deep.equal(["a.da", "a.da", "a.da", "a"]);
      expect(await store.list("a.da")).to.have.length(3);

      let saves = 0;
      const busy = [1, 2, 3, 4].map(async () => {
        while ((await visit("write", cookies[0])).user !== "nobody") saves += 1;
      });
      const slow = visit("stall", cookies[1]);
      await until("the sessions are in use", () => saves > 10 && stalled.length > 0);
      expect(await store.logOutEverywhere("a.da")).to.equal(3);
      stalled.pop()!();
      await Promise.all([slow, ...busy]);
      expect(await users()).to.deep.equal(["nobody", "nobody", "nobody", "a"]);
      expect(await store.list("a.da")).to.deep.equal([]);
    });
});
