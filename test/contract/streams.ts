import { createHash } from "node:crypto";
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import type http from "node:http";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { BINARY_SIBLINGS_TYPE, SIBLINGS_TYPE, TIME_HEADER } from "../../common/api/http.ts";
import { FrameType, MAX_FRAME_BODY_BYTES, MAX_MESSAGE_BYTES } from "../../common/api/stream.ts";
import { type Command, Driver, DRIVERS, type Reply } from "../support/clients/driver.ts";
import {
  binarySiblings,
  errorResponse,
  type RecordedRequest,
  type ScriptedResponse,
  ScriptedServer,
} from "../support/clients/scripted-server.ts";
import type { StreamCall } from "../support/clients/scripted-streams.ts";
import { until } from "../support/until.ts";

/** The cases for rules 22 to 28 of the client contract, whose order of events cases.yaml cannot express. */

/** Long enough for a request that should not be sent to arrive. */
const QUIET_MS = 150;
/** How much later than promised a call may return on a busy machine. */
const SLACK_MS = 400;

type Options = Partial<Command>;

interface Held extends RecordedRequest {
  readonly call: StreamCall;
  /** Responds, by default with success. */
  readonly release: (response?: ScriptedResponse) => void;
}

/** A new client and its servers. They hold the first request for a key that begins with "held", and serve all others. */
class Scene {
  readonly servers: ScriptedServer[] = [];
  readonly held: Held[] = [];
  /** While this returns true, a request is held, whatever its key. */
  holds = (_request: RecordedRequest, _server: ScriptedServer): boolean => false;
  /** If it is set, a request with another Authorization gets a 401. */
  login: string | undefined;
  client: Omit<Command, "call">;
  readonly #driver: Driver;

  constructor(driver: Driver, name: string) {
    this.#driver = driver;
    this.client = { client: name, endpoints: [], timeoutMs: 60_000, bucket: "b" };
  }

  async start(servers: number, options: Options): Promise<void> {
    for (let i = 0; i < servers; i++)
      this.servers.push(await ScriptedServer.start((request) => this.#serve(request, this.servers[i]!)));
    this.client = { ...this.client, endpoints: this.servers.map(({ endpoint }) => endpoint), ...options };
  }

  get server(): ScriptedServer {
    return this.servers[0]!;
  }

  run(call: Command["call"], key = "k", options: Options = {}): Promise<Reply> {
    return this.#driver.run({ ...this.client, call, key, value: "v", ...options });
  }

  async ok(call: Command["call"], key = "k", options: Options = {}): Promise<Reply> {
    const reply = await this.run(call, key, options);
    expect(reply.error, `${call} of ${key}: ${reply.error?.message}`).to.equal(undefined);
    return reply;
  }

  /** Starts a call, and waits until a server holds it. */
  async hold(
    call: Command["call"],
    options: Options = {},
  ): Promise<Held & { key: string; reply: Promise<Reply> }> {
    const index = this.held.length;
    const key = `held-${index}`;
    const reply = this.run(call, key, options);
    await until(`the ${call} has arrived`, () => this.held.length > index);
    return { ...this.held[index]!, key, reply };
  }

  /** Makes the client reset its stream, by canceling a write that gets no confirmation. It works once per client. */
  async provokeReset(): Promise<void> {
    const { reply } = await this.hold("put", { cancelable: true });
    await this.run("cancel");
    await reply;
  }

  requestsFor(key: string): RecordedRequest[] {
    return this.servers.flatMap(({ requests }) => requests.filter((request) => keyOf(request) === key));
  }

  attemptsOf(key: string): number[] {
    return this.requestsFor(key)
      .map((request) => attemptOf(request))
      .toSorted((a, b) => a - b);
  }

  async expectHeld(count: number): Promise<void> {
    await until(`${count} calls have arrived`, () => this.held.length >= count);
    await sleep(QUIET_MS);
    expect(this.held.length, "calls that have arrived").to.equal(count);
  }

  async stop(): Promise<void> {
    await this.run("close");
    await Promise.all(this.servers.map((server) => server.stop()));
  }

  #serve(request: RecordedRequest, server: ScriptedServer): ScriptedResponse | Promise<ScriptedResponse> {
    if (this.login !== undefined && request.headers.authorization !== this.login)
      return errorResponse(401, { code: "unauthenticated" });
    const key = keyOf(request);
    const isHeld =
      this.holds(request, server) || (key.startsWith("held") && this.requestsFor(key).length === 1);
    if (!isHeld) return success(request);
    if (request.call !== undefined) request.call.confirmsCancel = false;
    return new Promise((resolve) => {
      this.held.push({
        ...request,
        call: request.call!,
        release: (response) => resolve(response ?? success(request)),
      });
    });
  }
}

const keyOf = ({ target }: RecordedRequest): string => /\/v1\/kv\/b\/([^?]+)/.exec(target)?.[1] ?? "";
const attemptOf = ({ headers }: RecordedRequest): number => Number(headers["x-dynamo-attempt"] ?? 1);
const times = <T>(length: number, each: (i: number) => T): T[] => Array.from({ length }, (_, i) => each(i));

function success({ method, target }: RecordedRequest): ScriptedResponse {
  if (target.includes("/v1/time")) return { status: 200, headers: { [TIME_HEADER]: String(Date.now()) } };
  if (method === "GET") return binarySiblings(["v"]);
  return { status: 204, headers: { "X-Dynamo-Context": "written", ETag: '"2"' } };
}

function switchWithoutSubprotocol({ headers }: http.IncomingMessage): string {
  const key = `${headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
  const accept = createHash("sha1").update(key).digest("base64");
  return `HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`;
}

/** Declares the tests. `commandLine` starts a driver. */
export function describeStreams(commandLine: string): void {
  describe("streams", () => {
    let root: string;
    let driver: Driver;
    before(() => {
      root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bindings-"));
      mkdirSync(path.join(root, "store"));
      driver = new Driver(commandLine, { ...process.env, SERVICE_BINDING_ROOT: root });
    });
    after(() => {
      driver.close();
      rmSync(root, { recursive: true });
    });

    function bind(files: Readonly<Record<string, string>>): void {
      for (const [name, text] of Object.entries(files)) {
        writeFileSync(path.join(root, "new"), text);
        renameSync(path.join(root, "new"), path.join(root, "store", name));
      }
    }

    function test(
      name: string,
      body: (scene: Scene) => Promise<void>,
      { servers = 1, ...options }: Options & { servers?: number } = {},
    ): void {
      it(name, async () => {
        const scene = new Scene(driver, name);
        await scene.start(servers, options);
        try {
          await body(scene);
        } finally {
          await scene.stop();
        }
      });
    }

    describe("opening and closing", () => {
      test("one stream carries all calls, but not a long body", async (scene) => {
        await Promise.all(times(40, (i) => scene.ok(i % 2 ? "put" : "get", `k${i}`)));
        await scene.ok("put", "fits", { value: "x".repeat(MAX_FRAME_BODY_BYTES) });
        await scene.ok("put", "long", { value: "x".repeat(MAX_FRAME_BODY_BYTES + 1) });
        const { requests, streams } = scene.server;
        expect(requests.filter(({ call }) => call === undefined).map((each) => keyOf(each))).to.deep.equal([
          "long",
        ]);
        expect(streams.upgrades).to.have.length(1);
        await scene.run("close");
        await until("the stream is closed", () => streams.accepted[0]!.isEnded);
      });

      test("an endpoint's path is in the upgrade, and not in the frames", async (scene) => {
        await scene.ok("get", "k", { endpoints: [`${scene.server.endpoint}/kv`] });
        expect(scene.server.streams.upgrades.map(({ url }) => url)).to.deep.equal(["/kv/v1/stream"]);
        expect(scene.requestsFor("k")[0]!.target).to.match(/^\/kv\/v1\/kv\/b\/k\?/);
      });

      test("after go away, new calls use another stream, and the old one ends after its last response", async (scene) => {
        const put = await scene.hold("put");
        const { stream } = put.call;
        stream.send({ type: FrameType.goAway });
        await until("another stream is used", async () => {
          await scene.ok("get");
          return scene.server.requests.at(-1)!.call!.stream !== stream;
        });
        expect(stream.isEnded, "ended early").to.equal(false);
        put.release();
        expect((await put.reply).error).to.equal(undefined);
        await until("the old stream is closed", () => stream.isEnded);
        expect(scene.requestsFor(put.key)).to.have.length(1);
      });

      test(
        "a new password gets a new stream, at once even if the old one was refused",
        async (scene) => {
          const { streams, requests, endpoint } = scene.server;
          const login = (password: string): string => `Basic ${btoa(`shop:${password}`)}`;
          bind({ type: "dynamokv", uri: endpoint, username: "shop", password: "first" });
          streams.answer = ({ headers }) =>
            headers.authorization === login("first")
              ? errorResponse(401, { code: "unauthenticated" })
              : undefined;
          await scene.ok("get");
          for (const password of ["second", "third"]) {
            bind({ password });
            // A client need not read the password again before the old one is refused.
            scene.login = login(password);
            // Nor more often than once a second.
            await sleep(1_100);
            await scene.ok("get");
            expect(requests.at(-1)!.call, "on a stream").to.not.equal(undefined);
          }
          await until("the old stream is closed", () => streams.accepted[0]!.isEnded);
        },
        { endpoints: [] },
      );

      test(
        "calls stay with one endpoint until it has 32",
        async (scene) => {
          for (let i = 0; i < 6; i++) await scene.ok("get");
          expect(scene.servers.filter(({ requests }) => requests.length > 0)).to.have.length(1);
          const gets = times(48, (i) => scene.ok("get", `held-${i}`));
          await until(() => scene.held.length === 48);
          expect(new Set(scene.held.map(({ call }) => call.stream)).size, "streams in use").to.be.above(1);
          for (const each of scene.held) each.release();
          await Promise.all(gets);
        },
        { servers: 3 },
      );
    });

    describe("the fallback", () => {
      const refusals: Record<string, (upgrade: http.IncomingMessage) => ScriptedResponse | string> = {
        "400, as from an older node": () => errorResponse(400, { code: "bad_request" }),
        "200, as from a login page": () => ({ status: 200, body: "<h1>Sign in</h1>" }),
        "a redirect": () => ({ status: 302, headers: { Location: "/login" } }),
        "101 without the subprotocol": switchWithoutSubprotocol,
      };
      for (const [name, answer] of Object.entries(refusals))
        test(`after ${name}, calls are plain requests without a window`, async (scene) => {
          const { streams, requests } = scene.server;
          streams.answer = answer;
          const puts = times(20, (i) => scene.ok("put", `held-${i}`));
          await until(() => scene.held.length === 20);
          for (const each of scene.held) each.release();
          await Promise.all(puts);
          await scene.ok("get");
          expect(
            requests.filter((request) => attemptOf(request) > 1 || request.target.includes("login")),
          ).to.deep.equal([]);
          expect(streams.upgrades, "upgrades").to.have.length(1);
        });

      test(
        "after a 5xx status, a stream is tried again a second later, but not after a 4xx status",
        async (scene) => {
          const [brief, lasting] = scene.servers as [ScriptedServer, ScriptedServer];
          const other = { client: "refused for long", endpoints: [lasting.endpoint] };
          scene.client = { ...scene.client, endpoints: [brief.endpoint] };
          lasting.streams.answer = () => ({ status: 404 });
          await scene.ok("put", "k", other);
          brief.streams.answer = () => (brief.streams.upgrades.length === 1 ? { status: 503 } : undefined);
          const startedMs = performance.now();
          await scene.ok("put", "first");
          expect(scene.attemptsOf("first")).to.deep.equal([1]);
          await until("a stream is used", async () => {
            await scene.ok("get");
            return brief.requests.at(-1)!.call !== undefined;
          });
          expect(performance.now() - startedMs).to.be.within(900, 10_000);
          await scene.ok("get", "k", other);
          await scene.run("close", "", other);
          expect(lasting.streams.upgrades, "upgrades").to.have.length(1);
        },
        { servers: 2 },
      );

      test(
        "behind a proxy that answers no upgrade, calls are plain requests, and only the first one waits",
        async (scene) => {
          scene.server.streams.answer = () => "";
          await scene.ok("put");
          const startedMs = performance.now();
          const puts = times(20, (i) => scene.ok("put", `held-${i}`));
          await until(() => scene.held.length === 20);
          expect(performance.now() - startedMs).to.be.below(2 * SLACK_MS);
          for (const each of scene.held) each.release();
          await Promise.all(puts);
          expect(scene.server.requests.map((each) => attemptOf(each))).to.deep.equal(times(21, () => 1));
        },
        { timeoutMs: 5_000 },
      );

      test(
        "the option turns streams off",
        async (scene) => {
          await scene.ok("put");
          await scene.ok("get");
          expect(scene.server.streams.upgrades).to.have.length(0);
        },
        { stream: false },
      );
    });

    describe("cancellation", () => {
      for (const ending of ["the confirmation", "a response"])
        test(
          `a write that times out waits for ${ending}, and other calls survive`,
          async (scene) => {
            const put = await scene.hold("put");
            await sleep(600);
            await scene.ok("get");
            const other = await scene.hold("put");
            await until("the write is canceled", () => put.call.isCanceled, { pollMs: 5 });
            await sleep(30);
            expect(scene.requestsFor(put.key), "attempts before the end of the first").to.have.length(1);
            if (ending === "a response") put.release();
            else put.call.confirmCancel();
            other.release();
            expect([(await put.reply).error, (await other.reply).error]).to.deep.equal([
              undefined,
              undefined,
            ]);
            if (ending !== "a response") expect(scene.attemptsOf(put.key)).to.deep.equal([1, 2]);
            expect(scene.requestsFor(other.key)).to.have.length(1);
            await sleep(300);
            expect(put.call.stream.isEnded, "the stream has ended").to.equal(false);
          },
          { timeoutMs: 2_500 },
        );

      test("without a confirmation, a write returns only after a reset, and the calls that it cuts off are retried", async (scene) => {
        const [get, other] = [await scene.hold("get"), await scene.hold("put")];
        const put = await scene.hold("put", { cancelable: true });
        await scene.ok("get");
        const canceledMs = performance.now();
        await scene.run("cancel");
        expect((await put.reply).error).to.include({ code: "aborted", maybeApplied: true });
        expect(performance.now() - canceledMs).to.be.below(50 + SLACK_MS);
        // The reset has reached this machine before the reply, but this process may read them in either order.
        await sleep(2);
        expect(put.call.stream.isReset, "the stream is reset").to.equal(true);
        expect([(await get.reply).error, (await other.reply).error]).to.deep.equal([undefined, undefined]);
        expect(scene.attemptsOf(other.key)).to.deep.equal([1, 2]);
        expect(scene.requestsFor(put.key)).to.have.length(1);
      });

      test("a canceled write waits longer for the confirmation of a distant node, and so cuts no call off", async (scene) => {
        await scene.ok("put");
        const slow = times(8, (i) => scene.ok("get", `held-${i}`));
        await scene.expectHeld(8);
        for (const each of scene.held) each.release();
        await Promise.all(slow);
        const other = await scene.hold("get");
        const put = await scene.hold("put", { cancelable: true });
        await scene.run("cancel");
        await sleep(100);
        put.call.confirmCancel();
        expect((await put.reply).error).to.include({ code: "aborted" });
        other.release();
        expect((await other.reply).error).to.equal(undefined);
        expect(scene.requestsFor(other.key)).to.have.length(1);
        expect(put.call.stream.isEnded, "the stream has ended").to.equal(false);
      });

      for (const [window, transport] of [
        [8, "as a plain request"],
        [7, "on a stream"],
      ] as const)
        test(`with a window of ${window}, a call that is cut off goes on ${transport}`, async (scene) => {
          scene.server.streams.grant(window);
          const others = [await scene.hold("get"), await scene.hold("put")];
          await scene.provokeReset();
          for (const { key, reply } of others) {
            expect((await reply).error).to.equal(undefined);
            expect(scene.requestsFor(key).map(({ call }) => call !== undefined)).to.deep.equal([
              true,
              transport === "on a stream",
            ]);
          }
        });

      test("a call that is cut off in its last retry gets another attempt", async (scene) => {
        scene.holds = (request) => keyOf(request) === "last" && scene.held.length < 5;
        const get = scene.run("get", "last");
        for (let i = 0; i < 4; i++) {
          await until(() => scene.held.length > i);
          scene.held[i]!.release(errorResponse(503, { code: "overloaded", maybeApplied: false }));
        }
        await until(() => scene.held.length === 5);
        await scene.provokeReset();
        expect((await get).error).to.equal(undefined);
        expect(scene.requestsFor("last")).to.have.length(6);
      });

      test("a read returns without a confirmation, and its late response reaches no other call", async (scene) => {
        const get = await scene.hold("get", { cancelable: true });
        await scene.run("cancel");
        expect((await get.reply).error).to.include({ code: "aborted", maybeApplied: false });
        await until("the read is canceled", () => get.call.isCanceled);
        const next = await scene.hold("get");
        await sleep(300);
        get.call.respond(binarySiblings(["late"]));
        next.release();
        expect((await next.reply).values).to.deep.equal(["v"]);
        expect(scene.server.streams.upgrades).to.have.length(1);
        expect(get.call.stream.isEnded, "the stream has ended").to.equal(false);
      });

      for (const [name, options, limitMs] of [
        ["the caller's deadline", { deadlineMs: 600, timeoutMs: 60_000 }, 600],
        ["the timeout", { timeoutMs: 1_000 }, 1_000],
      ] as const)
        test(`${name} holds on a busy stream that confirms nothing`, async (scene) => {
          scene.client = { ...scene.client, timeoutMs: options.timeoutMs };
          await scene.ok("put");
          scene.holds = ({ method }) => method === "PUT";
          const chatter = setInterval(() => scene.server.streams.grant(1_024), 20);
          const startedMs = performance.now();
          const { error } = await scene.run("put", "k", options).finally(() => clearInterval(chatter));
          expect(performance.now() - startedMs).to.be.below(limitMs + SLACK_MS);
          expect(error?.maybeApplied).to.equal(true);
          await sleep(2);
          expect(scene.held.map(({ call }) => call.stream.isReset)).to.not.include(false);
        });

      test(
        "a read leaves a silent stream",
        async (scene) => {
          await scene.ok("get");
          scene.holds = ({ call }) => call!.stream === scene.server.streams.accepted[0];
          await scene.ok("get", "stuck");
          expect(scene.requestsFor("stuck")).to.have.length(2);
        },
        { timeoutMs: 2_500 },
      );

      test(
        "callers that give up early avoid a frozen node, even if the other one keeps no turn",
        async (scene) => {
          let frozen: ScriptedServer | undefined;
          for (const server of scene.servers) {
            server.answersProbes = false;
            server.streams.answer = () => ((frozen ??= server) === server ? "" : { status: 404 });
          }
          scene.holds = (_, server) => server === frozen;
          let failures = 0;
          for (let i = 0; i < 30; i++)
            if ((await scene.run("get", "k", { deadlineMs: 400 })).error !== undefined) failures++;
          // Three calls last long enough to notice, and one more tries the node after each cooldown.
          expect(failures).to.be.at.most(10);
        },
        { servers: 2 },
      );
    });

    describe("the window", () => {
      test("is obeyed, also when it is raised and lowered", async (scene) => {
        const { streams } = scene.server;
        streams.grant(2);
        await scene.ok("get");
        scene.holds = () => true;
        const gets = times(16, (i) => scene.ok("get", `k${i}`));
        await scene.expectHeld(2);
        streams.grant(12);
        await scene.expectHeld(12);
        streams.grant(1);
        for (const each of scene.held) each.release();
        await scene.expectHeld(13);
        scene.holds = () => false;
        scene.held.at(-1)!.release();
        await Promise.all(gets);
        expect(scene.server.requests).to.have.length(17);
      });

      for (const [slow, other] of [
        ["put", "get"],
        ["get", "put"],
      ] as const)
        test(`is separate for reads and writes, so a ${other} does not wait for slow ${slow}s`, async (scene) => {
          scene.server.streams.grant(2);
          await scene.ok("get");
          scene.holds = (request) => keyOf(request).startsWith("slow");
          const calls = times(6, (i) => scene.ok(slow, `slow-${i}`));
          await scene.expectHeld(2);
          calls.push(scene.ok(other, "other"));
          await until(`the ${other} has arrived`, () => scene.requestsFor("other").length > 0, {
            timeoutMs: 5_000,
          });
          expect(scene.held, "slow calls that have arrived").to.have.length(2);
          scene.holds = () => false;
          for (const each of scene.held) each.release();
          await Promise.all(calls);
        });

      test(
        "the excess waits for longer than its timeout, and a call that is canceled there is never sent",
        async (scene) => {
          scene.server.streams.grant(1);
          await scene.ok("put");
          scene.holds = () => true;
          const puts = times(8, (i) => scene.ok("put", `k${i}`));
          await until(() => scene.held.length === 1);
          const canceled = scene.run("put", "canceled", { cancelable: true });
          await sleep(100);
          await scene.run("cancel");
          expect((await canceled).error).to.include({ code: "aborted", maybeApplied: false });
          for (let i = 0; i < 8; i++) {
            await sleep(220);
            await until(() => scene.held.length > i);
            scene.held[i]!.release();
          }
          await Promise.all(puts);
          expect(scene.server.requests.map((each) => attemptOf(each))).to.deep.equal(times(9, () => 1));
        },
        { timeoutMs: 1_500 },
      );

      // In Java a deadline is an interrupt, which the client cannot foresee, so it must outlast the first attempt.
      const shortestMs = commandLine === DRIVERS.Java ? 4_000 : 2_000;
      for (const [name, deadlines] of [
        ["", [undefined]],
        [", even with mixed deadlines", [shortestMs, undefined, shortestMs + 1_000]],
      ] as const)
        test(
          `a silent endpoint with a window of 1 fails no call${name}`,
          async (scene) => {
            for (const { streams } of scene.servers) streams.grant(1);
            await scene.ok("put");
            const silent = scene.servers.find(({ requests }) => requests.length > 0)!;
            scene.holds = (_, server) => server === silent;
            silent.answersProbes = false;
            silent.streams.answer = () => "";
            const first = scene.ok("put", "first");
            await until(() => scene.held.length === 1);
            const keys = times(24, (i) => `k${i}`);
            await Promise.all([
              first,
              ...keys.map((key, i) => scene.ok("put", key, { deadlineMs: deadlines[i % deadlines.length] })),
            ]);
            for (const key of keys)
              expect(scene.attemptsOf(key), key).to.deep.equal(
                times(scene.requestsFor(key).length, (i) => i + 1),
              );
          },
          { servers: 2, timeoutMs: 5_000 },
        );
    });

    describe("responses", () => {
      test("the parts of a long one are joined, while other calls go on", async (scene) => {
        const value = times(30_000, (i) => `é${i}`).join();
        const { body, ...response } = binarySiblings([value]);
        const get = await scene.hold("get");
        get.call.sendPart(body.subarray(0, MAX_FRAME_BODY_BYTES));
        expect((await scene.ok("get")).values).to.deep.equal(["v"]);
        get.release({ ...response, body: body.subarray(MAX_FRAME_BODY_BYTES) });
        expect((await get.reply).values).to.deep.equal([value]);
      });

      for (const [name, options] of [
        ["on a stream", {}],
        ["without one", { stream: false }],
      ] as const)
        test(
          `a get asks for binary siblings, and accepts JSON too, ${name}`,
          async (scene) => {
            const read = async (response: ScriptedResponse): Promise<Reply> => {
              const get = await scene.hold("get");
              expect(get.headers.accept).to.satisfy((accept: string) =>
                accept.startsWith(`${BINARY_SIBLINGS_TYPE},`),
              );
              expect(get.headers.accept).to.include(SIBLINGS_TYPE);
              get.release(response);
              return get.reply;
            };
            for (const values of [[], [""], ["é", "", "c"]])
              expect(await read(binarySiblings(values))).to.deep.include({
                values,
                context: "of-all",
                etag: '"2"',
              });

            const siblings = [
              { value: btoa("a"), contentType: "text/plain", modified: "2026-01-02T03:04:05.678Z" },
            ];
            const headers = {
              "Content-Type": SIBLINGS_TYPE,
              "X-Dynamo-Context": "c",
              "X-Dynamo-Owners": "2/3",
              ETag: '"3"',
            };
            const json = JSON.stringify({ siblings, context: "c", owners: { responded: 2, total: 3 } });
            expect(await read({ status: 200, headers, body: json })).to.deep.include({
              values: ["a"],
              context: "c",
              etag: '"3"',
            });

            const { body, ...response } = binarySiblings(["value"]);
            const countless = Buffer.concat([binarySiblings([]).body.subarray(0, -4), Buffer.alloc(4, 0xff)]);
            for (const bad of [Buffer.alloc(0), body.subarray(0, 5), body.subarray(0, -1), countless])
              expect((await read({ ...response, body: bad })).error?.code).to.equal("invalid_response");
          },
          options,
        );

      const faults: Record<string, (call: StreamCall) => void> = {
        "a frame of an unknown type": ({ stream, number }) => stream.send({ type: 99, call: number }),
        "a response to an unknown call": ({ stream }) =>
          stream.send({ type: FrameType.response, call: 2 ** 31 - 1, head: "200" }),
        "a response without a status": ({ stream, number }) =>
          stream.send({ type: FrameType.response, call: number, head: "OK" }),
        "a window of 0": ({ stream }) => stream.send({ type: FrameType.window, call: 0 }),
        "a message that ends within a frame": ({ stream }) => stream.webSocket.send(Buffer.alloc(13, 1)),
        "a message that is too large": ({ stream }) =>
          stream.webSocket.send(Buffer.alloc(MAX_MESSAGE_BYTES + 1)),
        "a text message": ({ stream }) => stream.webSocket.send("hello"),
      };
      for (const [name, inject] of Object.entries(faults))
        test(`after ${name}, a write succeeds or may have been applied, and the next call works`, async (scene) => {
          const put = await scene.hold("put");
          inject(put.call);
          put.release();
          const { error } = await put.reply;
          if (error !== undefined) expect(error).to.include({ code: "invalid_response", maybeApplied: true });
          const attempts = scene.attemptsOf(put.key);
          expect(attempts).to.deep.equal([1, 2].slice(0, attempts.length));
          await scene.ok("get");
        });
    });
  });
}
