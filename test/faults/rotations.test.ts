import "./harness/default-timeouts.ts";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { connect } from "node:tls";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { certificate } from "../support/certificates.ts";
import { dynamokv, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { eventually } from "../support/until.ts";

/** A cluster with TLS and mandatory authentication. Clients do not retry, so every failure is visible. */
describe("faults: no request fails under load while", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const fileOf = (name: string): string => path.join(harness.directory, name);
  const { ca: caCertificate, caFile } = certificate("first");
  const ca = caCertificate.toString();
  let password = "";

  function replace(name: string, text: string | Buffer): void {
    writeFileSync(fileOf("next"), text, { mode: 0o600 });
    renameSync(fileOf("next"), fileOf(name));
  }

  function installCertificate(name: "first" | "second"): void {
    replace("tls.crt", certificate(name).cert);
    replace("tls.key", certificate(name).key);
  }

  const createClient = ({ client }: LocalNode, getPassword = (): string => password): DynamoClient =>
    new DynamoClient({
      endpoints: [`https://${client}`],
      ca,
      user: "shop",
      password: getPassword,
      retries: 0,
      timeoutMs: 20_000,
    });

  async function fetchStatus({ admin }: LocalNode): Promise<AdminStatus> {
    const token = await adminTokenFrom(fileOf("cluster-secret"));
    const client = new AdminClient({ endpoint: `https://${admin}`, token, ca, timeoutMs: 20_000 });
    return client.status().finally(() => client.close());
  }

  async function untilAllReport(
    expected: unknown,
    query: (node: LocalNode) => Promise<unknown>,
  ): Promise<void> {
    for (const node of nodes)
      await eventually(async () => expect(await query(node), node.name).to.deep.equal(expected));
  }

  const readsWith =
    (candidate: string) =>
    (node: LocalNode): Promise<string> => {
      const client = createClient(node, () => candidate);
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
    let stopAfter = Infinity;
    const shouldContinue = (): boolean => requests < stopAfter && failures.length === 0;
    const work = async (index: number): Promise<void> => {
      const writer = createClient(nodes[(index + 1) % 3]!);
      while (shouldContinue()) {
        const reader = createClient(nodes[index % 3]!);
        try {
          for (let i = 0; i < 10; i++) {
            const entry = await reader.get("counts", `c${index}`, { r: 3 });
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
    const load = Promise.all(Array.from({ length: 6 }, (_, index) => work(index)));
    try {
      await change();
    } finally {
      stopAfter = requests + 200;
      await load;
    }
    expect(failures).to.deep.equal([]);
    process.stdout.write(`    ${requests} requests\n`);
  }

  const parsePassword = (out: string): string => /PASSWORD=(\S+)/.exec(out)![1]!;

  before(async () => {
    expectCode(await harness.up(), 0);
    password = parsePassword(
      expectCode(await harness.command(3, ["user", "add", "shop", "--write", "counts"]), 0).out,
    );
    expectCode(await harness.command(3, ["user", "anonymous", "none"]), 0);
    expectCode(await harness.local("down"), 0);
    installCertificate("first");
    const env = {
      DYNAMOKV_TLS_CERTIFICATE_FILE: fileOf("tls.crt"),
      DYNAMOKV_TLS_KEY_FILE: fileOf("tls.key"),
    };
    for (const node of nodes) harness.startOne(node, nodes, env);
    await untilAllReport("ok", readsWith(password));
  });
  after(() => harness.remove());

  it("the cluster secret is rotated", () =>
    underLoad(async () => {
      const old = readFileSync(fileOf("cluster-secret"), "utf8").trim();
      const next = `2 ${randomBytes(32).toString("base64")}`;
      for (const [lines, secret] of [
        [[old, next], { signingKeyId: 1, acceptedKeyIds: [1, 2] }],
        [[next, old], { signingKeyId: 2, acceptedKeyIds: [2, 1] }],
        // Retired long ago, so it is no longer accepted.
        [[next, `${old} retired 2020-01-01`], { signingKeyId: 2, acceptedKeyIds: [2] }],
      ] as const) {
        replace("cluster-secret", lines.join("\n"));
        await untilAllReport(secret, async (node) => (await fetchStatus(node)).secret);
        // Gives clients time to use the contexts that they hold.
        await pause(1_000);
      }
    }));

  it("a password is rotated and the old one expires", () =>
    underLoad(async () => {
      const old = password;
      const connectionFlags = [
        "--admin",
        `https://${nodes[0]!.admin}`,
        "--ca-file",
        caFile,
        "--secret-file",
        fileOf("cluster-secret"),
      ];
      password = parsePassword(
        expectCode(await dynamokv(["user", "rotate", "shop", "--grace-period", "8s", ...connectionFlags]), 0)
          .out,
      );
      await untilAllReport("unauthenticated", readsWith(old));
    }));

  it("the certificate is rotated", () =>
    underLoad(async () => {
      installCertificate("second");
      await untilAllReport("second", async ({ client }) => {
        const socket = connect({ host: "127.0.0.1", port: Number(client.split(":")[1]), ca });
        await once(socket, "secureConnect");
        const { subject } = socket.getPeerCertificate();
        socket.destroy();
        return subject.CN;
      });
    }));
});
