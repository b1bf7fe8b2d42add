import { expect } from "chai";
import { RequestText } from "../../../../bench/overload/request-text.ts";

describe("the requests of the overload benchmark", () => {
  it("put no key of an earlier round again, which would give it a sibling", () => {
    const options = { workload: "put", valueBytes: 1, deadlineMs: 1_000, keys: 1, random: () => 0 } as const;
    const rounds = [new RequestText(options), new RequestText(options)];
    expect(new Set(rounds.flatMap((round) => [round.next(), round.next()])).size).to.equal(4);
  });
});
