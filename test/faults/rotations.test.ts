import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { connect } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { certificate } from "../certificates.ts";
import { dynamokv, expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";

const MAX_WAIT_MS = 90_000;

/** A cluster with TLS and mandatory authentication. Clients do not retry, so every failure is visible. */
describe("faults: no request fails under load while", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const fileOf = (name: string): string => path.join(harness.directory, name);
  const { ca: authority, caFile } = certificate("first");
  const ca = authority.toString();
  let password = "";

  function replace(name: string, text: string | Buffer): void {
    writeFileSync(fileOf("next"), text, { mode: 0o600 });
    renameSync(fileOf("next"), fileOf(name));
  }

  function show(name: "first" | "second"): void {
    replace("tls.crt", certificate(name).cert);
    replace("tls.key", certificate(name).key);
  }

  const clientOf = ({ client }: LocalNode, own = (): string => password): DynamoClient =>
    new DynamoClient({
      endpoints: [`https://${client}`],
      ca,
      user: "shop",
      password: own,
      retries: 0,
      timeoutMs: 20_000,
    });

  async function statusOf({ admin }: LocalNode): Promise<AdminStatus> {
    const token = await adminTokenFrom(fileOf("cluster-secret"));
    const client = new AdminClient({ endpoint: `https://${admin}`, token, ca, timeoutMs: 20_000 });
    return client.status().finally(() => client.close());
  }

  async function untilAllSay(expected: unknown, ask: (node: LocalNode) => Promise<unknown>): Promise<void> {
    const endMs = performance.now() + MAX_WAIT_MS;
    for (const node of nodes)
      for (let said = await ask(node); !isDeepStrictEqual(said, expected); said = await ask(node)) {
        expect(performance.now(), `${node.name}: ${JSON.stringify(said)}`).to.be.below(endMs);
        await pause(250);
      }
  }

  const readsWith =
    (own: string) =>
    (node: LocalNode): Promise<string> => {
      const client = clientOf(node, () => own);
      return client
        .get("counts", "none", { r: 3 })
        .then(
          () => "ok",
          (error: unknown) => (error as DynamoError).code,
        )
        .finally(() => client.close());
    };

  /**
   * Runs `change` while each client reads from one node and writes with that context to the next. Readers
   * reconnect often.
   */
  async function underLoad(change: () => Promise<void>): Promise<void> {
    const failures: string[] = [];
    let requests = 0;
    let enough = Infinity;
    const goesOn = (): boolean => requests < enough && failures.length === 0;
    const work = async (at: number): Promise<void> => {
      const writer = clientOf(nodes[(at + 1) % 3]!);
      while (goesOn()) {
        const reader = clientOf(nodes[at % 3]!);
        try {
          for (let i = 0; i < 10; i++) {
            const entry = await reader.get("counts", `c${at}`, { r: 3 });
            await pause(50);
            await writer.put(entry, String(i), { w: 3 });
            requests += 2;
          }
        } catch (error) {
          failures.push(String(error));
        }
        reader.close();
      }
      writer.close();
    };
    const load = Promise.all(Array.from({ length: 6 }, (_, at) => work(at)));
    try {
      await change();
    } finally {
      enough = requests + 200;
      await load;
    }
    expect(failures).to.deep.equal([]);
    process.stdout.write(`    ${requests} requests\n`);
  }

  const passwordIn = (out: string): string => /PASSWORD=(\S+)/.exec(out)![1]!;

  before(async () => {
    expectCode(await harness.up(), 0);
    password = passwordIn(
      expectCode(await harness.command(3, ["user", "add", "shop", "--write", "counts"]), 0).out,
    );
    expectCode(await harness.command(3, ["user", "anonymous", "none"]), 0);
    expectCode(await harness.local("down"), 0);
    show("first");
    const env = {
      DYNAMOKV_TLS_CERTIFICATE_FILE: fileOf("tls.crt"),
      DYNAMOKV_TLS_KEY_FILE: fileOf("tls.key"),
    };
    for (const node of nodes) harness.startAlone(node, nodes, env);
    await untilAllSay("ok", readsWith(password));
  });
  after(() => harness.remove());

  it("the cluster secret is replaced", () =>
    underLoad(async () => {
      const old = readFileSync(fileOf("cluster-secret"), "utf8").trim();
      const next = `2 ${randomBytes(32).toString("base64")}`;
      for (const [lines, secret] of [
        [[old, next], { signs: 1, accepts: [1, 2] }],
        [[next, old], { signs: 2, accepts: [2, 1] }],
        // Retired long ago, so it is no longer accepted.
        [[next, `${old} retired 2020-01-01`], { signs: 2, accepts: [2] }],
      ] as const) {
        replace("cluster-secret", lines.join("\n"));
        await untilAllSay(secret, async (node) => (await statusOf(node)).secret);
        // Gives clients time to use the contexts that they hold.
        await pause(1_000);
      }
    }));

  it("a password is replaced, and the old one ends", () =>
    underLoad(async () => {
      const old = password;
      const at = [
        "--admin",
        `https://${nodes[0]!.admin}`,
        "--ca-file",
        caFile,
        "--secret-file",
        fileOf("cluster-secret"),
      ];
      password = passwordIn(
        expectCode(await dynamokv(["user", "rotate", "shop", "--keep", "8s", ...at]), 0).out,
      );
      await untilAllSay("unauthenticated", readsWith(old));
    }));

  it("the certificate is replaced", () =>
    underLoad(async () => {
      show("second");
      await untilAllSay("second", async ({ client }) => {
        const socket = connect({ host: "127.0.0.1", port: Number(client.split(":")[1]), ca });
        await once(socket, "secureConnect");
        const { subject } = socket.getPeerCertificate();
        socket.destroy();
        return subject.CN;
      });
    }));
});
