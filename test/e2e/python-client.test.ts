import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { mock } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { setChangeRetention } from "../support/real/change-retention.ts";
import { describeClientCases, describeClientFailover } from "../support/clients/client-suite.ts";
import { reservePorts } from "../support/real/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { ScriptedServer, written } from "../support/clients/scripted-server.ts";
import { HttpHarness } from "../support/api/http-harness.ts";
import { until } from "../support/until.ts";
import { PYTHON, PythonRunner } from "./python-runner.ts";

const PYTHON_CLIENT = fileURLToPath(new URL("../../client/python", import.meta.url));

describe("the Python client on three nodes", () => {
  const harness = new LocalClusterHarness();

  before(async () => void expectCode(await harness.up(), 0));
  after(() => harness.remove());

  it("rejects arguments that it would otherwise change or ignore", () => {
    const program = fileURLToPath(new URL("python_arguments.py", import.meta.url));
    const endpoint = `http://${harness.nodes(1)[0]!.client}`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { status, stderr } = spawnSync("python3", ["-B", program, endpoint], { env, encoding: "utf8" });
    expect(status, stderr).to.equal(0);
  });

  it("ends a waiting watch when it is closed, its task is canceled, or the client is closed", () => {
    const program = fileURLToPath(new URL("python_watches.py", import.meta.url));
    const endpoint = `http://${harness.nodes(1)[0]!.client}`;
    const options = {
      env: { ...process.env, PYTHONPATH: PYTHON_CLIENT },
      encoding: "utf8",
      timeout: 45_000,
    } as const;
    const { status, stderr } = spawnSync(PYTHON, ["-B", program, endpoint], options);
    expect(status, stderr).to.equal(0);
  });

  it("watches a key through a put and a delete", () => {
    const program = `import sys, threading
from dynamokv import DynamoClient
client = DynamoClient(sys.argv[1:], timeout=20)
changes = [lambda: client.put("config", "flags", "on"), lambda: client.delete("config", "flags")]
for entry in client.watch("config", "flags"):
    print(entry.value)
    if not changes:
        break
    threading.Timer(0.2, changes.pop(0)).start()`;
    const endpoints = harness.nodes(3).map(({ client }) => `http://${client}`);
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync("python3", ["-B", "-c", program, ...endpoints], {
      env,
      encoding: "utf8",
    });
    expect(stdout, stderr).to.equal("None\non\nNone\n");
  });

  it("watches a range of items", () => {
    const program = `import sys, threading
from dynamokv import DynamoClient
inbox = DynamoClient(sys.argv[1], timeout=20).items("mail", "watched")
inbox.put("1", "old")
pages = inbox.watch_range(reverse=True, limit=1)
print(next(pages).items[0].sort)
threading.Timer(0.2, inbox.put, ["2", "new"]).start()
print([entry.sort for entry in next(pages).items])`;
    const endpoint = `http://${harness.nodes(1)[0]!.client}`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync("python3", ["-B", "-c", program, endpoint], {
      env,
      encoding: "utf8",
    });
    expect(stdout, stderr).to.equal("1\n['2']\n");
  });

  for (const kind of ["threads", "asyncio"])
    it(`follows a change feed with ${kind}, until its cursor expires`, async () => {
      const bucket = `feed-${kind}`;
      const setRetention = (retention: string) => setChangeRetention(harness, 3, [bucket, retention]);
      const program = fileURLToPath(new URL("python_changes.py", import.meta.url));
      const endpoints = harness.nodes(3).map(({ client }) => `http://${client}`);
      const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
      const run = (...args: string[]): string => {
        const options = { env, encoding: "utf8", timeout: 45_000 } as const;
        const result = spawnSync(PYTHON, ["-B", program, kind, endpoints.join(), bucket, ...args], options);
        expect(result.status, result.stderr).to.equal(0);
        return result.stdout.trim();
      };
      await setRetention("1h");
      const cursor = run();
      await setRetention("none");
      await setRetention("1h");
      expect(run(cursor)).to.equal("cursor_expired");
    });

  it("retries while a feed that it follows is off, and then raises cursor_expired", async () => {
    const setRetention = (retention: string) => setChangeRetention(harness, 3, ["feed-toggled", retention]);
    const program = `import sys
from dynamokv import DynamoClient, DynamoError
try:
    for page in DynamoClient(sys.argv[1], timeout=20).changes("feed-toggled", on_error=lambda error: print(error.code)):
        print("page")
except DynamoError as error:
    print("raised", error.code)`;
    await setRetention("1h");
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const follower = spawn(PYTHON, ["-Buc", program, `http://${harness.nodes(1)[0]!.client}`], { env });
    let out = "";
    follower.stdout.on("data", (text: Buffer) => (out += text.toString()));
    try {
      await until(() => out.includes("page"));
      await setRetention("none");
      await until(() => out.includes("changes_not_enabled"));
      await setRetention("1h");
      await until(() => /raised.*\n/.test(out));
      expect(out).to.include("raised cursor_expired");
    } finally {
      follower.kill();
    }
  });

  it("calls a function for the headers of each attempt in its caller's context, and follows Connection: close", async () => {
    const program = `import asyncio, contextvars, sys
from dynamokv import AsyncDynamoClient, DynamoClient
span = contextvars.ContextVar("span")
options = {"headers": lambda: {"traceparent": span.get()}, "timeout": 20, "retries": 0}
client = DynamoClient(sys.argv[1], **options)
for name in "ab":
    span.set(name)
    client.put("traced", "key", name)
async def main():
    async with AsyncDynamoClient(sys.argv[1], **options) as client:
        for name in "cdefgh":
            span.set(name)
            await client.put("traced", "key", name)
asyncio.run(main())`;
    const node = new HttpHarness({ maxConnectionAgeMs: 0 });
    await node.start();
    const check = mock.method(node.executor, "check");
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    try {
      await promisify(execFile)(PYTHON, ["-B", "-c", program, `http://127.0.0.1:${node.port}`], { env });
    } finally {
      await node.stop();
    }
    const traces = check.mock.calls.map(({ arguments: [, caller] }) => caller.headers?.["traceparent"]);
    expect([...new Set(traces)].join("")).to.equal("abcdefgh");
  });

  it("extends a lease with headers from its holder's context, and never restarts a feed at a later now", () => {
    const program = `import contextvars, sys, threading
from dynamokv import DynamoClient, DynamoError
span, extended = contextvars.ContextVar("span"), threading.Event()
def headers():
    value = span.get()
    if threading.current_thread() is not threading.main_thread():
        extended.set()
    return {"traceparent": value}
span.set("a")
client = DynamoClient(sys.argv[1], timeout=20, headers=headers)
feed, requests = client.changes("without-feed", start="now"), set()
for _ in range(2):
    try:
        next(feed)
    except DynamoError as error:
        requests.add(error.request_id)
with client.lease("leases", "traced", ttl=9):
    print(len(requests), extended.wait(20))`;
    const endpoint = `http://${harness.nodes(1)[0]!.client}`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync(PYTHON, ["-B", "-c", program, endpoint], { env, encoding: "utf8" });
    expect(stdout, stderr).to.equal("1 True\n");
  });

  it("keeps a connection with threads, but not for so long that the node would close it as idle", async () => {
    const program = `import sys, time
from dynamokv import DynamoClient
client, monotonic = DynamoClient(sys.argv[1], timeout=20, retries=0), time.monotonic
for elapsed in 0, 30, 60, 119:
    time.monotonic = lambda: monotonic() + elapsed
    client.delete("bucket", "key")`;
    const node = await ScriptedServer.start(() => written);
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    try {
      await promisify(execFile)(PYTHON, ["-B", "-c", program, node.endpoint], { env });
    } finally {
      await node.stop();
    }
    expect(node.connections).to.equal(2);
  });

  it("opens four connections at a time with asyncio, and all that its calls need in the end", () => {
    const program = `import asyncio
from dynamokv import AsyncDynamoClient
async def main():
    accepted = {"https": [], "http": []}
    for scheme, writers in accepted.items():
        silent = await asyncio.start_server(lambda _, writer, writers=writers: writers.append(writer), "127.0.0.1", 0)
        client = AsyncDynamoClient(f"{scheme}://127.0.0.1:{silent.sockets[0].getsockname()[1]}", timeout=60, retries=0)
        for key in range(64):
            asyncio.create_task(client.get("bucket", str(key)))
    while len(accepted["http"]) < 64 or len(accepted["https"]) < 4:
        await asyncio.sleep(0.01)
    print(len(accepted["https"]))
asyncio.run(main())`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const options = { env, encoding: "utf8", timeout: 45_000 } as const;
    const { stdout, stderr } = spawnSync(PYTHON, ["-B", "-c", program], options);
    expect(stdout, stderr).to.equal("4\n");
  });

  it("releases the lease of a task that is canceled again and again, as by AnyIO", () => {
    const program = `import asyncio, sys
from dynamokv import AsyncDynamoClient
async def hold(client, held):
    async with client.lease("locks", "canceled", ttl=600):
        held.set()
        await asyncio.Future()
async def main():
    # On an open connection, the delete would be sent before the next cancellation.
    async with AsyncDynamoClient(sys.argv[1], timeout=20, headers={"Connection": "close"}) as client:
        task = asyncio.create_task(hold(client, held := asyncio.Event()))
        await asyncio.wait_for(held.wait(), 60)
        while task.cancel():
            await asyncio.sleep(0)
        async with client.lease("locks", "canceled", wait=60):
            print("acquired")
asyncio.run(main())`;
    const args = ["-B", "-c", program, `http://${harness.nodes(1)[0]!.client}`];
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync(PYTHON, args, { env, encoding: "utf8" });
    expect(stdout, stderr).to.equal("acquired\n");
  });

  it("serves 100 watches in a FastAPI application without a thread for each", async () => {
    const port = reservePorts([0]);
    const endpoints = harness.nodes(3).map(({ client }) => `http://${client}`);
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT, DYNAMOKV_ENDPOINTS: endpoints.join() };
    const directory = fileURLToPath(new URL("../../examples/fastapi", import.meta.url));
    const args = [
      "-B",
      "-m",
      "uvicorn",
      "--log-level=warning",
      `--app-dir=${directory}`,
      `--port=${port}`,
      "scores:app",
    ];
    const server = spawn(PYTHON, args, { env, stdio: ["ignore", "inherit", "inherit"] });
    const url = `http://127.0.0.1:${port}/games`;
    const countThreads = (): number => readdirSync(`/proc/${server.pid}/task`).length;
    try {
      while (server.exitCode === null && !(await fetch(`${url}/any`).catch(() => undefined))?.ok)
        await sleep(100);
      const threads = countThreads();
      const games = Array.from({ length: 100 }, (_, i) => `${url}/${i}`);
      const streams = await Promise.all(
        games.map(async (game) =>
          (await fetch(`${game}/live`)).body!.pipeThrough(new TextDecoderStream()).getReader(),
        ),
      );
      const readEvents = async () =>
        new Set(await Promise.all(streams.map(async (each) => (await each.read()).value)));
      expect(await readEvents()).to.have.keys("data: 0\n\n");
      await Promise.all(games.map((game) => fetch(`${game}/goals`, { method: "POST" })));
      expect(await readEvents()).to.have.keys("data: 1\n\n");
      expect(countThreads()).to.equal(threads);
      await Promise.all(streams.map((each) => each.cancel()));
    } finally {
      server.kill();
      if (server.exitCode === null) await once(server, "exit");
    }
  });

  for (const kind of ["threads", "asyncio"] as const)
    describe(`with ${kind}`, () => describeClientCases(harness, () => new PythonRunner(kind)));
  for (const kind of ["threads", "asyncio"] as const)
    describe(`with ${kind}`, () => describeClientFailover(harness, () => new PythonRunner(kind)));

  it("serves the child of a fork while the parent's queue is full", () => {
    const program = `import os, threading
from dynamokv import DynamoClient
parent, in_flight = os.getpid(), threading.Semaphore(0)
def headers():
    if os.getpid() == parent:
        in_flight.release()
        threading.Event().wait()
    return {}
client = DynamoClient("${harness.nodes(1)[0]!.client}", headers=headers, timeout=60)
for _ in range(64):
    threading.Thread(target=client.get, args=["carts", "forked"], daemon=True).start()
    in_flight.acquire()
if os.fork():
    os.wait()
else:
    print(client.get("carts", "forked").exists)`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync("python3", ["-B", "-c", program], { env, encoding: "utf8" });
    expect(stdout, stderr).to.equal("False\n");
  });

  it("loads the system's CAs once, although its first calls are simultaneous", () => {
    const program = `import ssl, time
from concurrent.futures import ThreadPoolExecutor
loads, load = [], ssl.create_default_context
ssl.create_default_context = lambda: loads.append(time.sleep(0.2)) or load()
from dynamokv import DynamoClient
client = DynamoClient("https://${harness.nodes(1)[0]!.client}", timeout=60, retries=0)
with ThreadPoolExecutor(8) as threads:
    for _ in range(8):
        threads.submit(client.get, "carts", "k")  # It fails, because the node has no TLS.
print(len(loads))`;
    const env = { ...process.env, PYTHONPATH: PYTHON_CLIENT };
    const { stdout, stderr } = spawnSync("python3", ["-B", "-c", program], { env, encoding: "utf8" });
    expect(stdout, stderr).to.equal("1\n");
  });

  describe("with users", () => {
    it("reads the endpoint and credentials from a service binding", async () => {
      const { out } = expectCode(await harness.command(1, ["user", "add", "shop", "--write", "carts"]), 0);
      const password = /PASSWORD=(\S{43}\n)$/.exec(out)![1]!;
      const root = path.join(harness.directory, "bindings");
      const files = {
        type: "dynamokv",
        uri: `http://${harness.nodes(1)[0]!.client}`,
        username: "shop",
        password,
      };
      mkdirSync(path.join(root, "demo"), { recursive: true });
      for (const [name, text] of Object.entries(files)) writeFileSync(path.join(root, "demo", name), text);
      const program = `from dynamokv import DynamoClient
client = DynamoClient.from_binding()
client.update("carts", "bound", lambda _: "python")
password = ${JSON.stringify(password.trim())}
client = DynamoClient.from_binding(password=lambda: password)
password = "a changed password that the nodes do not have yet"
print(client.get("carts", "bound").value)`;
      const env = { ...process.env, SERVICE_BINDING_ROOT: root, PYTHONPATH: PYTHON_CLIENT };
      expectCode(await harness.command(1, ["user", "anonymous", "none"]), 0);
      const { stdout, stderr } = spawnSync("python3", ["-B", "-c", program], { env, encoding: "utf8" });
      expect(stdout, stderr).to.equal("python\n");
    });
  });
});
