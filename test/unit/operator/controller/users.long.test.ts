import { createHash } from "node:crypto";
import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import { checkAccessRules, MAX_ACCESS_BYTES } from "../../../../node/core/auth/acl.ts";
import { StatusError, type StoredObject } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const HOUR_MS = 3_600_000;

describe("operator: users", () => {
  let harness: OperatorHarness;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.create({
      access: {
        anonymous: "None",
        plaintext: false,
        app: true,
        grants: [{ namespaces: ["till"], buckets: [{ name: "*", permissions: ["Read", "Write"] }] }],
      },
    });
    await harness.startOperator();
    await harness.untilReady();
  });

  afterEach(() => harness.stop());

  const readSecret = (namespace: string, name: string) => harness.readSecret(namespace, name);
  const hashOf = (password: string): string => createHash("sha256").update(password).digest("hex");
  const rules = (): AccessRules => harness.pods.access.rules;
  const user = (namespace: string, name: string): StoredObject | undefined =>
    harness.api.objects.find("DynamoUser", namespace, name);
  const reasonOf = (namespace: string, name: string): unknown =>
    (user(namespace, name)?.status?.["conditions"] as { reason: string }[] | undefined)?.[0]?.reason;

  function createUser(namespace: string, name: string, cluster = "demo"): void {
    harness.api.objects.create({
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoUser",
      metadata: { name, namespace },
      spec: {
        cluster: { name: cluster, namespace: "shop" },
        admin: "None",
        buckets: [{ name: "carts-*", permissions: ["Read"] }],
      },
    });
  }

  it("denies anonymous access and has only the user app when the cluster first becomes ready", () => {
    const { username, password, uri, type, routing } = readSecret("shop", "demo-app")!;
    expect({ username, uri, type, routing }).to.deep.equal({
      routing: "true",
      username: "app",
      uri: "https://demo.shop.svc:8443",
      type: "dynamokv",
    });
    expect(rules()).to.deep.equal({
      anonymous: "none",
      users: {
        app: {
          passwords: [{ sha256: hashOf(password!) }],
          buckets: [{ name: "*", permissions: ["read", "write"] }],
        },
      },
    });
    expect(harness.condition("Secured")).to.include({ status: "True", reason: "AuthenticationRequired" });
  });

  it("revokes a user while the cluster's own Secret is invalid", async () => {
    harness.writeSecret("shop", "demo-secret", { "cluster-secret": "nonsense" });
    await harness.untilReason("Reconciled", "SecretInvalid");
    harness.change({ access: { app: false } });
    await harness.until("the user is gone", () => !("app" in rules().users));
  });

  it("applies a new password while the API server rejects another object of the cluster", async () => {
    harness.api.beforeWrite = (request) => {
      if (request.includes("/services/")) throw new StatusError(403, "Forbidden", "exceeded quota");
    };
    harness.change({ service: { type: "LoadBalancer" } });
    await harness.untilReason("Reconciled", "Failed");
    const password = "p".repeat(32);
    harness.writeSecret("shop", "demo-app", { password });
    await harness.until(
      "the nodes have it",
      () => rules().users["app"]!.passwords[0]!.sha256 === hashOf(password),
    );
  });

  it("does not call a user ready while the cluster is paused or blocked", async () => {
    const untilUser = (reason: string): Promise<void> =>
      harness.until(`the user is ${reason}`, () => reasonOf("till", "checkout") === reason);
    createUser("till", "checkout");
    await untilUser("Applied");
    harness.change({ paused: true });
    await untilUser("WaitingForOperator");
    expect(user("till", "checkout")!.status).to.deep.include({ binding: { name: "checkout" } });
    harness.change({ paused: false });
    await untilUser("Applied");
    // A running operator would go on with the CA that it remembers.
    await harness.stopOperator();
    harness.writeSecret("shop", "demo-ca", { "ca.crt": "" });
    await harness.startOperator();
    await untilUser("WaitingForOperator");
  });

  it("creates the Secret in the application's namespace only after the nodes have the password", async () => {
    let aclEntry: unknown;
    harness.api.beforeWrite = (request) => {
      if (request.includes("/till/secrets")) aclEntry = rules().users["checkout.till"];
    };
    createUser("till", "checkout");
    await harness.until("the user is applied", () => reasonOf("till", "checkout") === "Applied");
    const { username, password } = readSecret("till", "checkout")!;
    expect(username).to.equal("checkout.till");
    expect(aclEntry).to.deep.equal({
      passwords: [{ sha256: hashOf(password!) }],
      buckets: [{ name: "carts-*", permissions: ["read"] }],
    });
    expect(user("till", "checkout")!.status!["binding"]).to.deep.equal({ name: "checkout" });
    harness.api.objects.delete("DynamoUser", "till", "checkout");
    await harness.until(
      "the user is removed from the ACL",
      () => rules().users["checkout.till"] === undefined,
    );
  });

  const bucketsOf = (names: readonly string[]): object[] =>
    names.map((name) => ({ name, permissions: ["Read"] }));
  const manyBuckets = Array.from({ length: 256 }, (_, i) => String(i).padEnd(255, "x"));

  function createUserWithBuckets(name: string, names: readonly string[]): void {
    const [metadata, spec] = [
      { name, namespace: "shop" },
      { cluster: { name: "demo" }, admin: "None", buckets: bucketsOf(names) },
    ];
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1beta1", kind: "DynamoUser", metadata, spec });
  }

  it("keeps existing users when an older one outgrows the remaining ACL space", async () => {
    createUserWithBuckets("older", ["carts"]);
    for (let i = 10; i <= 22; i++) createUserWithBuckets(`wide-${i}`, manyBuckets);
    await harness.until("all users are applied", () => reasonOf("shop", "wide-22") === "Applied");
    harness.api.objects.mergePatch("DynamoUser", "shop", "older", {
      spec: { buckets: bucketsOf([...manyBuckets.slice(1), "carts"]) },
    });
    await harness.until("the failure is reported", () => reasonOf("shop", "older") === "Failed");
    expect(rules().users).to.include.keys("wide-22.shop");
    expect(rules().users["older.shop"]!.buckets.map(({ name }) => name)).to.deep.equal(["carts"]);
    // It must not displace a user whose permissions change later either.
    harness.api.objects.mergePatch("DynamoUser", "shop", "wide-22", {
      spec: { buckets: bucketsOf(manyBuckets.slice(1)) },
    });
    await harness.until("the ACL is updated", () => rules().users["wide-22.shop"]?.buckets.length !== 256);
    expect(rules().users).to.include.keys("wide-22.shop");
  });

  it("removes a user even if the first node cannot store the ACL", async () => {
    let fullPod: string | undefined;
    harness.pods.canStoreAcl = (pod) => (fullPod ??= pod) !== pod;
    harness.change({ access: { anonymous: "None", app: false } });
    await harness.until("the user is removed from the ACL", () => rules().users["app"] === undefined);
  });

  it("is unaffected by a user from a disallowed namespace whose status cannot be written", async () => {
    let rejections = 0;
    harness.api.beforeWrite = (request) => {
      if (!request.includes("/office/")) return;
      rejections += 1;
      throw new StatusError(413, "RequestEntityTooLarge", "request is too large");
    };
    createUser("office", "outsider");
    await harness.until("the API server has rejected the request", () => rejections > 0);
    await harness.advance(60_000);
    expect(harness.condition("Secured")).to.include({ status: "True" });
  });

  it("serves the other users while one team's user cannot be applied and its status cannot be written", async () => {
    const ownerReferences = [{ kind: "DynamoUser", name: "stuck", uid: "former" }];
    harness.writeSecret("till", "stuck", {}, { labels: { "dynamokv.io/user": "stuck" }, ownerReferences });
    harness.api.beforeWrite = (request) => {
      if (request.includes("/stuck/status")) throw new StatusError(413, "RequestEntityTooLarge", "too large");
    };
    createUser("till", "stuck");
    createUser("shop", "checkout");
    harness.change({ access: { passwordGraceSeconds: 1 } });
    await harness.until("the other user is applied", () => reasonOf("shop", "checkout") === "Applied");
    await harness.untilReady();
  });

  it("serves the other users while one team changes the ACL in every reconcile", async () => {
    createUser("till", "restless");
    let changes = 0;
    harness.pods.canStoreAcl = () => {
      const spec = { buckets: bucketsOf([`b${(changes += 1)}`]) };
      harness.api.objects.mergePatch("DynamoUser", "till", "restless", { spec });
      return true;
    };
    createUser("shop", "checkout");
    await harness.until("the other user is applied", () => reasonOf("shop", "checkout") === "Applied");
  });

  it("defers the settings of a team that keeps changing its bucket, but not those of others", async () => {
    const { objects } = harness.api;
    const declare = (namespace: string): unknown =>
      objects.create({
        apiVersion: "dynamokv.io/v1beta1",
        kind: "DynamoBucket",
        metadata: { name: "b", namespace },
        spec: { cluster: { name: "demo", namespace: "shop" }, name: namespace },
      });
    const readyOf = (namespace: string) => {
      const { metadata, status } = objects.get("DynamoBucket", namespace, "b");
      const conditions = status?.["conditions"] as { message: string }[];
      return status?.["observedGeneration"] === metadata.generation ? conditions[0]!.message : "";
    };
    declare("till");
    let ttlSeconds = 0;
    while (!readyOf("till").includes("too often") && ttlSeconds < 100) {
      objects.mergePatch("DynamoBucket", "till", "b", { spec: { ttlSeconds: (ttlSeconds += 1) } });
      await harness.until("the change is applied or deferred", () =>
        /settings apply|too often/.test(readyOf("till")),
      );
    }
    expect(ttlSeconds).to.equal(41);
    await harness.untilReady();
    declare("shop");
    await harness.until("the other bucket is applied", () => readyOf("shop") === "the settings apply");
  });

  it("rejects a team's oversized Secret until it shrinks", async () => {
    const labels = { "dynamokv.io/user": "checkout" };
    harness.writeSecret("till", "checkout", { password: "p".repeat(100_000) }, { labels });
    createUser("till", "checkout");
    await harness.until("the user has failed", () => reasonOf("till", "checkout") === "Failed");
    expect(rules().users).to.have.keys("app");
    harness.writeSecret("till", "checkout", { password: "p".repeat(32) });
    await harness.until("the user is applied", () => reasonOf("till", "checkout") === "Applied");
  });

  it("omits only the users that would make the nodes reject the entire ACL", async () => {
    createUserWithBuckets("umlauts", ["ä".repeat(200)]);
    for (let i = 10; i <= 25; i++) createUserWithBuckets(`wide-${i}`, manyBuckets);
    createUser("till", "checkout");
    await harness.until("a valid user is applied", () => reasonOf("till", "checkout") === "Applied");
    const reasons = ["umlauts", "wide-10", "wide-25"].map((name) => reasonOf("shop", name));
    expect(reasons).to.deep.equal(["Failed", "Applied", "Failed"]);
    expect(Buffer.byteLength(JSON.stringify(rules()))).to.be.at.most(MAX_ACCESS_BYTES);
    const parsed = checkAccessRules(rules());
    expect(parsed.users).to.include.keys("app", "checkout.till");
  });

  it("provides a Redis URL once Redis is enabled", async () => {
    const spec = { cluster: { name: "demo", namespace: "shop" }, admin: "None", redis: { database: 3 } };
    const metadata = { name: "sessions", namespace: "till" };
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1beta1", kind: "DynamoUser", metadata, spec });
    await harness.until("RedisDisabled is reported", () => reasonOf("till", "sessions") === "RedisDisabled");
    harness.change({ redis: { enabled: true } });
    await harness.until("the user is applied", () => reasonOf("till", "sessions") === "Applied");
    const { uri, type, password } = readSecret("till", "sessions")!;
    expect([type, uri]).to.deep.equal(["redis", `rediss://sessions.till:${password}@demo.shop.svc:6379/3`]);
    expect(rules().users["sessions.till"]!.buckets).to.deep.equal([
      { name: "redis.3", permissions: ["read", "write"] },
    ]);
    harness.writeSecret("till", "sessions", { password: `${"x".repeat(32)}@` });
    await harness.until("the URL has the new password", () =>
      readSecret("till", "sessions")!["uri"]!.includes("x%40@"),
    );
  });

  it("rotates the password when the Secret is deleted and keeps the old one valid for a day", async () => {
    const before = readSecret("shop", "demo-app")!["password"]!;
    harness.api.objects.delete("Secret", "shop", "demo-app");
    await harness.until("the Secret is recreated", () => readSecret("shop", "demo-app") !== undefined);
    const [first, second] = rules().users["app"]!.passwords;
    expect(first).to.deep.equal({ sha256: hashOf(readSecret("shop", "demo-app")!["password"]!) });
    expect(second!.sha256).to.equal(hashOf(before)).and.to.not.equal(first!.sha256);
    expect(Date.parse(second!.expiresAt!)).to.be.closeTo(Date.now() + 24 * HOUR_MS, 60_000);
  });

  it("keeps passwords across an operator restart and API server errors", async () => {
    const before = structuredClone(harness.pods.access);
    await harness.stopOperator();
    await harness.startOperator();
    await harness.advance(60_000);
    expect(harness.pods.access).to.deep.equal(before);
    let rejections = 0;
    harness.api.beforeRead = (isWatch) => {
      if (isWatch) return;
      rejections += 1;
      throw new StatusError(500, "InternalError", "busy");
    };
    await harness.until("the API server has rejected the requests", () => rejections > 1);
    await harness.advance(60_000);
    expect(harness.pods.access).to.deep.equal(before);
  });

  it("replaces a Secret that belongs to a just-deleted cluster with the same name", async () => {
    const previousOwner = { kind: "DynamoCluster", name: "demo", uid: "former" };
    harness.api.objects.mergePatch("Secret", "shop", "demo-app", {
      metadata: { ownerReferences: [previousOwner] },
    });
    const before = readSecret("shop", "demo-app")!["password"]!;
    await harness.until(
      "the nodes have a second password",
      () => rules().users["app"]!.passwords.length === 2,
    );
    harness.api.objects.delete("Secret", "shop", "demo-app");
    await harness.until("the Secret is recreated", () => readSecret("shop", "demo-app") !== undefined);
    const [first, second] = rules().users["app"]!.passwords;
    expect(first).to.deep.equal({ sha256: hashOf(readSecret("shop", "demo-app")!["password"]!) });
    expect(second!.sha256).to.equal(hashOf(before));
  });

  it("replaces the CA of an earlier cluster in a user's Secret and keeps the password", async () => {
    createUser("till", "checkout");
    await harness.until("the user is applied", () => reasonOf("till", "checkout") === "Applied");
    const before = readSecret("till", "checkout")!;
    harness.writeSecret("till", "checkout", { "ca.crt": "earlier" });
    await harness.until("the CA is replaced", () => readSecret("till", "checkout")!["ca.crt"] !== "earlier");
    expect(readSecret("till", "checkout")).to.deep.equal(before);
  });

  it("follows a password that is changed in place, until the previous ones are revoked", async () => {
    const [first, second] = ["a".repeat(32), `${"b".repeat(32)}/@`];
    const accepted = (): unknown[] => rules().users["own.till"]!.passwords.map(({ sha256 }) => sha256);
    harness.writeSecret("till", "own", { password: first }, { labels: { "dynamokv.io/user": "own" } });
    createUser("till", "own");
    await harness.until("the user is applied", () => reasonOf("till", "own") === "Applied");
    harness.writeSecret("till", "own", { password: `${second}\n` });
    await harness.until("the newline is reported", () => reasonOf("till", "own") === "Failed");
    expect(accepted()).to.deep.equal([hashOf(first)]);
    harness.writeSecret("till", "own", { password: second });
    await harness.until("the user is applied again", () => reasonOf("till", "own") === "Applied");
    expect(accepted()).to.deep.equal([second, first].map(hashOf));
    expect(readSecret("till", "own")).to.deep.equal({ password: second });
    harness.api.objects.mergePatch("DynamoUser", "till", "own", { spec: { passwordGraceSeconds: 0 } });
    await harness.until("the previous password is revoked", () => accepted().length === 1);
    expect(accepted()).to.deep.equal([hashOf(second)]);
  });

  it("is not Ready while the nodes do not have a changed password", async () => {
    createUser("till", "checkout");
    await harness.until("the user is applied", () => reasonOf("till", "checkout") === "Applied");
    harness.pods.canStoreAcl = () => false;
    harness.writeSecret("till", "checkout", { password: "c".repeat(32) });
    await harness.until("the user is pending", () => reasonOf("till", "checkout") === "Pending");
  });

  it("reports Pending and keeps the binding until the nodes have the new permissions", async () => {
    createUser("till", "checkout");
    await harness.until("the user is applied", () => reasonOf("till", "checkout") === "Applied");
    let pending: StoredObject["status"];
    harness.api.beforeWrite = () => {
      if (reasonOf("till", "checkout") === "Pending")
        pending = structuredClone(user("till", "checkout")!.status);
    };
    const spec = { buckets: [{ name: "prices", permissions: ["Read"] }] };
    harness.api.objects.mergePatch("DynamoUser", "till", "checkout", { spec });
    await harness.until(
      "the user has gone through Pending",
      () => pending !== undefined && reasonOf("till", "checkout") === "Applied",
    );
    expect(pending).to.deep.include({ binding: { name: "checkout" } });
  });

  it("reverts a manual change to the ACL", async () => {
    const { version } = harness.pods.access;
    harness.pods.access = { version: version + 1, rules: { anonymous: "write", users: {} } };
    await harness.until("the change is reverted", () => rules().anonymous === "none");
    expect(rules().users).to.have.all.keys("app");
  });

  it("reports why a user has no Secret", async () => {
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "taken", namespace: "till" },
      data: { password: "c29tZWJvZHkgZWxzZSdzIHNlY3JldCB0aGF0IGlzIGxvbmc=" },
    });
    createUser("till", "taken");
    createUser("office", "outsider");
    createUser("till", "lost", "nowhere");
    await harness.until("all users have a status", () =>
      [reasonOf("till", "taken"), reasonOf("office", "outsider"), reasonOf("till", "lost")].every(Boolean),
    );
    expect(reasonOf("till", "taken")).to.equal("NameConflict");
    expect(reasonOf("office", "outsider")).to.equal("NotGranted");
    expect(reasonOf("till", "lost")).to.equal("ClusterNotFound");
    expect(rules().users).to.have.all.keys("app");
    // An administrator labels the Secret to confirm that it holds this user's password.
    harness.api.objects.mergePatch("Secret", "till", "taken", {
      metadata: { labels: { "dynamokv.io/user": "taken" } },
    });
    await harness.until("the Secret is adopted", () => reasonOf("till", "taken") === "Applied");
    expect(rules().users).to.include.keys("taken.till");
  });

  it("reports anonymous access in the Secured condition", async () => {
    harness.change({ access: { anonymous: "Write", app: false } });
    await harness.until("anonymous access is enabled", () => rules().anonymous === "write");
    await harness.until(
      "AnonymousAccess is reported",
      () => harness.condition("Secured")?.reason === "AnonymousAccess",
    );
    expect(rules().users).to.deep.equal({});
  });
});
