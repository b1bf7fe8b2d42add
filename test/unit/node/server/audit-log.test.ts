import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import {
  AuditLog,
  MAX_ENTRIES_PER_SOURCE,
  MAX_UNAUTHENTICATED_ENTRIES,
} from "../../../../node/server/audit-log.ts";
import { FakeClock } from "../../fake-clock.ts";

describe("audit log", () => {
  const clock = new FakeClock();
  let lines: LogLine[];
  let audit: AuditLog;
  beforeEach(() => {
    lines = [];
    audit = new AuditLog((line) => lines.push(line));
    clock.freeze();
  });

  const fail = (remote: string): void =>
    audit.authenticationFailed({ listener: "client", remote, credential: "none" });
  const act = (user: string, isAdministrator: boolean): void =>
    audit.adminRequest(
      {
        listener: "admin",
        remote: "10.0.0.1",
        credential: "password",
        user,
        method: "PUT",
        path: "/",
        status: 403,
        requestId: undefined,
        details: undefined,
      },
      { isAdministrator },
    );

  it("limits a flood from one address without hiding others, and reports what it dropped after a minute", async () => {
    for (let i = 0; i < MAX_ENTRIES_PER_SOURCE + 1_000; i++) fail("10.0.0.1");
    fail("10.0.0.2");
    expect(lines).to.have.length(MAX_ENTRIES_PER_SOURCE + 1);
    await clock.advance(60_000);
    expect(lines.at(-1)).to.deep.include({
      event: "audit_entries_dropped",
      audit: true,
      entries: 1_000,
      sources: [{ source: "10.0.0.1", entries: 1_000 }],
    });
    fail("10.0.0.1");
    expect(lines.at(-1)).to.include({ event: "authentication_failed" });
  });

  it("limits a flood from many addresses, but still records users, and everything that administrators do", () => {
    for (let i = 0; i < MAX_UNAUTHENTICATED_ENTRIES + 5; i++) fail(`2001:db8::${i}`);
    for (let i = 0; i < MAX_ENTRIES_PER_SOURCE + 2; i++) {
      act("shop", false);
      act("ada", true);
    }
    audit.flush();
    const count = (user: string): number => lines.filter((line) => line["user"] === user).length;
    expect([count("shop"), count("ada")]).to.deep.equal([MAX_ENTRIES_PER_SOURCE, MAX_ENTRIES_PER_SOURCE + 2]);
    expect(lines.at(-1)).to.include({ event: "audit_entries_dropped", entries: 7 });
  });
});
