import { expect } from "chai";
import { parseRingFormation } from "../../../../../node/http/admin/ring.ts";

describe("the body that forms a ring", () => {
  const ids = [1, 2, 3].map((n) => `00000000-0000-4000-8000-00000000000${n}`);

  it("is refused where it names fewer members than copies, also than the default", () => {
    expect(parseRingFormation({ clusterId: "c", members: ids })).to.include({ ok: true });
    const expected = "2 members cannot keep 3 copies: name more members, or fewer replicas";
    for (const replicas of [{}, { replicas: 3 }])
      expect(parseRingFormation({ clusterId: "c", members: ids.slice(0, 2), ...replicas })).to.deep.equal({
        ok: false,
        message: expected,
      });
    expect(parseRingFormation({ clusterId: "c", members: ids.slice(0, 1), replicas: 1 })).to.include({
      ok: true,
    });
  });
});
