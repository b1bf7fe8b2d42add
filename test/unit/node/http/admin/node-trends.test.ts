import { expect } from "chai";
import type { AdminHistory } from "../../../../../node/contract/history-types.ts";
import { trendsOf } from "../../../../../node/http/admin/node-trends.ts";
import { ScriptedAdmin } from "./scripted-admin.ts";

const trends = (history: Partial<AdminHistory>) => trendsOf({ ...new ScriptedAdmin().history(), ...history });
const HOUR_MS = 3_600_000;

describe("what the past of a node shows", () => {
  it("is an overload only if it lasts", () => {
    const requests = [100, 100, 100, 100, 100, 100];
    expect(trends({ requests, refused: [0, 0, 15, 15, 15, 15] }).refusedShare).to.equal(0.1);
    expect(trends({ requests, refused: [0, 0, 0, 0, 90, 90] }).refusedShare).to.equal(0);
  });

  it("is a disk that fills only if it did so throughout an hour", () => {
    const atMs = [0, HOUR_MS / 2, HOUR_MS];
    expect(trends({ atMs, freeBytes: [120, 110, 100] }).fullInMs).to.equal(5 * HOUR_MS);
    expect(trends({ atMs, freeBytes: [900, 100, 100] }).fullInMs).to.equal(null);
    expect(trends({ atMs: [0, 1, 2], freeBytes: [120, 110, 100] }).fullInMs).to.equal(null);
  });
});
