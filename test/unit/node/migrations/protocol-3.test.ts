import { expect } from "chai";
import { FORWARD } from "../../../../node/core/coordinator/forward-messages.ts";
import { empty } from "../../../../node/core/rpc/endpoint.ts";
import {
  decodeEnvelope,
  decodeRequest,
  encodeError,
  encodeResponse,
} from "../../../../node/core/rpc/messages.ts";
import { Protocol3Gate } from "../../../../node/migrations/protocol-3.ts";

/** test/faults/upgrade.test.ts runs the old commits themselves. */
describe("the gate before a peer of protocol 3", () => {
  let probes: Uint8Array[];
  let passed: string[];
  let gate: Protocol3Gate;
  const message = Uint8Array.of(1, 2, 3, 4, 5);
  const send = (priority: "control" | "bulk", bytes = message) =>
    gate.outgoing(bytes, priority, () => passed.push(`sent ${priority}`) > 0);
  const receive = (priority: "control" | "foreground", bytes: Uint8Array = message) =>
    gate.incoming(bytes, priority, () => void passed.push(`received ${priority}`));

  beforeEach(() => {
    [probes, passed] = [[], []];
    gate = new Protocol3Gate({ send: (probe) => probes.push(probe), refuse: () => passed.push("refused") });
    send("bulk");
    receive("foreground");
    send("control");
    receive("control");
    expect(passed.splice(0)).to.deep.equal(["sent control", "received control"]);
  });

  it("probes with a write that a current node decodes, and that no quorum allows", () => {
    const { request } = decodeRequest(FORWARD, decodeEnvelope(probes[0]!));
    expect(request.body).to.nested.include({ operation: "write", "request.options.w": 0 });
  });

  it("lets the waiting messages pass once the peer has decoded the probe", () => {
    receive("foreground", encodeResponse(empty, decodeEnvelope(probes[0]!).call, undefined));
    expect(passed).to.deep.equal(["sent bulk", "received foreground"]);
  });

  it("lets nothing pass if the peer has rejected the probe", () => {
    receive("foreground", encodeError(decodeEnvelope(probes[0]!).call, "invalid boolean: 2"));
    receive("foreground");
    expect(send("bulk")).to.equal(false);
    expect(passed).to.deep.equal(["refused"]);
  });

  it("bounds what waits", () => {
    const large = new Uint8Array(10 * 1024 * 1024);
    expect([1, 2, 3].map(() => send("bulk", large))).to.deep.equal([true, true, false]);
  });
});
