import { createHash } from "node:crypto";
import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import { parseAccess } from "../../../../node/core/auth/acl.ts";
import { Refused, type StoredObject } from "../double/object-store.ts";
import { OperatorHarness } from "../double/operator-harness.ts";

const HOUR_MS = 3_600_000;

describe("operator: users of a cluster", () => {
  let harness: OperatorHarness;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.create({ access: { anonymous: "none", plaintext: false, app: true, namespaces: ["shop", "till"] } });
    await harness.startOperator();
    await harness.untilReady();
  });

  afterEach(() => harness.stop());

  const fieldsOf = (namespace: string, name: string): Record<string, string> | undefined => {
    const data = harness.api.objects.find("Secret", namespace, name)?.["data"] as Record<string, string>;
    const text = ([field, value]: [string, string]) => [field, Buffer.from(value, "base64").toString()];
    return data && (Object.fromEntries(Object.entries(data).map(text)) as Record<string, string>);
  };
  const hashOf = (password: string): string => createHash("sha256").update(password).digest("hex");
  const rules = (): AccessRules => harness.pods.access.rules;
  const user = (namespace: string, name: string): StoredObject | undefined =>
    harness.api.objects.find("DynamoUser", namespace, name);
  const reasonOf = (namespace: string, name: string): unknown =>
    (user(namespace, name)?.status?.["conditions"] as { reason: string }[] | undefined)?.[0]?.reason;

  function ask(namespace: string, name: string, cluster = "demo"): void {
    harness.api.objects.create({
      apiVersion: "dynamokv.io/v1alpha1",
      kind: "DynamoUser",
      metadata: { name, namespace },
      spec: { cluster: { name: cluster, namespace: "shop" }, buckets: [{ name: "carts-*", can: ["read"] }] },
    });
  }

  it("are closed out, but for one with a Secret, when the cluster is ready for the first time", () => {
    const { username, password, uri, type } = fieldsOf("shop", "demo-app")!;
    expect({ username, uri, type }).to.deep.equal({
      username: "app",
      uri: "https://demo.shop.svc:8443",
      type: "dynamokv",
    });
    expect(rules()).to.deep.equal({
      anonymous: "none",
      users: {
        app: {
          passwords: [{ sha256: hashOf(password!) }],
          buckets: [{ name: "*", can: ["read", "write"] }],
        },
      },
    });
    expect(harness.condition("Secured")).to.include({ status: "True", reason: "Closed" });
  });

  it("get their Secret in the namespace of the application, once the nodes know the password", async () => {
    let known: unknown;
    harness.api.beforeWrite = (what) => {
      if (what.includes("/till/secrets")) known = rules().users["checkout.till"];
    };
    ask("till", "checkout");
    await harness.until("it is told", () => reasonOf("till", "checkout") === "Applied");
    const { username, password } = fieldsOf("till", "checkout")!;
    expect(username).to.equal("checkout.till");
    expect(known).to.deep.equal({
      passwords: [{ sha256: hashOf(password!) }],
      buckets: [{ name: "carts-*", can: ["read"] }],
    });
    expect(user("till", "checkout")!.status!["binding"]).to.deep.equal({ name: "checkout" });
    harness.api.objects.delete("DynamoUser", "till", "checkout");
    await harness.until("the nodes forget the user", () => rules().users["checkout.till"] === undefined);
  });

  const bucketsOf = (names: readonly string[]): object[] => names.map((name) => ({ name, can: ["read"] }));
  const many = Array.from({ length: 256 }, (_, i) => String(i).padEnd(255, "x"));

  function askFor(name: string, names: readonly string[]): void {
    const [metadata, spec] = [
      { name, namespace: "shop" },
      { cluster: { name: "demo" }, buckets: bucketsOf(names) },
    ];
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1alpha1", kind: "DynamoUser", metadata, spec });
  }

  it("keep their place when an older one grows beyond the room that is left", async () => {
    askFor("older", ["carts"]);
    for (let i = 10; i <= 22; i++) askFor(`wide-${i}`, many);
    await harness.until("all are served", () => reasonOf("shop", "wide-22") === "Applied");
    harness.api.objects.mergePatch("DynamoUser", "shop", "older", { spec: { buckets: bucketsOf(many) } });
    await harness.until("one is left out", () => Object.keys(rules().users).length === 14);
    expect(rules().users).to.include.keys("wide-22.shop");
    await harness.until("it is told", () => reasonOf("shop", "older") === "Failed");
    // It must not displace a user whose permissions change later either.
    harness.api.objects.mergePatch("DynamoUser", "shop", "wide-22", {
      spec: { buckets: bucketsOf(many.slice(1)) },
    });
    await harness.until("the nodes know that", () => rules().users["wide-22.shop"]?.buckets.length !== 256);
    expect(rules().users).to.include.keys("wide-22.shop");
  });

  it("are removed also if the node that is asked first cannot store that", async () => {
    let full: string | undefined;
    harness.pods.storesAccess = (pod) => (full ??= pod) !== pod;
    harness.change({ access: { anonymous: "none", app: false } });
    await harness.until("the nodes forget the user", () => rules().users["app"] === undefined);
  });

  it("of another namespace do not trouble the cluster, even if their status cannot be written", async () => {
    let refusals = 0;
    harness.api.beforeWrite = (what) => {
      if (!what.includes("/office/")) return;
      refusals += 1;
      throw new Refused(413, "RequestEntityTooLarge", "request is too large");
    };
    ask("office", "stranger");
    await harness.until("the API server has refused it", () => refusals > 0);
    await harness.later(60_000);
    expect(harness.condition("Secured")).to.include({ status: "True" });
  });

  it("are left out one by one if nodes would refuse the whole document for them", async () => {
    askFor("umlauts", ["ä".repeat(200)]);
    for (let i = 10; i <= 25; i++) askFor(`wide-${i}`, many);
    ask("till", "checkout");
    await harness.until("another one is served", () => reasonOf("till", "checkout") === "Applied");
    const reasons = ["umlauts", "wide-10", "wide-25"].map((name) => reasonOf("shop", name));
    expect(reasons).to.deep.equal(["Failed", "Applied", "Failed"]);
    const taken = parseAccess(Buffer.from(JSON.stringify({ version: 1, ...rules() })));
    expect(taken.users).to.include.keys("app", "checkout.till");
  });

  it("get one URL for a Redis client, if the cluster serves those", async () => {
    const spec = { cluster: { name: "demo", namespace: "shop" }, redis: { database: 3 } };
    const metadata = { name: "sessions", namespace: "till" };
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1alpha1", kind: "DynamoUser", metadata, spec });
    await harness.until("it is told", () => reasonOf("till", "sessions") === "RedisDisabled");
    harness.change({ redis: { enabled: true } });
    await harness.until("it has a Secret", () => reasonOf("till", "sessions") === "Applied");
    const { uri, type, password } = fieldsOf("till", "sessions")!;
    expect([type, uri]).to.deep.equal(["redis", `rediss://sessions.till:${password}@demo.shop.svc:6379/3`]);
    expect(rules().users["sessions.till"]!.buckets).to.deep.equal([
      { name: "redis.3", can: ["read", "write"] },
    ]);
  });

  it("get another password when a person deletes the Secret, and the old one is good for a day more", async () => {
    const before = fieldsOf("shop", "demo-app")!["password"]!;
    harness.api.objects.delete("Secret", "shop", "demo-app");
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      metadata: { annotations: { "dynamokv.io/rotate": "1" } },
    });
    await harness.until("there is another Secret", () => fieldsOf("shop", "demo-app") !== undefined);
    const [first, second] = rules().users["app"]!.passwords;
    expect(first).to.deep.equal({ sha256: hashOf(fieldsOf("shop", "demo-app")!["password"]!) });
    expect(second!.sha256).to.equal(hashOf(before)).and.to.not.equal(first!.sha256);
    expect(Date.parse(second!.until!)).to.be.closeTo(Date.now() + 24 * HOUR_MS, 60_000);
  });

  it("keep their passwords when another operator takes over, and when the API server is in trouble", async () => {
    const before = structuredClone(harness.pods.access);
    await harness.stopOperator();
    await harness.startOperator();
    await harness.later(60_000);
    expect(harness.pods.access).to.deep.equal(before);
    let refusals = 0;
    harness.api.beforeRead = (isWatch) => {
      if (isWatch) return;
      refusals += 1;
      throw new Refused(500, "InternalError", "busy");
    };
    // The annotation makes the operator reread the Secrets.
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      metadata: { annotations: { "dynamokv.io/rotate": "1" } },
    });
    await harness.until("the API server has refused it", () => refusals > 1);
    await harness.later(60_000);
    expect(harness.pods.access).to.deep.equal(before);
  });

  it("get a Secret of their own when a cluster of the same name was deleted a moment ago", async () => {
    const former = { kind: "DynamoCluster", name: "demo", uid: "former" };
    harness.api.objects.mergePatch("Secret", "shop", "demo-app", { metadata: { ownerReferences: [former] } });
    const before = fieldsOf("shop", "demo-app")!["password"]!;
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      metadata: { annotations: { "dynamokv.io/rotate": "1" } },
    });
    await harness.until("the nodes know another password", () => rules().users["app"]!.passwords.length === 2);
    harness.api.objects.delete("Secret", "shop", "demo-app");
    await harness.until("there is another Secret", () => fieldsOf("shop", "demo-app") !== undefined);
    const [first, second] = rules().users["app"]!.passwords;
    expect(first).to.deep.equal({ sha256: hashOf(fieldsOf("shop", "demo-app")!["password"]!) });
    expect(second!.sha256).to.equal(hashOf(before));
  });

  it("are told that their Secret is of an earlier cluster, and get another one", async () => {
    ask("till", "checkout");
    await harness.until("it is ready", () => reasonOf("till", "checkout") === "Applied");
    await harness.stopOperator();
    harness.api.objects.mergePatch("Secret", "till", "checkout", { data: { "ca.crt": btoa("earlier") } });
    await harness.startOperator();
    await harness.until("it is told", () => reasonOf("till", "checkout") === "CAChanged");
    harness.api.objects.delete("Secret", "till", "checkout");
    const metadata = { annotations: { "dynamokv.io/rotate": "1" } };
    harness.api.objects.mergePatch("DynamoUser", "till", "checkout", { metadata });
    await harness.until("it is ready again", () => reasonOf("till", "checkout") === "Applied");
    expect(fieldsOf("till", "checkout")!["ca.crt"]).to.equal(fieldsOf("shop", "demo-ca")!["ca.crt"]);
  });

  it("are not ready before the nodes show their new rights, and keep their Secret meanwhile", async () => {
    ask("till", "checkout");
    await harness.until("it is ready", () => reasonOf("till", "checkout") === "Applied");
    let pending: StoredObject["status"];
    harness.api.beforeWrite = () => {
      if (reasonOf("till", "checkout") === "Pending")
        pending = structuredClone(user("till", "checkout")!.status);
    };
    const spec = { buckets: [{ name: "prices", can: ["read"] }] };
    harness.api.objects.mergePatch("DynamoUser", "till", "checkout", { spec });
    await harness.until(
      "it was pending",
      () => pending !== undefined && reasonOf("till", "checkout") === "Applied",
    );
    expect(pending).to.deep.include({ binding: { name: "checkout" } });
  });

  it("are as the operator says, also after a person has changed them at a node", async () => {
    const { version } = harness.pods.access;
    harness.pods.access = { version: version + 1, rules: { anonymous: "write", users: {} } };
    await harness.until("it is changed back", () => rules().anonymous === "none");
    expect(rules().users).to.have.all.keys("app");
  });

  it("are told why they have no Secret", async () => {
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "taken", namespace: "till" },
      data: { password: "c29tZWJvZHkgZWxzZSdzIHNlY3JldCB0aGF0IGlzIGxvbmc=" },
    });
    ask("till", "taken");
    ask("office", "stranger");
    ask("till", "lost", "nowhere");
    await harness.until("all are told", () =>
      [reasonOf("till", "taken"), reasonOf("office", "stranger"), reasonOf("till", "lost")].every(Boolean),
    );
    expect(reasonOf("till", "taken")).to.equal("NameConflict");
    expect(reasonOf("office", "stranger")).to.equal("NamespaceNotAllowed");
    expect(reasonOf("till", "lost")).to.equal("ClusterNotFound");
    expect(rules().users).to.have.all.keys("app");
    // An administrator labels the Secret to confirm that it holds this user's password.
    harness.api.objects.mergePatch("Secret", "till", "taken", {
      metadata: { labels: { "dynamokv.io/user": "taken" } },
    });
    await harness.until("it is used", () => reasonOf("till", "taken") === "Applied");
    expect(rules().users).to.include.keys("taken.till");
  });

  it("are not needed where the spec opens the cluster, which a condition tells", async () => {
    harness.change({ access: { anonymous: "write", app: false } });
    await harness.until("it is open", () => rules().anonymous === "write");
    await harness.until("it is told", () => harness.condition("Secured")?.reason === "AnonymousAccess");
    expect(rules().users).to.deep.equal({});
  });
});
