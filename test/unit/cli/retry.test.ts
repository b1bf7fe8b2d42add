import { expect } from "chai";
import { retryBatch, retryWrite } from "../../../cli/retry.ts";
import { DynamoClient } from "../../../client/client.ts";
import { type ScriptedResponse, ScriptedServer, written } from "../../support/clients/scripted-server.ts";

describe("the CLI's retries keep the ID and the stamp", () => {
  async function record(
    responses: (ScriptedResponse | "hang_up")[],
    run: (client: DynamoClient) => Promise<unknown>,
  ) {
    const server = await ScriptedServer.start((_, count) => responses[count - 1]!);
    const client = new DynamoClient({ endpoints: [server.endpoint], retries: 0, timeoutMs: 60_000 });
    await run(client);
    client.close();
    await server.stop();
    const sent = (name: string) => server.requests.map(({ headers }) => headers[`x-dynamo-${name}`]);
    expect(sent("attempt")).to.deep.equal([undefined, "2", "3"]);
    for (const name of ["request-id", "first-sent-ms"]) expect(new Set(sent(name)).size, name).to.equal(1);
    return server.requests.map(({ body }) => body.toString());
  }

  it("of a write", () =>
    record(["hang_up", "hang_up", written], (client) =>
      retryWrite((attempt) => client.delete("b", "k", attempt)),
    ));

  it("of each operation in a batch", async () => {
    const results = (...list: object[]) => ({ status: 200, body: JSON.stringify({ results: list }) });
    const failed = { status: 503, error: { code: "overloaded" } };
    const deletes = ["a", "b"].map((key) => ({ op: "delete", bucket: "b", key }) as const);
    const bodies = await record(["hang_up", results(written, failed), results(written)], (client) =>
      retryBatch(client, deletes),
    );
    const [first, ...later] = bodies.map((body) => body.match(/"requestId":"[^"]+"/g)!);
    expect(later).to.deep.equal([first, [first![1]]]);
  });
});
