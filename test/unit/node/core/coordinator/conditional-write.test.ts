import { expect } from "chai";
import { computeNextValue } from "../../../../../node/core/coordinator/conditional-write.ts";
import { NO_EXPIRY } from "../../../../../node/core/version/record.ts";

describe("computeNextValue", () => {
  const existing = { value: Uint8Array.of(1), lifetime: NO_EXPIRY };
  const [value, timeToLive] = [Uint8Array.of(2), { ttlMs: 5, maxAgeMs: 10 }];

  it("writes a value only if the condition of create, update or replace holds", () => {
    const writes = (["create", "update", "replace"] as const).map((kind) =>
      [undefined, existing].map(
        (current) => computeNextValue({ kind, value, timeToLive }, current, 0) !== undefined,
      ),
    );
    expect(writes).to.deep.equal([
      [true, false],
      [false, true],
      [true, true],
    ]);
  });

  it("changes the TTL only of a value that exists", () => {
    const change = { kind: "expire", timeToLive } as const;
    expect(computeNextValue(change, existing, 0)).to.deep.equal({ value: existing.value, timeToLive });
    expect(computeNextValue(change, undefined, 0)).to.equal(undefined);
  });
});
