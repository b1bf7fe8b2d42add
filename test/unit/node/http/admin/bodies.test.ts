import { expect } from "chai";
import { RingChangeRequest } from "../../../../../common/api/ring.ts";
import { checkBody } from "../../../../../node/http/admin/bodies.ts";

describe("a body that a schema checks", () => {
  const id = "00000000-0000-4000-8000-000000000001";
  const change = { changeId: "c", epoch: 4, type: "join", joining: [id] };

  it("comes out as it is", () => {
    expect(checkBody(RingChangeRequest, change)).to.deep.equal(change);
  });

  it("is refused with the field, what is wrong with it, and what it should be", () => {
    const epoch = "It is: Epoch of the ring that the caller has seen, from GET /admin/v1/ring.";
    const wrong: [unknown, string][] = [
      [[], "the body must be object"],
      [{ ...change, epoch: 0 }, `epoch must be >= 1. ${epoch}`],
      [{ ...change, epoch: undefined }, `epoch is missing. ${epoch}`],
      [{ ...change, type: "grow" }, "type is not one of join, leave, replace"],
      [
        { ...change, joining: [id, "node-1"] },
        "joining[1] has a wrong form. It is: Id of a node: a UUID in lower case.",
      ],
      [{ ...change, "leaving/~": [] }, 'unknown field "leaving/~"'],
    ];
    for (const [body, message] of wrong)
      expect(() => checkBody(RingChangeRequest, JSON.parse(JSON.stringify(body))))
        .to.throw()
        .with.property("message", message);
  });
});
