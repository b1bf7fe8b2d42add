import { once } from "node:events";
import { type AddressInfo, createServer, type Server } from "node:net";
import { expect } from "chai";
import { DynamoClient } from "../../client/dynamo-client.ts";
import { SIBLINGS_TYPE } from "../../node/contract/http-headers.ts";
import { ScriptedServer } from "../unit/client/scripted-server.ts";
import { RawConnection, request } from "../unit/node/http/raw-http.ts";
import { type Addresses, clientCases, type ClientRunner } from "./clients/client-case.ts";
import { hasPython, PythonRunner } from "./clients/python-runner.ts";
import { TypeScriptRunner } from "./clients/typescript-runner.ts";
import { endAtOnce } from "../faults/rig/node-signals.ts";
import { compared } from "./checked-answers.ts";
import { expectCode, LocalClusterRig } from "./local-cluster-rig.ts";
import { isTestable } from "../needed-tools.ts";

/**
 * What applications see, on one cluster: one list of cases for all clients, and plain HTTP. The case that
 * kills a node is the last one.
 */
const CASE_TIMEOUT_MS = 20_000;
const SILENT_TIMEOUT_MS = 300;
/** Long enough for the first updates, so that the client has connections to the node that dies. */
const KILL_AFTER_MS = 100;
const POLLS = 1_000;
const POLLS_AT_ONCE = 50;

const needsPython = isTestable({
  of: "the Python client",
  tool: "python3 of 3.10 or newer",
  isThere: hasPython(),
});

describe("cluster: clients: N=3 W=2 R=2, three real nodes", () => {
  const rig = new LocalClusterRig();
  const nodes = rig.nodes(3);
  const [first, second] = nodes.map(({ client }) => `http://${client}/v1/kv`);
  const runners: ClientRunner[] = [new TypeScriptRunner()];
  const silent = createServer(() => {});
  let addresses: Addresses;

  before(async () => {
    if (needsPython) runners.push(new PythonRunner());
    expectCode(await rig.up(), 0);
    const closed = createServer();
    const closedPort = await portOf(closed);
    closed.close();
    addresses = {
      cluster: nodes.map(({ client }) => `http://${client}`),
      closed: [`http://127.0.0.1:${closedPort}`],
      silent: [`http://127.0.0.1:${await portOf(silent)}`],
    };
  });

  after(async () => {
    for (const runner of runners) runner.close();
    silent.close();
    await rig.remove();
  });

  interface Shown {
    readonly siblings: readonly { readonly text: string }[];
    readonly context: string;
  }

  it("the tests compare each answer with the OpenAPI documents", async () => {
    const before = { ...compared };
    const client = new DynamoClient({ endpoints: addresses.cluster });
    await client.putBlind("http", "compared", ["milk"]);
    await client.get("http", "compared");
    await (await fetch(`${first}/http/compared`)).text();
    client.close();
    expect(compared.client).to.be.above(before.client);
    expect(compared.fetch).to.be.above(before.fetch);
  });

  it("one way of writing serves a new key, one value and five siblings over plain HTTP", async () => {
    for (const count of [0, 1, 5]) {
      const url = `${first}/http/cart-${count}`;
      for (let i = 0; i < count; i++)
        await fetch(url, { method: "PUT", body: JSON.stringify([`item ${i}`]) });
      const answer = (await (await fetch(url, { headers: { Accept: SIBLINGS_TYPE } })).json()) as Shown;
      const cart = answer.siblings.flatMap(({ text }) => JSON.parse(text) as string[]);
      expect(cart).to.have.length(count);
      const headers = { "X-Dynamo-Context": answer.context };
      const written = await fetch(url, { method: "PUT", headers, body: JSON.stringify([...cart, "milk"]) });
      expect(written.status).to.equal(204);
      expect(await (await fetch(url)).json()).to.deep.equal([...cart, "milk"]);
    }
  });

  it("who takes a conflict for the value, changes it and puts it back gets an error", async () => {
    const url = `${first}/http/mistaken`;
    for (const item of ["milk", "bread"]) await fetch(url, { method: "PUT", body: JSON.stringify([item]) });
    const mistaken = { ...((await (await fetch(url)).json()) as Shown), butter: 1 };
    const refused = await fetch(url, { method: "PUT", body: JSON.stringify(mistaken) });
    expect([refused.status, await refused.text()].join()).to.match(/^400,.*wrapper_as_value/);
  });

  it(`${POLLS} polls of an unchanged key get no value; a write on another node changes the tag`, async () => {
    const [here, there] = [first, second].map((node) => `${node}/http/flags`);
    await fetch(there!, { method: "PUT", body: "on" });
    const tag = (await fetch(here!)).headers.get("etag")!;
    const poll = request("GET", new URL(here!).pathname, [`If-None-Match: ${tag}`]);
    const [host, port] = nodes[0]!.client.split(":");
    const connection = new RawConnection({ host: host!, port: Number(port) });
    for (let polled = 0; polled < POLLS; polled += POLLS_AT_ONCE) {
      connection.write(poll.repeat(POLLS_AT_ONCE));
      for (let i = 0; i < POLLS_AT_ONCE; i++) expect((await connection.answer()).status).to.equal(304);
      expect(connection.unread).to.equal("");
    }
    await fetch(there!, { method: "PUT", body: "off" });
    connection.write(poll);
    const changed = await connection.answer();
    connection.destroy();
    expect(changed.status).to.equal(300);
    expect(changed.headers.get("etag")).to.not.equal(tag);
  });

  it("all attempts of a write have one name, and go on with what a failed one began", async () => {
    for (const runner of runners) {
      const error = { code: "quorum_unreachable", message: "planted", requestId: "", maybeApplied: true };
      const node = await ScriptedServer.start((_, count) => {
        if (count === 1)
          return { status: 503, headers: { "X-Dynamo-Context": "begun" }, body: JSON.stringify({ error }) };
        return count === 2 ? "hang_up" : { status: 204, headers: { "X-Dynamo-Context": "written" } };
      });
      const steps = [{ do: "putBlind", key: "k", value: "v" }] as const;
      await runner.run({ bucket: "b", endpoints: [node.endpoint], timeoutMs: CASE_TIMEOUT_MS, steps });
      await node.stop();
      const sent = (name: string) => node.seen.map(({ headers }) => headers[name]);
      expect(sent("x-dynamo-attempt")).to.deep.equal([undefined, "2", "3"]);
      expect(sent("x-dynamo-failed-context")).to.deep.equal([undefined, "begun", "begun"]);
      expect(new Set(sent("x-dynamo-request-id")).size).to.equal(1);
    }
  });

  for (const { name, at = "cluster", killsANode, steps } of clientCases())
    it(`${name}, for every client`, async () => {
      const timeoutMs = at === "silent" ? SILENT_TIMEOUT_MS : CASE_TIMEOUT_MS;
      const endpoints = addresses[at];
      const runs = runners.map(async (runner) => {
        await runner.run({ bucket: runner.language, endpoints, timeoutMs, steps }).catch((cause: unknown) => {
          throw new Error(`the ${runner.language} client: ${String(cause)}`, { cause });
        });
      });
      if (killsANode === true) {
        await new Promise((resolve) => setTimeout(resolve, KILL_AFTER_MS));
        await endAtOnce(nodes.slice(2), "SIGKILL");
      }
      await Promise.all(runs);
    });
});

async function portOf(server: Server): Promise<number> {
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}
