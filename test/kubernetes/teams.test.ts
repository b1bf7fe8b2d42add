/** Two teams share a cluster. Each has the role `admin` in its own namespace, and no other rights. */
import { expect } from "chai";

import type { AdminRing } from "../../common/api/admin.ts";
import type { DynamoBucket } from "../../operator/api/v1beta1/bucket.ts";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode, ShellPod } from "./workload/pods.ts";

const MAX_WAIT_MS = 120_000;
const READ_WRITE = ["Read", "Write"];
const data = new TestNamespace("teams-data");

/** A namespace that is used only with the rights of its team. */
class Team extends TestNamespace {
  readonly application = new ShellPod(this);

  override kubectl(...[args, options]: Parameters<TestNamespace["kubectl"]>): Promise<string> {
    return super.kubectl([`--as=${this.name}`, ...args], options);
  }

  declare(kind: string, name: string, spec: object): Promise<void> {
    const cluster = { name: "demo", namespace: data.name };
    return this.apply({
      apiVersion: "dynamokv.io/v1beta1",
      kind,
      metadata: { name },
      spec: { cluster, ...spec },
    });
  }

  async untilReason(resource: string, reason: string): Promise<void> {
    const condition = `--for=jsonpath={.status.conditions[?(@.type=="Ready")].reason}=${reason}`;
    await this.kubectl(["wait", resource, condition, "--timeout=50s"]);
  }

  /** Sends "METHOD path" requests from the application's pod, and returns the status of each. */
  async send(...requests: string[]): Promise<number[]> {
    const program = `
      import { readFileSync } from "node:fs";
      const read = (name) => readFileSync("/bindings/cluster/" + name, "utf8");
      const headers = { authorization: "Basic " + btoa(read("username") + ":" + read("password")) };
      for (const [method, path] of ${JSON.stringify(requests.map((request) => request.split(" ")))}) {
        const response = await fetch(read("uri") + "/v1/kv/" + path, { method, headers, body: method === "PUT" ? "x" : null });
        await response.text();
        console.log(response.status);
      }`;
    const command = [
      "env",
      "NODE_EXTRA_CA_CERTS=/bindings/cluster/ca.crt",
      "node",
      "--input-type=module",
      "--eval",
    ];
    return (await this.application.runWithRetry(...command, program)).trim().split("\n").map(Number);
  }

  untilStatus(request: string, status: number): Promise<true> {
    return until(
      `${request} gets ${status}`,
      MAX_WAIT_MS,
      async () => (await this.send(request))[0] === status || undefined,
    );
  }
}

describe("kubernetes: two teams on one cluster", function () {
  this.timeout(3 * MAX_WAIT_MS);
  // One name is a prefix of the other.
  const [shop, rival] = [new Team("teams-shop-eu"), new Team("teams-shop")];
  const sessions = ({ name }: Team): string => `${name}.sessions.lww`;
  const buckets = [{ name: "$(NAMESPACE).*", permissions: READ_WRITE }];
  const grant = (teams: readonly Team[]) => ({
    access: { app: false, grants: [{ namespaces: teams.map(({ name }) => name), buckets, quota: "2Gi" }] },
  });

  before(async () => {
    await Promise.all([installOperator(), data.create(), shop.create(), rival.create()]);
    // Where NetworkPolicies are enforced, a team without a grant would otherwise time out instead of getting 401.
    await data.applyCluster("demo", {
      ...grant([shop, rival]),
      network: { clients: [{ namespaceSelector: {} }] },
    });
    for (const { name } of [shop, rival])
      await kubectl(["-n", name, "create", "rolebinding", "team", "--clusterrole=admin", `--user=${name}`]);
  });

  after(() => Promise.all([data.delete(), shop.delete(), rival.delete()]));

  it("each declare a bucket and a user, and run an application", async () => {
    await data.untilSettled("demo", MAX_WAIT_MS);
    const run = async (team: Team): Promise<void> => {
      await team.declare("DynamoBucket", "sessions", {
        name: sessions(team),
        ttlSeconds: 1_800,
        quota: "1Gi",
      });
      await team.untilReason("dynamobucket/sessions", "Applied");
      await team.declare("DynamoUser", "web", {
        buckets: [{ name: `${team.name}.*`, permissions: READ_WRITE }],
      });
      await team.application.start({ binding: "web" });
      const key = `${sessions(team)}/ada`;
      expect(await team.send(`PUT ${key}`, `GET ${key}`, `PUT ${team.name}.undeclared/a`)).to.deep.equal([
        204, 200, 403,
      ]);
    };
    await Promise.all([shop, rival].map(run));
  });

  it("cannot read, change or lock out each other", async () => {
    const key = `${sessions(shop)}/ada`;
    const requests = [`GET ${key}`, `PUT ${key}`, `DELETE ${key}`, `GET ${rival.name}.doc/a`];
    expect(await rival.send(...requests)).to.deep.equal([403, 403, 403, 403]);
    await rival.declare("DynamoUser", "wide", {
      buckets: [{ name: `${rival.name}*`, permissions: ["Read"] }],
    });
    await rival.declare("DynamoBucket", "squat", { name: sessions(shop), quota: 1 });
    await rival.declare("DynamoBucket", "large", { name: `${rival.name}.large`, quota: "1.5Gi" });
    for (const resource of ["dynamouser/wide", "dynamobucket/squat", "dynamobucket/large"])
      await rival.untilReason(resource, "NotGranted");
    for (const args of [
      ["get", "secret", "web", "-n", shop.name],
      ["delete", "dynamobucket", "sessions", "-n", shop.name],
      ["patch", "dyn", "demo", "-n", data.name, "--type=merge", "-p", "{}"],
      ["patch", "dynamouser", "wide", "--subresource=status", "--type=merge", "-p", "{}"],
    ])
      expect(await rival.kubectl(args).catch(String), args.join(" ")).to.contain("Forbidden");
    expect(await shop.send(`PUT ${key}`, `GET ${key}`)).to.deep.equal([204, 200]);
  });

  it("see the kind, usage and quota of a bucket", async () => {
    await until("the key is counted", MAX_WAIT_MS, async () => {
      const [bucket] = await shop.list<DynamoBucket>("dynamobuckets");
      return bucket!.status?.keys === 1 || undefined;
    });
    const table = await shop.kubectl(["get", "dynamobuckets"]);
    process.stdout.write(table);
    expect(table).to.match(/sessions\.lww +last-write-wins +\d+ +1Gi +True/);
  });

  it("keep what worked when an edit is refused", async () => {
    await shop.declare("DynamoBucket", "sessions", { name: sessions(shop), ttlSeconds: 1_800, quota: "3Gi" });
    await shop.declare("DynamoUser", "web", {
      buckets: [
        { name: `${shop.name}.*`, permissions: READ_WRITE },
        { name: "price", permissions: ["Read"] },
      ],
    });
    for (const resource of ["dynamobucket/sessions", "dynamouser/web"])
      await shop.untilReason(resource, "NotGranted");
    // Once a later change has reached the nodes, so has any effect of the refused ones.
    await shop.declare("DynamoBucket", "later", { name: `${shop.name}.later`, quota: "1Gi" });
    await shop.untilStatus(`PUT ${shop.name}.later/a`, 204);
    const key = `${sessions(shop)}/eve`;
    expect(await shop.send(`PUT ${key}`, `GET ${key}`, `DELETE ${key}`, "GET price/a")).to.deep.equal([
      204, 200, 204, 403,
    ]);
    const ring = await fetchFromNode<AdminRing>(data, "demo-0", "/admin/v1/ring");
    expect(ring.buckets).to.deep.include({ name: sessions(shop), ttlSeconds: 1_800, quotaBytes: 2 ** 30 });
  });

  it("keep their keys when they delete a bucket, until the owner clears it", async () => {
    await shop.kubectl(["delete", "dynamobucket", "sessions"]);
    await shop.untilStatus(`PUT ${sessions(shop)}/bob`, 403);
    expect(await shop.send(`GET ${sessions(shop)}/ada`)).to.deep.equal([200]);
    const asOwner = (...args: string[]) => data.kubectl(["exec", "demo-0", "--", "dynamokv", ...args]);
    expect(await asOwner("bucket", "stats")).to.contain(sessions(shop));
    await asOwner("bucket", "clear", sessions(shop), "--yes");
    expect(await shop.send(`GET ${sessions(shop)}/ada`)).to.deep.equal([404]);
  });

  it("lose access when their grant is withdrawn", async () => {
    await data.patchCluster("demo", grant([shop]));
    await rival.untilStatus(`GET ${sessions(rival)}/ada`, 401);
    await rival.untilReason("dynamobucket/sessions", "NotGranted");
    await data.untilSettled("demo", MAX_WAIT_MS);
  });

  it("cannot point a DynamoBucket at another bucket", async () => {
    const error = await rival.declare("DynamoBucket", "squat", { name: "other" }).catch(String);
    expect(error).to.contain("spec.name is immutable");
  });
});
