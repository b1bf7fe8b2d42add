import { once } from "node:events";
import type { Socket } from "node:net";
import { expect } from "chai";
import { Access } from "../../../../node/core/auth/acl.ts";
import { until } from "../../until.ts";
import { RedisRig } from "./redis-rig.ts";

describe("the port for Redis clients, in a flood", () => {
  let rig: RedisRig;

  async function start(options: ConstructorParameters<typeof RedisRig>[0] = {}): Promise<void> {
    rig = new RedisRig(options);
    await rig.start();
  }

  afterEach(() => rig.stop());

  it("lets others have their turn beside a long pipeline that waits for nothing", async () => {
    await start();
    const client = await rig.connect();
    const commands = 600;
    // Each of them takes a quarter of a millisecond, whatever the machine.
    rig.onAnswer = () => {
      for (const endMs = performance.now() + 0.25; performance.now() < endMs;);
    };
    client.socket.write("*1\r\n$4\r\nPING\r\n".repeat(commands));
    let most = 0;
    for (let before = 0; before < commands; before = rig.observed.length) {
      await new Promise((resolve) => setImmediate(resolve));
      most = Math.max(most, rig.observed.length - before);
    }
    expect(most, "commands in one turn").to.be.below(300);
  });

  for (const command of ["PING", "COMMAND"])
    it(`counts the answers to ${command} that a client does not take, and then reads no more`, async () => {
      await start({ heldBytesMax: 1024 * 1024 });
      // As if the buffers of the kernel were full.
      const connected = once(rig.server.listener.server, "connection") as Promise<[Socket]>;
      const client = await rig.connect();
      const [served] = await connected;
      served.cork();
      const count = command === "PING" ? 3_000 : 300;
      client.send(...Array.from({ length: count }, () => [command]));
      await until("memory is short", () => rig.http.server.admission.isTight);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(rig.observed.length).to.be.below(command === "PING" ? 2_000 : 200);
      served.uncork();
      await until("the others are answered", () => rig.observed.length === count);
      await until("all bytes are released", () => rig.heldBytes === 0);
    });

  it("closes the connection of a stranger with many commands, also with empty ones", async () => {
    await start();
    rig.http.access = new Access({ anonymous: "none", users: {} });
    for (const [command, answers] of [
      ["*1\r\n$4\r\nPING\r\n", 33],
      ["*0\r\n", 1],
    ] as const) {
      const client = await rig.connect();
      client.socket.write(command.repeat(1_000));
      await until("the connection is closed", () => client.isClosed);
      expect(client.text.trim().split("\n")).to.have.lengthOf(answers);
    }
  });

  it("closes the connection of a stranger who fills the node's budget with a command in tiny pieces", async () => {
    await start();
    rig.http.access = new Access({ anonymous: "none", users: {} });
    const client = await rig.connect((socket) => socket.setNoDelay(true));
    client.socket.write("*1\r\n$16000\r\n");
    for (let i = 0; i < 15_000 && !client.isClosed; i++) {
      client.socket.write("x");
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(client.text).to.include("too much without a user");
    await until("all bytes are released", () => rig.heldBytes === 0);
  });
});
