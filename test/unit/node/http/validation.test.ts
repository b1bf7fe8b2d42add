import { expect } from "chai";
import { RingChangeRequest } from "../../../../common/api/ring.ts";
import { invalidBody } from "../../../../node/http/admin/bodies.ts";
import { parseUpdateBody } from "../../../../node/http/update-body.ts";
import { validate } from "../../../../node/http/validation.ts";

describe("validation of request bodies", () => {
  const id = "00000000-0000-4000-8000-000000000001";
  const change = { changeId: "c", epoch: 4, type: "join", joining: [id] };

  it("returns a valid body unchanged", () => {
    expect(validate(RingChangeRequest, change, invalidBody)).to.deep.equal(change);
  });

  it("rejects an invalid body, naming the field, the problem and the field's description", () => {
    const epoch = "Description: Ring epoch that the client last read from GET /admin/v1/ring.";
    const cases: [unknown, string][] = [
      [[], "the body must be an object"],
      [{ ...change, epoch: 0 }, `epoch must be >= 1. ${epoch}`],
      [{ ...change, epoch: undefined }, `epoch is required. ${epoch}`],
      [{ ...change, type: "grow" }, "type must be one of join, leave, replace"],
      [
        { ...change, joining: [id, "node-1"] },
        "joining[1] has an invalid format. Description: Node ID: a lowercase UUID.",
      ],
      [
        { ...change, "leaving/~": [] },
        'unknown field "leaving/~"; valid fields are type, joining, leaving, changeId, epoch',
      ],
    ];
    for (const [body, message] of cases)
      expect(() => validate(RingChangeRequest, JSON.parse(JSON.stringify(body)), invalidBody))
        .to.throw()
        .with.property("message", message);
  });

  it("describes an invalid operation by the variant that it names", () => {
    const cases: [object, string | RegExp][] = [
      [{ op: "push" }, "operations[0].op must be one of set, unset, increment, take, add, remove"],
      [
        { op: "add", path: [], member: [] },
        'operations[0]: unknown field "member" for add; valid fields are op, path, members',
      ],
      [{ op: "remove", path: [] }, /^operations\[0\]\.members is required.* use `unset`/],
      [{ op: "add", path: [], members: Array(100_000).fill(1) }, /more than 4000 names or members/],
      [{ op: "unset", path: ["\ud800"] }, "operations[0].path[0] must be well-formed Unicode"],
    ];
    for (const [operation, message] of cases)
      expect(() => parseUpdateBody(Buffer.from(JSON.stringify({ operations: [operation] })))).to.throw(
        message,
      );
  });
});
