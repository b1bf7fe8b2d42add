import { createServer } from "node:net";
import { expect } from "chai";
import { startNode, stopAll } from "../support/real/peer-fixture.ts";
import { until } from "../support/until.ts";

// Not a unit test, because macOS has no loopback address other than 127.0.0.1.
describe("peer transport", () => {
  afterEach(stopAll);

  it("uses its listen address as the source address of outgoing connections", async () => {
    let sourceAddress: string | undefined;
    const server = createServer((socket) => {
      sourceAddress = socket.remoteAddress;
      socket.destroy();
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as { port: number };
    await startNode({ listen: { host: "127.0.0.3", port: 0 }, seeds: [`127.0.0.1:${port}`] });
    await until("the node connects", () => sourceAddress !== undefined);
    server.close();
    expect(sourceAddress).to.equal("127.0.0.3");
  });
});
