import { expect } from "chai";
import { DynamoClient, type DynamoError } from "../../../client/client.ts";
import { ScriptedServer, written } from "../../support/clients/scripted-server.ts";

describe("DynamoClient: an argument that is undefined or empty by mistake", () => {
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
    "the sort key of a put": () => client.put("b", { key: "k", sort: missing }, "v"),
    "the sort key in a view": () => client.items("b", "k").delete(missing),
    "the sort key in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", sort: missing }]),
    "the context in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", context: missing }]),
    "the context of an entry in a view": () =>
      client.bucket("b").delete({ bucket: "b", key: "k", context: missing }),
    "the context of a put": () => client.put({ bucket: "b", key: "k", context: "" }, "v"),
    "the context of a delete": () => client.delete({ bucket: "b", key: "k", context: "" }),
    "the context of a put in a batch": () =>
      client.batch([{ op: "put", bucket: "b", key: "k", value: "v", context: missing }]),
    "any text in the context in a batch": () =>
      client.batch([{ op: "put", bucket: "b", key: "k", value: "v", context: "" }]),
    "a bound of a range delete": () => client.items("b", "k").deleteRange({ from: missing, to: "z" }),
    "the request ID of a retry": () =>
      client.document("b.doc", "k").increment("n", 1, { requestId: missing, attempt: 2 }),
  };
  for (const [argument, call] of Object.entries(calls))
    it(`sends nothing without ${argument}`, async () => {
      expect(await call().catch(({ code }: DynamoError) => code)).to.equal("invalid_argument");
      expect(server.requests).to.deep.equal([]);
    });
});
