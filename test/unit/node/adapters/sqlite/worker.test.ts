import { MessageChannel } from "node:worker_threads";
import { expect } from "chai";
import * as fc from "fast-check";
import { PortPipe } from "../../../../../node/adapters/sqlite/worker.ts";
import { ByteWriter, MAX_POOLED_BYTES } from "../../../../../node/core/codec/bytes.ts";

describe("PortPipe", () => {
  const size = fc.oneof(
    fc.nat(2 * MAX_POOLED_BYTES),
    fc.constantFrom(0, MAX_POOLED_BYTES, MAX_POOLED_BYTES + 1),
  );

  it("delivers exactly the bytes of each message, although messages that are written together share buffers", async () => {
    const { port1, port2 } = new MessageChannel();
    const [sender, receiver] = [new PortPipe(port1), new PortPipe(port2)];
    const received: Uint8Array[] = [];
    receiver.onMessage((message) => received.push(message));
    await fc.assert(
      fc.property(fc.array(fc.record({ capacity: size, length: size, byte: fc.nat(255) })), (messages) => {
        const contents = messages.map(({ length, byte }) => Buffer.alloc(length, byte));
        const writers = messages.map(({ capacity }) => new ByteWriter(capacity));
        writers.forEach((writer, i) => writer.raw(contents[i]!));
        for (const writer of writers) sender.post(writer.finish());
        receiver.drain();
        expect(Buffer.concat(received).equals(Buffer.concat(contents))).to.equal(true);
        expect(received.splice(0).map(({ length }) => length)).to.deep.equal(
          messages.map(({ length }) => length),
        );
      }),
    );
    port1.close();
  });
});
