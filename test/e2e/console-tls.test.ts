import { spawn } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { symlinkSync } from "node:fs";
import path from "node:path";
import { createInterface } from "node:readline";
import { expect } from "chai";
import { type Browser, chromium } from "playwright-core";
import { consoleTokenFrom } from "../../cli/secrets.ts";
import { CLI_ENV, ENV } from "../../common/api/deployment.ts";
import { enterDraft, openKey, openTab, press, signIn } from "../support/api/console-tab.ts";
import { certificate } from "../support/certificates.ts";
import { cli } from "../support/clients/run-cli.ts";
import { expectCode } from "../support/real/local-cluster-harness.ts";
import { SingleNode } from "../support/real/single-node.ts";

/** Over TLS, even the cluster's state requires an administrator. */
describe("cluster: the web console over TLS", function () {
  this.timeout(120_000);
  const node = new SingleNode();
  const at = (offset: number): string => `127.0.0.1:${node.clientPort + offset}`;
  const secretFile = path.join(node.directory, "secret");
  const url = `https://${at(4)}/console/`;
  let browser: Browser;

  before(async () => {
    const { cert, certFile, keyFile } = certificate("first");
    await node.spawn({
      settings: {
        "client-listen": at(3),
        "plaintext-client-listen": at(0),
        "admin-listen": at(4),
        "console-listen": at(1),
        "tls-certificate-file": certFile,
        "tls-key-file": keyFile,
      },
    });
    await node.waitUntilServing();
    // The browser trusts this one key, and checks certificates as usual otherwise.
    const publicKey = new X509Certificate(cert).publicKey.export({ type: "spki", format: "der" });
    const pin = createHash("sha256").update(publicKey).digest("base64");
    browser = await chromium.launch({
      executablePath: "/usr/bin/chromium",
      args: ["--no-sandbox", `--ignore-certificate-errors-spki-list=${pin}`],
    });
  });
  after(async () => {
    await browser?.close();
    await node.remove();
  });

  async function addUser(name: string, ...flags: string[]): Promise<string> {
    const run = await cli([
      "user",
      "add",
      name,
      ...flags,
      "--admin",
      node.admin,
      "--secret-file",
      secretFile,
    ]);
    return /PASSWORD=(\S+)/.exec(expectCode(run, 0).out)![1]!;
  }

  it("admits only an administrator's password, writes with it, and shows nothing after signing out", async () => {
    const grants = ["--read", "notes", "--write", "notes"];
    const tab = await openTab(browser, url);
    await signIn(tab, "app", await addUser("app", ...grants));
    await tab.getByText("app is not an administrator.").waitFor();
    const password = await addUser("ada", "--admin-permission", "write", ...grants);
    await signIn(tab, "ada", "wrong");
    await tab.getByText("Invalid user name or password.").waitFor();
    await signIn(tab, "ada", password);
    await tab.getByRole("heading", { name: "Ownership" }).waitFor();
    await openKey(tab, "notes", "a");
    await enterDraft(tab, "over TLS");
    await press(tab, "Write");
    await tab.locator("pre", { hasText: "over TLS" }).waitFor();
    expect((await node.client.get("notes", "a")).text()).to.equal("over TLS");
    await press(tab, "Sign out");
    await tab.getByRole("heading", { name: "Sign in to DynamoKV" }).waitFor();
    expect(await tab.getByText("as seen by").count()).to.equal(0);
  });

  it("says that a link has expired, and opens with a valid one", async () => {
    const tab = await openTab(browser, `${url}#token=editor.1.expired`);
    await tab.getByText(/link has expired.*dynamokv console/).waitFor();
    await tab.goto(`${url}#token=${await consoleTokenFrom(secretFile, "editor")}`);
    await tab.getByRole("heading", { name: "Ownership" }).waitFor();
  });

  it("signs in and writes through the URL that `kubectl dynamokv console` prints", async () => {
    symlinkSync(path.resolve("test/support/kubectl/single-pod.ts"), path.join(node.directory, "kubectl"));
    const env = {
      ...process.env,
      PATH: `${node.directory}:${process.env["PATH"]}`,
      POD_CONSOLE_PORT: String(node.clientPort + 1),
      [CLI_ENV.adminEndpoints]: `https://${at(4)}`,
      [CLI_ENV.caFile]: certificate("first").caFile,
      [ENV.clusterSecretFile]: secretFile,
    };
    // It has its own process group, so that the forwarding ends with it.
    const plugin = spawn("deploy/kubectl-dynamokv", ["demo", "console"], {
      env,
      detached: true,
      stdio: ["ignore", "pipe", "inherit"],
    });
    try {
      const { value: line = "" } = await createInterface(plugin.stdout)[Symbol.asyncIterator]().next();
      expect(line).to.match(/^Open http:/);
      const tab = await openTab(browser, line.replace("Open ", ""));
      await openKey(tab, "notes", "b");
      await enterDraft(tab, "through kubectl");
      await press(tab, "Write");
      await tab.locator("pre", { hasText: "through kubectl" }).waitFor();
      expect((await node.client.get("notes", "b")).text()).to.equal("through kubectl");
    } finally {
      if (plugin.exitCode === null) process.kill(-plugin.pid!, "SIGTERM");
    }
  });
});
