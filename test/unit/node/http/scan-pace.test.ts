import { expect } from "chai";
import type { PageOutcome, PageRequest } from "../../../../node/core/coordinator/types.ts";
import { pacedPage } from "../../../../node/http/scan-pace.ts";
import { noOptions } from "../core/coordinator/coordinator-rig.ts";

const BEGAN_MS = 10_000;
const scan: PageRequest = {
  bucket: undefined,
  prefix: new Uint8Array(0),
  after: undefined,
  limit: 1_000,
  shows: "records",
  options: noOptions,
};

interface Story {
  /** When another client asks, from the beginning of the page. */
  readonly otherMs: number;
  readonly tookMs?: number;
  readonly isLast?: boolean;
  readonly asked?: Partial<PageRequest>;
}

async function paceOf({ otherMs, tookMs = 10, isLast = false, asked }: Story) {
  let nowMs = BEGAN_MS;
  const seen = { limit: 0, restMs: 0 };
  const read = ({ limit }: PageRequest): Promise<PageOutcome> => {
    seen.limit = limit;
    nowMs += tookMs;
    return Promise.resolve({ kind: "page", records: [], next: isLast ? undefined : new Uint8Array(16) });
  };
  const latestRequestMs = (): number => (BEGAN_MS + otherMs <= nowMs ? BEGAN_MS + otherMs : -Infinity);
  await pacedPage(
    { ...scan, ...asked },
    { read, latestRequestMs, requestTimeoutMs: 2_000 },
    { nowMs: () => nowMs, rest: (ms) => Promise.resolve((seen.restMs = ms)) },
  );
  return seen;
}

describe("the pace of a scan with values", () => {
  it("is full speed on a node without other clients", async () => {
    expect(await paceOf({ otherMs: -1_000 })).to.deep.equal({ limit: 1_000, restMs: 0 });
  });

  it("has short pages after another client's request, and no rest if none has met the page", async () => {
    expect(await paceOf({ otherMs: -999 })).to.deep.equal({ limit: 50, restMs: 0 });
    expect(await paceOf({ otherMs: -1, asked: { limit: 7 } })).to.include({ limit: 7 });
  });

  it("has a rest after a page that a request has met, unless it was the last one", async () => {
    expect(await paceOf({ otherMs: 5 })).to.include({ restMs: 190 });
    expect(await paceOf({ otherMs: 5, isLast: true })).to.include({ restMs: 0 });
  });

  it("has bounded rests, which leave the client time for the answer", async () => {
    const within = (timeoutMs: number) =>
      paceOf({ otherMs: 5, tookMs: 100, asked: { options: { ...noOptions, timeoutMs } } });
    expect(await within(60_000)).to.include({ restMs: 500 });
    expect(await within(300)).to.include({ restMs: 50 });
    expect(await within(50)).to.include({ restMs: 0 });
  });

  it("does not hold for lists and counts", async () => {
    for (const shows of ["keys", "outlines"] as const)
      for (const otherMs of [-1, 5])
        expect(await paceOf({ otherMs, asked: { shows } })).to.deep.equal({ limit: 1_000, restMs: 0 });
  });
});
