import { expect } from "chai";
import { RingChangeRequest } from "../../../../../common/api/ring.ts";
import { checkBody } from "../../../../../node/http/admin/bodies.ts";

describe("checkBody", () => {
  const id = "00000000-0000-4000-8000-000000000001";
  const change = { changeId: "c", epoch: 4, type: "join", joining: [id] };

  it("returns a valid body unchanged", () => {
    expect(checkBody(RingChangeRequest, change)).to.deep.equal(change);
  });

  it("rejects an invalid body, naming the field, the problem and the field's description", () => {
    const epoch = "Description: Ring epoch that the client last read from GET /admin/v1/ring.";
    const cases: [unknown, string][] = [
      [[], "the body must be object"],
      [{ ...change, epoch: 0 }, `epoch must be >= 1. ${epoch}`],
      [{ ...change, epoch: undefined }, `epoch is required. ${epoch}`],
      [{ ...change, type: "grow" }, "type must be one of join, leave, replace"],
      [
        { ...change, joining: [id, "node-1"] },
        "joining[1] has an invalid format. Description: Node ID: a lowercase UUID.",
      ],
      [{ ...change, "leaving/~": [] }, 'unknown field "leaving/~"'],
    ];
    for (const [body, message] of cases)
      expect(() => checkBody(RingChangeRequest, JSON.parse(JSON.stringify(body))))
        .to.throw()
        .with.property("message", message);
  });
});
