import { expect } from "chai";
import { SIGN_IN_SECONDS, signedInAs, signIn } from "../../../../common/api/credentials.ts";

describe("a sign-in to the web console", () => {
  const key = new Uint8Array(32).fill(1);
  const nowMs = 1_800_000_000_000;

  it("is valid for some hours, under the key that it was made with", () => {
    const token = signIn(key, nowMs, "view");
    expect(signedInAs(token, key, nowMs)).to.equal("view");
    expect(signedInAs(token, new Uint8Array(32), nowMs)).to.equal(undefined);
    expect(signedInAs(token, key, nowMs + (SIGN_IN_SECONDS - 1) * 1_000)).to.equal("view");
    expect(signedInAs(token, key, nowMs + (SIGN_IN_SECONDS + 1) * 1_000)).to.equal(undefined);
  });

  it("cannot be made longer, nor get another role", () => {
    const [role, end, mac] = signIn(key, nowMs, "view").split(".");
    const forged = [
      `${role}.${Number(end) + 1}.${mac}`,
      `act.${end}.${mac}`,
      "",
      "view",
      `${role}.${end}.`,
      `${role}.${end}.${mac}x`,
    ];
    for (const token of forged) expect(signedInAs(token, key, nowMs), token).to.equal(undefined);
  });
});
