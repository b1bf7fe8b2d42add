/**
 * A cluster requires authentication, and an application in another namespace gets its credentials from one
 * manifest.
 */
import type { V1Pod, V1Secret } from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator, OPERATOR_NAMESPACE } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { ShellPod } from "./workload/pods.ts";

const data = new TestNamespace("users-data");
const shop = new TestNamespace("users-shop");

const CLUSTER = `
apiVersion: dynamokv.io/v1beta1
kind: DynamoCluster
metadata: { name: demo }
spec: { size: 3, redis: { enabled: true }, access: { grants: [{ namespaces: ["${shop.name}"], buckets: [{ name: "*", permissions: [Read, Write] }] }] } }`;

const USER = `
apiVersion: dynamokv.io/v1beta1
kind: DynamoUser
metadata: { name: checkout }
spec:
  cluster: { name: demo, namespace: ${data.name} }
  buckets: [{ name: "carts-*", permissions: [Read, Write] }]`;

const REDIS_USER = `
apiVersion: dynamokv.io/v1beta1
kind: DynamoUser
metadata: { name: sessions }
spec: { cluster: { name: demo, namespace: ${data.name} }, redis: { database: 3 } }`;

/**
 * A minimal Redis client that authenticates and sends a few commands. It takes the URL as its argument and
 * trusts the cluster's CA.
 */
const REDIS_CLIENT = `
  import { readFileSync } from "node:fs";
  import { connect } from "node:tls";
  const { hostname: host, port, username, password, pathname } = new URL(process.argv[1]);
  const ca = readFileSync("/bindings/cluster/ca.crt");
  const socket = connect({ host, port: Number(port), servername: host, ca });
  const send = (...args) =>
    socket.write("*" + args.length + "\\r\\n" + args.map((arg) => "$" + arg.length + "\\r\\n" + arg + "\\r\\n").join(""));
  send("AUTH", username, password);
  send("SELECT", pathname.slice(1));
  send("SET", "session", "ada", "EX", "60");
  send("GET", "session");
  send("SELECT", "4");
  send("GET", "session");
  send("QUIT");
  let replies = "";
  for await (const text of socket.setEncoding("utf8")) replies += text;
  console.log(replies.replaceAll("\\r\\n", " "));`;

describe("kubernetes: users", function () {
  this.timeout(300_000);
  const shell = new ShellPod(shop);

  before(() => Promise.all([installOperator(), data.create(), shop.create()]));
  after(() => Promise.all([data.delete(), shop.delete()]));

  /** Runs an ES module in the application's pod, with a `client` that uses the Secret. */
  const program = (code: string): Promise<string> => {
    const prelude = `
      import { findBinding } from "/app/dist/client/binding.js";
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding();`;
    return shell.runWithRetry("node", "--input-type=module", "--eval", `${prelude}${code};client.close();`);
  };

  async function readPassword(secret: string, namespace = shop): Promise<string> {
    const found = await until(`Secret ${secret} exists`, 60_000, () =>
      namespace.get<V1Secret>("secret", secret),
    );
    return Buffer.from(found.data!["password"]!, "base64").toString();
  }

  it("take ten lines of YAML, and their pod starts only once it can put and get", async () => {
    expect(`${CLUSTER}${USER}`.trim().split("\n")).to.have.length.at.most(10);
    await Promise.all([data.apply(CLUSTER), shop.apply(USER)]);
    // The pod waits for its Secret, which is created once the nodes know the password.
    await until("the application is running", 120_000, () =>
      shell.start({ binding: "checkout" }).then(() => true),
    );
    const output = await program(`
      await client.putBlind("carts-1", "ada", "apples");
      console.log((await client.get("carts-1", "ada")).text())`);
    expect(output.trim()).to.equal("apples");
    const ready = ["wait", "dynamouser/checkout", "--for=condition=Ready", "--timeout=10s"];
    await shop.kubectl(ready);
  });

  it("get a single URL for their Redis client", async () => {
    await shop.apply(REDIS_USER);
    const secret = await until("Secret sessions exists", 60_000, () =>
      shop.get<V1Secret>("secret", "sessions"),
    );
    const url = Buffer.from(secret.data!["uri"]!, "base64").toString();
    const output = await shell.runWithRetry("node", "--input-type=module", "--eval", REDIS_CLIENT, url);
    expect(output).to.match(/^\+OK \+OK \+OK \$3 ada \+OK -NOPERM .* \+OK/);
  });

  it("can access only their own buckets, and anonymous clients none", async () => {
    const output = await program(`
      const codeOf = (failed) => failed.catch((error) => error.code);
      const anonymous = new DynamoClient({ ...findBinding(), user: undefined });
      console.log(await codeOf(client.get("prices", "tea")), await codeOf(anonymous.get("carts-1", "ada")));
      anonymous.close()`);
    expect(output.trim()).to.equal("forbidden unauthenticated");
    await data.untilCondition("demo", "Secured", "True", 10_000);
  });

  it("can be administrators, whom the audit log names, but only in the cluster's namespace", async () => {
    const spec = { cluster: { name: "demo", namespace: data.name }, admin: "Read" };
    const ada = { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoUser", metadata: { name: "ada" }, spec };
    await Promise.all([data.apply(ada), shop.apply(ada)]);
    const name = `ada.${data.name}`;
    const credentials = [`DYNAMOKV_USER=${name}`, `DYNAMOKV_PASSWORD=${await readPassword("ada", data)}`];
    const asAda = (...args: string[]): Promise<string> =>
      data.kubectl(["exec", "demo-0", "--", "env", ...credentials, "dynamokv", ...args]);
    await until("the other namespace's administrator is rejected", 60_000, async () => {
      const status = await shop.kubectl(["get", "dynamouser/ada", "--output=jsonpath={.status.conditions}"]);
      return status.includes("allowed only in the namespace of the cluster") ? true : undefined;
    });
    expect(await asAda("user", "list"))
      .to.match(new RegExp(`^${name} +read `, "m"))
      .and.not.contain(`ada.${shop.name}`);
    expect(await asAda("user", "anonymous", "write").catch(String)).to.contain("lacks the admin permission");
    const logs = await Promise.all([0, 1, 2].map((i) => data.kubectl(["logs", `demo-${i}`])));
    expect(logs.join("")).to.match(new RegExp(`"audit":true,"outcome":"denied".*"user":"${name}"`));
    await Promise.all([data, shop].map((namespace) => namespace.kubectl(["delete", "dynamouser/ada"])));
  });

  it("get a new password on request while the old one keeps working", async () => {
    const before = await readPassword("checkout");
    await shop.kubectl(["delete", "secret", "checkout"]);
    const after = await readPassword("checkout");
    expect(after).to.not.equal(before);
    const output = await program(`
      const current = DynamoClient.fromBinding({ password: "${after}" });
      const previous = DynamoClient.fromBinding({ password: "${before}" });
      console.log((await current.get("carts-1", "ada")).text(), (await previous.get("carts-1", "ada")).text());
      current.close(); previous.close()`);
    expect(output.trim()).to.equal("apples apples");
  });

  it("are not needed if the spec allows anonymous access, which changes without a pod restart", async () => {
    const uids = async (): Promise<readonly unknown[]> =>
      (await data.listByLabels<V1Pod>("pods")).map(({ metadata }) => metadata?.uid);
    const before = await uids();
    const anonymousGet = `
      const anonymous = new DynamoClient({ ...findBinding(), user: undefined });
      console.log(await anonymous.get("carts-1", "ada").then((entry) => entry.text(), (error) => error.code));
      anonymous.close()`;
    for (const [anonymous, expected] of [
      ["Read", "apples"],
      ["None", "unauthenticated"],
    ] as const) {
      await data.patchCluster("demo", { access: { anonymous } });
      await until(`anonymous access is ${anonymous}`, 30_000, async () =>
        (await program(anonymousGet)).trim() === expected ? true : undefined,
      );
    }
    await data.untilSettled("demo", 60_000);
    expect(await uids()).to.deep.equal(before);
  });

  it("cannot move to another cluster, because the Secret contains its address", async () => {
    const error = await shop.apply(USER.replace("name: demo", "name: other")).catch(String);
    expect(error).to.contain("spec.cluster is immutable because the Secret contains the cluster's address");
  });

  it("are rejected if their bucket name is invalid, and are not ready until an operator has reconciled them", async () => {
    const create = [
      "create",
      "--dry-run=server",
      "--output=jsonpath={.status.conditions[0].reason}",
      "-f",
      "-",
    ];
    const input = USER.replace("checkout", "other");
    expect(await shop.kubectl(create, { input })).to.equal("WaitingForOperator");
    const long = { input: input.replace("carts-*", "ü".repeat(128)) };
    expect(await shop.kubectl(create, long).catch(String)).to.contain("at most 255 bytes");
  });

  it("do not require the operator to list or delete Secrets", async () => {
    const accounts = await kubectl(["get", "serviceaccounts", "-n", OPERATOR_NAMESPACE, "-o", "name"]);
    const account = accounts
      .split("\n")
      .find((line) => line.endsWith("-operator"))!
      .split("/")[1];
    const as = `--as=system:serviceaccount:${OPERATOR_NAMESPACE}:${account}`;
    const can = (verb: string): Promise<string> =>
      kubectl(["auth", "can-i", verb, "secrets", "--all-namespaces", as]).then(
        (text) => text.trim(),
        () => "no",
      );
    const results = await Promise.all(
      ["get", "create", "list", "watch", "update", "patch", "delete"].map(can),
    );
    expect(results).to.deep.equal(["yes", "yes", "no", "no", "no", "yes", "no"]);
  });
});
