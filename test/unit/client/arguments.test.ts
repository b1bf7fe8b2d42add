import { expect } from "chai";
import { DynamoClient, type DynamoError } from "../../../client/client.ts";
import { ScriptedServer, written } from "./scripted-server.ts";

describe("DynamoClient: an argument that is undefined by mistake", () => {
  const missing = undefined as never;
  let server: ScriptedServer;
  let client: DynamoClient;

  beforeEach(async () => {
    server = await ScriptedServer.start(() => written);
    client = new DynamoClient({ endpoints: [server.endpoint] });
  });
  afterEach(async () => {
    client.close();
    await server.stop();
  });

  const calls: Record<string, () => Promise<unknown>> = {
    "the sort key of a delete": () => client.delete("b", { key: "k", sort: missing }),
    "the sort key of a put": async () => client.putBlind("b", { key: "k", sort: missing }, "v"),
    "the sort key in a view": () => client.items("b", "k").delete(missing),
    "the sort key in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", sort: missing }]),
    "the context in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", context: missing }]),
    "the context of an entry in a view": () =>
      client.bucket("b").delete({ bucket: "b", key: "k", context: missing }),
    "the context of a document": () => client.document("b", "k").delete({ context: missing }),
    "the context of an update": () => client.document("b", "k").set("a", 1, { context: missing }),
    "a bound of a range delete": () => client.items("b", "k").deleteRange({ from: missing, to: "z" }),
    "the request ID of a retry": () =>
      client.document("b", "k").increment("n", 1, { requestId: missing, attempt: 2 }),
  };
  for (const [argument, call] of Object.entries(calls))
    it(`sends nothing without ${argument}`, async () => {
      expect(await call().catch(({ code }: DynamoError) => code)).to.equal("invalid_argument");
      expect(server.requests).to.deep.equal([]);
    });
});
