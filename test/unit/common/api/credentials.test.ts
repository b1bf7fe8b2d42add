import { expect } from "chai";
import {
  CONSOLE_TOKEN_TTL_SECONDS,
  verifyConsoleToken,
  createConsoleToken,
} from "../../../../common/api/credentials.ts";

describe("console tokens", () => {
  const key = new Uint8Array(32).fill(1);
  const nowMs = 1_800_000_000_000;

  it("are valid until they expire, and only with the key that signed them", () => {
    const token = createConsoleToken(key, nowMs, "viewer");
    expect(verifyConsoleToken(token, key, nowMs)).to.equal("viewer");
    expect(verifyConsoleToken(token, new Uint8Array(32), nowMs)).to.equal(undefined);
    expect(verifyConsoleToken(token, key, nowMs + (CONSOLE_TOKEN_TTL_SECONDS - 1) * 1_000)).to.equal(
      "viewer",
    );
    expect(verifyConsoleToken(token, key, nowMs + (CONSOLE_TOKEN_TTL_SECONDS + 1) * 1_000)).to.equal(
      undefined,
    );
  });

  it("are rejected if the expiry or the role was tampered with", () => {
    const [role, expiry, mac] = createConsoleToken(key, nowMs, "viewer").split(".");
    const forged = [
      `${role}.${Number(expiry) + 1}.${mac}`,
      `editor.${expiry}.${mac}`,
      "",
      "viewer",
      `${role}.${expiry}.`,
      `${role}.${expiry}.${mac}x`,
    ];
    for (const token of forged) expect(verifyConsoleToken(token, key, nowMs), token).to.equal(undefined);
  });
});
