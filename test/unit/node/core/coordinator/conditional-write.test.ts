import { expect } from "chai";
import { valueAfter } from "../../../../../node/core/coordinator/conditional-write.ts";
import { ETERNAL } from "../../../../../node/core/version/record.ts";

describe("what a conditional write makes of the value that is there", () => {
  const shown = { value: Uint8Array.of(1), lifetime: ETERNAL };
  const [value, timeToLive] = [Uint8Array.of(2), { ttlMs: 5, maxAgeMs: 10 }];

  it("writes a value by the condition of its kind", () => {
    const writes = (["create", "update", "replace"] as const).map((kind) =>
      [undefined, shown].map((there) => valueAfter({ kind, value, timeToLive }, there, 0) !== undefined),
    );
    expect(writes).to.deep.equal([
      [true, false],
      [false, true],
      [true, true],
    ]);
  });

  it("gives another life only to a value that is there", () => {
    const change = { kind: "expire", timeToLive } as const;
    expect(valueAfter(change, shown, 0)).to.deep.equal({ value: shown.value, timeToLive });
    expect(valueAfter(change, undefined, 0)).to.equal(undefined);
  });
});
