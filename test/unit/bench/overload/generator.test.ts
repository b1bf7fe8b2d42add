import http from "node:http";
import type { RequestListener, Server, ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import {
  type ArrivalProcess,
  Arrivals,
  GoodSlices,
  type LoadTarget,
  runClosedLoop,
  runOpenLoop,
  seededRandom,
  SLICE_MS,
} from "../../../../bench/overload/generator.ts";

describe("load generator", () => {
  let server: Server | undefined;

  async function serve(listener: RequestListener): Promise<LoadTarget> {
    server = http.createServer(listener);
    await new Promise<void>((resolve) => server!.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as AddressInfo;
    return {
      baseUrls: [`http://127.0.0.1:${port}`],
      maxConnections: 100,
      deadlineMs: 60_000,
      nextRequest: () => "GET / HTTP/1.1\r\nHost: node\r\n\r\n",
    };
  }

  afterEach(() => {
    server?.closeAllConnections();
    server?.close();
  });

  const open = (ratePerSecond: number, seconds: number) => ({
    steps: [{ ratePerSecond, seconds }],
    arrivals: "uniform" as const,
    random: () => 0.5,
  });

  it("sends what is due although nothing is answered", async () => {
    const held: ServerResponse[] = [];
    const target = await serve((_request, response) => {
      if (held.push(response) === 49) for (const each of held) each.end("ok");
    });
    const { steps, maxConnections } = await runOpenLoop(target, open(100, 0.5));
    expect(steps[0]).to.include({ due: 49, good: 49 });
    expect(maxConnections).to.equal(49);
  });

  it("gives up at the deadline", async () => {
    const target = await serve(() => undefined);
    const { steps } = await runOpenLoop({ ...target, deadlineMs: 100 }, open(100, 0.1));
    expect(steps[0]).to.include({ due: 9, good: 0, timedOut: 9 });
  });

  it("counts the time for which a request waited to be sent", async () => {
    const target = await serve((_request, response) => void setTimeout(() => response.end("ok"), 40));
    const { steps } = await runOpenLoop({ ...target, maxConnections: 1 }, open(100, 0.2));
    // Nineteen sequential requests take at least 760 ms, and the last was scheduled at 190 ms.
    expect(steps[0]!.good).to.equal(19);
    expect(steps[0]!.goodMs!.max).to.be.above(500);
  });

  it("tells refusals with Retry-After from those without, and from other answers", async () => {
    let turn = 0;
    const target = await serve((_request, response) => {
      const kind = turn++ % 3;
      if (kind === 0) response.setHeader("Retry-After", "1");
      response.writeHead(kind === 2 ? 404 : 503, { "Content-Length": "0" }).end();
    });
    const { steps } = await runOpenLoop(target, open(100, 0.3));
    const [step] = steps;
    expect(step).to.deep.include({ good: 0, refused: 10, timedOut: 0, connectionFailed: 0 });
    const others = step!.otherAnswers;
    expect([others["503"], others["404"]]).to.deep.equal([10, 9]);
  });

  it("asks in a closed loop only after an answer", async () => {
    let [asked, underWay, most] = [0, 0, 0];
    let begin = (): void => {};
    const allHaveAsked = new Promise<void>((resolve) => (begin = resolve));
    const target = await serve((_request, response) => {
      most = Math.max(most, ++underWay);
      if (++asked === 3) begin();
      const answer = (): void => {
        underWay -= 1;
        response.end("ok");
      };
      void allHaveAsked.then(() => setTimeout(answer, 10));
    });
    const startMs = performance.now();
    const perSecond = await runClosedLoop(target, { clients: 3, seconds: 0.3 });
    const seconds = (performance.now() - startMs) / 1_000;
    expect(most).to.equal(3);
    expect(perSecond).to.be.within(asked / seconds, asked / 0.3);
  });

  it("survives a server that closes every connection", async () => {
    const target = await serve((request) => request.socket.destroy());
    const { steps } = await runOpenLoop(target, open(100, 0.2));
    expect(steps[0]).to.include({ due: 19, connectionFailed: 19 });
  });
});

const STEPS = [
  { ratePerSecond: 1_000, seconds: 2 },
  { ratePerSecond: 4_000, seconds: 1 },
];

function all(process: ArrivalProcess, seed = 1): { dueMs: number; step: number }[] {
  const arrivals = new Arrivals(STEPS, process, seededRandom(seed));
  const seen: { dueMs: number; step: number }[] = [];
  for (let dueMs = arrivals.nextMs; dueMs !== undefined; dueMs = arrivals.nextMs) {
    seen.push({ dueMs, step: arrivals.step });
    arrivals.advance();
  }
  return seen;
}

describe("arrivals", () => {
  it("come at the rate of their step and in order, uniform or not", () => {
    for (const process of ["uniform", "poisson"] as const) {
      const seen = all(process);
      const counts = [0, 1].map((step) => seen.filter((arrival) => arrival.step === step).length);
      // Four standard deviations of a Poisson count are 180 and 253.
      expect(counts[0], process).to.be.within(1_820, 2_180);
      expect(counts[1], process).to.be.within(3_747, 4_253);
      for (const { dueMs, step } of seen)
        expect(dueMs).to.be.within(step === 0 ? 0 : 2_000, step === 0 ? 2_000 : 3_000);
      for (let i = 1; i < seen.length; i++) expect(seen[i]!.dueMs).to.be.at.least(seen[i - 1]!.dueMs);
    }
  });

  it("have equal gaps where uniform, and gaps as scattered as they are long where Poisson", () => {
    const spread = (process: ArrivalProcess): number => {
      const dues = all(process).flatMap(({ dueMs, step }) => (step === 0 ? [dueMs] : []));
      const gaps = dues.slice(1).map((dueMs, i) => dueMs - dues[i]!);
      const mean = gaps.reduce((sum, gap) => sum + gap, 0) / gaps.length;
      return Math.sqrt(gaps.reduce((sum, gap) => sum + (gap - mean) ** 2, 0) / gaps.length) / mean;
    };
    expect(spread("uniform")).to.be.below(0.001);
    expect(spread("poisson")).to.be.within(0.85, 1.15);
  });

  it("are the same for the same seed", () => {
    expect(all("poisson", 7)).to.deep.equal(all("poisson", 7));
    expect(all("poisson", 7)).not.to.deep.equal(all("poisson", 8));
  });
});

/** `shares` is the percentage of successful requests in each slice of 200. */
function slices(shares: readonly number[]): GoodSlices {
  const counted = new GoodSlices();
  shares.forEach((share, slice) => {
    for (let i = 0; i < 200; i++) counted.count(slice * SLICE_MS + i, i < share * 2);
  });
  return counted;
}

describe("recovery", () => {
  const fromMs = 2 * SLICE_MS;
  const untilMs = 6 * SLICE_MS;

  it("ends with the last slice in which too many were not good", () => {
    expect(slices([100, 50, 50, 100, 98, 100]).recoveryMs(fromMs, untilMs)).to.equal(3 * SLICE_MS);
  });

  it("takes no time where all was good at once, whatever was before", () => {
    expect(slices([0, 0, 99, 100, 100, 100]).recoveryMs(fromMs, untilMs)).to.equal(0);
  });

  it("is unknown where the run ends in trouble", () => {
    expect(slices([100, 50, 100, 100, 100, 90]).recoveryMs(fromMs, untilMs)).to.equal(undefined);
  });

  it("takes one failure among few for no trouble", () => {
    const few = new GoodSlices();
    for (let slice = 0; slice < 4; slice++) few.count(slice * SLICE_MS, slice !== 3);
    expect(few.recoveryMs(0, 4 * SLICE_MS)).to.equal(0);
  });
});
