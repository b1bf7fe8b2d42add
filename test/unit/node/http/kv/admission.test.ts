import { expect } from "chai";
import { ByteBudget } from "../../../../../node/core/coordinator/footprint.ts";
import { Admission, type Stay } from "../../../../../node/http/kv/admission.ts";
import { EventLoopDelay } from "../../../../../node/http/kv/event-loop-delay.ts";
import { defaultHttpLimits } from "../../../../../node/http/server/http-limits.ts";
import { FakeClock } from "../../../fake-clock.ts";

describe("admission", () => {
  const clock = new FakeClock();
  it("holds each of two busy users to one half, and lets a third one into the emptier half", () => {
    const parts = { eventLoop: new EventLoopDelay(250), budget: new ByteBudget(1_000_000) };
    const admission = new Admission({ ...defaultHttpLimits, requestsMax: 100 }, parts);
    const letIn = (user: string, count: number): Stay[] => {
      const stays = Array.from({ length: count }, () =>
        admission.enter("read", admission.openFootprint(), user),
      );
      admission.makeRoom(performance.now());
      return stays.filter((stay) => typeof stay !== "string");
    };
    const busy = letIn("busy", 40);
    expect(letIn("greedy", 40).length + letIn("greedy", 200).length).to.equal(100);
    expect(letIn("third", 10)).to.have.lengthOf(10);
    for (const stay of busy) stay.leave({ failed: false });
    expect(letIn("greedy", 1).length + letIn("greedy", 1).length).to.equal(0);
  });

  it("gives the places of those who wait for peers to others, but not while all requests take long", async () => {
    clock.freeze();
    const limits = { ...defaultHttpLimits, delayMsTarget: 5 };
    const parts = { eventLoop: new EventLoopDelay(250), budget: new ByteBudget(1_000_000) };
    const admission = new Admission(limits, parts);
    const begin = (): Stay => {
      const footprint = admission.openFootprint();
      footprint.awaitPeers(true);
      const stay = admission.enter("write", footprint, "") as Stay;
      stay.waitInLine({ timeoutMs: 2_000, socket: undefined, begin: () => {}, refuse: () => {} });
      return stay;
    };
    const requestsAfterAWhile = (): number => {
      admission.makeRoom(performance.now() + 1_000);
      return admission.requests();
    };
    const late = Array.from({ length: 64 }, begin);
    await clock.advance(20);
    for (const stay of late) stay.leave({ failed: false });
    admission.adjust(performance.now());
    begin();
    expect(requestsAfterAWhile(), "an overload").to.equal(1);
    for (let i = 0; i < 8; i++) begin().leave({ failed: false });
    admission.adjust(performance.now());
    expect(requestsAfterAWhile(), "one silent node").to.equal(0);
  });
});
