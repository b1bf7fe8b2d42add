import http from "node:http";
import type { RequestListener, Server, ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import {
  type ArrivalProcess,
  Arrivals,
  GoodputSlices,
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

  it("keeps sending on schedule when no responses arrive", async () => {
    const pending: ServerResponse[] = [];
    const target = await serve((_request, response) => {
      if (pending.push(response) === 49) for (const each of pending) each.end("ok");
    });
    const { steps, maxConnections } = await runOpenLoop(target, open(100, 0.5));
    expect(steps[0]).to.include({ scheduled: 49, good: 49 });
    expect(maxConnections).to.equal(49);
  });

  it("times out requests at their deadline", async () => {
    const target = await serve(() => undefined);
    const { steps } = await runOpenLoop({ ...target, deadlineMs: 100 }, open(100, 0.1));
    expect(steps[0]).to.include({ scheduled: 9, good: 0, timedOut: 9 });
  });

  it("includes queueing time in the latency", async () => {
    const target = await serve((_request, response) => void setTimeout(() => response.end("ok"), 40));
    const { steps } = await runOpenLoop({ ...target, maxConnections: 1 }, open(100, 0.2));
    // Nineteen sequential requests take at least 760 ms, and the last was scheduled at 190 ms.
    expect(steps[0]!.good).to.equal(19);
    expect(steps[0]!.goodMs!.max).to.be.above(500);
  });

  it("counts 503 with Retry-After separately from other responses", async () => {
    let count = 0;
    const target = await serve((_request, response) => {
      const kind = count++ % 3;
      if (kind === 0) response.setHeader("Retry-After", "1");
      response.writeHead(kind === 2 ? 404 : 503, { "Content-Length": "0" }).end();
    });
    const { steps } = await runOpenLoop(target, open(100, 0.3));
    const [step] = steps;
    expect(step).to.deep.include({ good: 0, shed: 10, timedOut: 0, connectionFailed: 0 });
    const others = step!.otherResponses;
    expect([others["503"], others["404"]]).to.deep.equal([10, 9]);
  });

  it("sends the next request only after a response in a closed loop", async () => {
    let [received, inFlight, maxInFlight] = [0, 0, 0];
    let release = (): void => {};
    const allReceived = new Promise<void>((resolve) => (release = resolve));
    const target = await serve((_request, response) => {
      maxInFlight = Math.max(maxInFlight, ++inFlight);
      if (++received === 3) release();
      const respond = (): void => {
        inFlight -= 1;
        response.end("ok");
      };
      void allReceived.then(() => setTimeout(respond, 10));
    });
    const startMs = performance.now();
    const perSecond = await runClosedLoop(target, { clients: 3, seconds: 0.3 });
    const seconds = (performance.now() - startMs) / 1_000;
    expect(maxInFlight).to.equal(3);
    expect(perSecond).to.be.within(received / seconds, received / 0.3);
  });

  it("survives a server that closes every connection", async () => {
    const target = await serve((request) => request.socket.destroy());
    const { steps } = await runOpenLoop(target, open(100, 0.2));
    expect(steps[0]).to.include({ scheduled: 19, connectionFailed: 19 });
  });
});

const STEPS = [
  { ratePerSecond: 1_000, seconds: 2 },
  { ratePerSecond: 4_000, seconds: 1 },
];

function generate(process: ArrivalProcess, seed = 1): { scheduledMs: number; step: number }[] {
  const arrivals = new Arrivals(STEPS, process, seededRandom(seed));
  const generated: { scheduledMs: number; step: number }[] = [];
  for (let scheduledMs = arrivals.nextMs; scheduledMs !== undefined; scheduledMs = arrivals.nextMs) {
    generated.push({ scheduledMs, step: arrivals.step });
    arrivals.advance();
  }
  return generated;
}

describe("arrivals", () => {
  it("are ordered and match each step's rate, for both arrival processes", () => {
    for (const process of ["uniform", "poisson"] as const) {
      const generated = generate(process);
      const counts = [0, 1].map((step) => generated.filter((arrival) => arrival.step === step).length);
      // Four standard deviations of a Poisson count are 180 and 253.
      expect(counts[0], process).to.be.within(1_820, 2_180);
      expect(counts[1], process).to.be.within(3_747, 4_253);
      for (const { scheduledMs, step } of generated)
        expect(scheduledMs).to.be.within(step === 0 ? 0 : 2_000, step === 0 ? 2_000 : 3_000);
      for (let i = 1; i < generated.length; i++)
        expect(generated[i]!.scheduledMs).to.be.at.least(generated[i - 1]!.scheduledMs);
    }
  });

  it("have constant gaps if uniform, and a coefficient of variation near 1 if Poisson", () => {
    const spread = (process: ArrivalProcess): number => {
      const times = generate(process).flatMap(({ scheduledMs, step }) => (step === 0 ? [scheduledMs] : []));
      const gaps = times.slice(1).map((scheduledMs, i) => scheduledMs - times[i]!);
      const mean = gaps.reduce((sum, gap) => sum + gap, 0) / gaps.length;
      return Math.sqrt(gaps.reduce((sum, gap) => sum + (gap - mean) ** 2, 0) / gaps.length) / mean;
    };
    expect(spread("uniform")).to.be.below(0.001);
    expect(spread("poisson")).to.be.within(0.85, 1.15);
  });

  it("are the same for the same seed", () => {
    expect(generate("poisson", 7)).to.deep.equal(generate("poisson", 7));
    expect(generate("poisson", 7)).not.to.deep.equal(generate("poisson", 8));
  });
});

/** `shares` is the percentage of successful requests in each slice of 200. */
function slices(shares: readonly number[]): GoodputSlices {
  const result = new GoodputSlices();
  shares.forEach((share, slice) => {
    for (let i = 0; i < 200; i++) result.count(slice * SLICE_MS + i, i < share * 2);
  });
  return result;
}

describe("recovery time", () => {
  const fromMs = 2 * SLICE_MS;
  const untilMs = 6 * SLICE_MS;

  it("lasts until the end of the last slice with too many failures", () => {
    expect(slices([100, 50, 50, 100, 98, 100]).recoveryMs(fromMs, untilMs)).to.equal(3 * SLICE_MS);
  });

  it("is zero if all slices are healthy from the start of the window", () => {
    expect(slices([0, 0, 99, 100, 100, 100]).recoveryMs(fromMs, untilMs)).to.equal(0);
  });

  it("is undefined if the last slice is unhealthy", () => {
    expect(slices([100, 50, 100, 100, 100, 90]).recoveryMs(fromMs, untilMs)).to.equal(undefined);
  });

  it("ignores a single failure in a slice with few requests", () => {
    const few = new GoodputSlices();
    for (let slice = 0; slice < 4; slice++) few.count(slice * SLICE_MS, slice !== 3);
    expect(few.recoveryMs(0, 4 * SLICE_MS)).to.equal(0);
  });
});
