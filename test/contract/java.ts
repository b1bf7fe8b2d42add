import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { setImmediate } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { BINARY_SIBLINGS_TYPE } from "../../common/api/http.ts";
import { FrameType, MAX_FRAME_BODY_BYTES } from "../../common/api/stream.ts";
import { binarySiblings, type Script, ScriptedServer } from "../support/clients/scripted-server.ts";
import { reservePorts } from "../support/real/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { readBlocks } from "../support/shell-blocks.ts";
import { until } from "../support/until.ts";

/** What concerns only the Java client. `make test-clients` runs this file. */

const ROOT = fileURLToPath(new URL("../../", import.meta.url));
/** The library and its dependencies, from drivers/java/build.sh. */
const FILES = path.join(ROOT, ".local/drivers/java-files");
/** Programs that run for seconds gain nothing from the optimizing compiler. */
const LIGHT = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC";

/** The methods of java/tests/ClientTest.java. */
const CLIENT_TESTS = {
  secondAddress: "uses the second address of a name if the first drops all packets",
  hugeResponse: "survives a response that is larger than its heap",
  queue: "queues calls in order, until they are interrupted, have waited too long, or the client is closed",
  ownInterrupt: "clears the interrupt that has announced the loss of a lease",
  foreignInterrupt: "keeps an interrupt from elsewhere when a lease is lost",
  watchEnds: "ends a watch when it or the client is closed, or its thread is interrupted",
  watchFails: "reports the errors after which a watch tries again, and throws the others",
  binaryKey: "lists all other keys before it reports one that is not UTF-8",
  listingEnds: "ends a listing within a page when its thread is interrupted",
};

describe("the Java client in an application", function () {
  this.timeout(900_000);
  const harness = new LocalClusterHarness();
  const address = harness.nodes(1)[0]!.client;
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-java-"));
  const env = { ...process.env, DYNAMOKV_ENDPOINTS: `http://${address}`, JAVA_TOOL_OPTIONS: LIGHT };
  const client = new DynamoClient({ endpoints: [address], timeoutMs: 60_000 });
  /** Receives the traces of the example. */
  let collector: ScriptedServer;

  async function shell(commands: string, timeout = 120_000): Promise<string> {
    const { stdout } = await promisify(execFile)("bash", ["-euc", commands], {
      cwd: scratch,
      env,
      timeout,
    }).catch((error: Error & { stdout: string }) => expect.fail(`${error.message}\n${error.stdout}`));
    return stdout;
  }

  /** Runs the test beside a program, whose output it can wait for. */
  async function withProgram(
    command: string,
    variables: Readonly<Record<string, string>>,
    test: (untilPrinted: (text: string) => Promise<unknown>) => Promise<void>,
  ): Promise<void> {
    const program = spawn("bash", ["-c", `exec env ${command} 2>&1`], {
      cwd: scratch,
      env: { ...env, ...variables },
    });
    const closed = once(program, "close");
    let output = "";
    program.stdout.on("data", (bytes: Buffer) => (output += bytes.toString()));
    try {
      await test((text) =>
        until(
          `"${text}" is printed`,
          () => output.includes(text) || (program.exitCode !== null && expect.fail("it has exited")),
        ),
      );
    } catch (cause) {
      throw new Error(`${String(cause)}\n${output}`, { cause });
    } finally {
      program.kill("SIGKILL");
      await closed;
    }
  }

  before(async () => {
    collector = await ScriptedServer.start(() => ({ status: 200 }));
    expectCode(await harness.up("--nodes", "1"), 0);
  });
  after(async () => {
    await collector.stop();
    client.close();
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  describe("on the module path", () => {
    const modules = `${FILES}/classes:${FILES}/lib:${FILES}/test-lib`;
    const java = `java -Xmx256m -Djdk.net.hosts.file=hosts -p ${modules}:tests`;
    const run = (main: string, endpoint = env.DYNAMOKV_ENDPOINTS): Promise<string> =>
      shell(`DYNAMOKV_ENDPOINTS=${endpoint} exec ${java} -m tests/tests.${main}`);

    async function runScripted(main: string, script: Script): Promise<void> {
      const server = await ScriptedServer.start(script);
      await run(main, server.endpoint).finally(() => server.stop());
    }

    before(async () => {
      writeFileSync(path.join(scratch, "hosts"), "127.0.0.2 db.example\n127.0.0.1 db.example\n");
      await shell(
        `javac -encoding UTF-8 -p ${modules} -d tests $(find ${ROOT}test/contract/java -name '*.java')`,
      );
    });

    it("converts JSON without changing it, or refuses", () => run("JsonTest"));
    for (const [method, name] of Object.entries(CLIENT_TESTS)) it(name, () => run(`ClientTest ${method}`));

    it("lets no line break into the head of a frame", () => run("StreamTest lineBreak"));
    it("does not hold calls back for a virtual thread that cannot run", () => run("StreamTest busyCarrier"));

    it("puts the calls of threads that it has woken together into few messages", async () => {
      const head = `200\ncontent-type:${BINARY_SIBLINGS_TYPE}`;
      const { body } = binarySiblings([]);
      let [calls, messages] = [0, 0];
      await runScripted("StreamTest inStep", (request) => {
        const { stream } = request.call!;
        if (calls++ === 0) stream.webSocket.on("message", () => messages++);
        if (calls % 16 > 0) return "no_response";
        stream.send(...stream.open.keys().map((call) => ({ type: FrameType.response, call, head, body })));
        stream.open.clear();
        return "no_response";
      });
      expect(messages).to.be.below(calls / 2);
    });

    it("survives parts and a message on a stream that are larger than its heap", () =>
      runScripted("StreamTest hugeResponses", async ({ call, target }, count) => {
        const part = Buffer.alloc(MAX_FRAME_BODY_BYTES);
        const { stream } = call!;
        const isPart = target.includes("parts");
        // The third request is the second attempt for the message, on a new stream.
        if (count > 2) return binarySiblings([]);
        for (let i = 0; i < 5_000 && !call!.isCanceled && !stream.isEnded; i++) {
          if (isPart) call!.sendPart(part);
          else stream.webSocket.send(part, { fin: false });
          await setImmediate();
        }
        return binarySiblings([]);
      }));
  });

  it("follows a feature flag as the guide says, and keeps it after a typo", async () => {
    writeFileSync(
      path.join(scratch, "Flags.java"),
      readBlocks("docs/watches-and-feeds.md#watch-a-key", "java").join("\n"),
    );
    await client.put("config.lww", "flags", { newCheckout: false });
    await withProgram(`java -cp '${FILES}/classes:${FILES}/lib/*' Flags.java`, {}, async (untilPrinted) => {
      await untilPrinted("newCheckout: false");
      await client.put("config.lww", "flags", { newCheckout: "yes" });
      await untilPrinted("flags may be out of date");
      await client.put("config.lww", "flags", { newCheckout: true });
      await untilPrinted("newCheckout: true");
    });
  });

  it("runs in the Spring Boot example, with a user, and beside the OkHttp that exports its traces", async () => {
    const readme = "examples/spring-boot/README.md";
    const port = String(reservePorts([0]));
    const [build, start, use] = readBlocks(readme, "sh").map((block) =>
      block.replaceAll("127.0.0.1:8081", address).replaceAll("127.0.0.1:3000", `127.0.0.1:${port}`).trim(),
    );
    for (const directory of ["client/java", "examples/spring-boot"])
      cpSync(path.join(ROOT, directory), path.join(scratch, directory), {
        recursive: true,
        filter: (file) => path.basename(file) !== "target",
      });
    await shell(build!, 800_000);
    const libraries = await shell("jar tf examples/spring-boot/target/shop.jar");
    expect(libraries.match(/lib\/okhttp-.*/g), "copies of OkHttp").to.have.length(1);

    const { out } = expectCode(await harness.cli(1, ["user", "add", "shop", "--write", "*"]), 0);
    const variables = {
      DYNAMOKV_USER: "shop",
      DYNAMOKV_PASSWORD: /PASSWORD=(\S+)/.exec(out)![1]!,
      SERVER_PORT: port,
      MANAGEMENT_OPENTELEMETRY_TRACING_EXPORT_OTLP_ENDPOINT: `${collector.endpoint}/v1/traces`,
    };
    await withProgram(start!, variables, async (untilPrinted) => {
      await untilPrinted("Started ShopApplication");
      expect(await shell(`export TMPDIR=.\n${use}`)).to.equal(readBlocks(readme, "text")[0]);

      const login = await fetch(`http://127.0.0.1:${port}/login/eve`, { method: "POST" });
      const id = /session=([^;]+)/.exec(login.headers.get("set-cookie")!)![1]!;
      expect((await client.get("sessions.lww", id)).text()).to.match(
        /^{"user_name":"eve","logged_in":"2\d{3}-.*Z"}$/,
      );
      await until(() => collector.requests.some(({ body }) => body.includes("/cart/{product}")));
    });
  });
});
