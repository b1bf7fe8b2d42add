import "reflect-metadata";
import { webcrypto } from "node:crypto";
import * as x509 from "@peculiar/x509";
import { expect } from "chai";
import { splitCertificates } from "../../../../common/name-constraints.ts";
import { generateCa } from "../../../../operator/controller/ca.ts";
import { certificate } from "../../../support/certificates.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

describe("operator: the CA", () => {
  let harness: OperatorHarness;

  beforeEach(() => (harness = new OperatorHarness()));
  afterEach(() => harness.stop());

  async function start(): Promise<void> {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
  }

  const untilReason = (reason: string): Promise<string> => harness.untilReason("CertificatesReady", reason);
  const roots = (secret = "demo-app") => splitCertificates(harness.readSecret("shop", secret)!["ca.crt"]!);
  const issuer = (): string => harness.readSecret("shop", "demo-ca")!["issuer.pem"]!;

  /** Adds a user whose Secret is provided along with the cluster's current CA. */
  function createUser(name: string, ownerReferences: readonly object[], namespace = "shop"): void {
    const texts = { password: "p".repeat(32), "ca.crt": roots().join("") };
    harness.writeSecret(namespace, name, texts, { labels: { "dynamokv.io/user": name }, ownerReferences });
    const spec = {
      cluster: { name: "demo", namespace: "shop" },
      admin: "None",
      buckets: [{ name: "*", permissions: ["Read"] }],
    };
    const metadata = { name, namespace };
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1beta1", kind: "DynamoUser", metadata, spec });
  }

  it("is replaced, and the address corrected, in Secrets that were copied from another namespace", async () => {
    const foreign = await generateCa("old/demo", ["demo.old.svc", "*.demo-nodes.old.svc"]);
    harness.writeSecret("shop", "demo-ca", {
      "ca.crt": foreign.certificate,
      "issuer.pem": foreign.certificate + foreign.key,
    });
    const labels = { "dynamokv.io/user": "app", "app.kubernetes.io/managed-by": "dynamokv-operator" };
    const binding = { password: "p".repeat(32), host: "demo.old.svc", uri: "https://demo.old.svc:8443" };
    harness.writeSecret("shop", "demo-app", { ...binding, "ca.crt": foreign.certificate }, { labels });
    await start();
    await untilReason("UpToDate");
    expect(roots()).to.have.length(1).and.not.include(foreign.certificate);
    expect(harness.readSecret("shop", "demo-app")).to.include({
      ...binding,
      host: "demo.shop.svc",
      uri: "https://demo.shop.svc:8443",
    });
  });

  it("is rotated in stages, each of which waits for the previous one, without restarting pods", async () => {
    await start();
    const pods = harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const [oldIssuer, { password } = {}] = [issuer(), harness.readSecret("shop", "demo-app")];
    createUser("by-hand", []);
    createUser("synced", [{ kind: "ExternalSecret", name: "vault", uid: "1", controller: true }]);
    harness.change({ tls: { ca: { generation: 1 } } });
    await harness.until("it waits for the Secret that it may not change", () =>
      harness.condition("CertificatesReady")!.message.includes("Waiting for shop/synced."),
    );
    expect(["demo-app", "by-hand", "synced"].map((name) => roots(name).length)).to.deep.equal([2, 2, 1]);
    harness.writeSecret("shop", "synced", { "ca.crt": roots().join("") });
    await untilReason("WaitingForApplications");
    const [oldRoot, newRoot] = roots();
    // Its controller reverts the change, which must stop the countdown.
    harness.writeSecret("shop", "synced", { "ca.crt": oldRoot! });
    await untilReason("DistributingCA");
    harness.writeSecret("shop", "synced", { "ca.crt": roots().join("") });
    await untilReason("WaitingForApplications");
    await harness.stopOperator();
    await harness.startOperator();
    await harness.advance(60_000);
    expect(issuer()).to.equal(oldIssuer);
    harness.change({ tls: { ca: { overlapSeconds: 0 } } });
    await untilReason("SwitchingNodes");
    await harness.advance(60_000);
    expect(issuer()).to.contain(newRoot);
    expect(roots(), "the nodes still present the old CA").to.have.length(2);
    await harness.pods.reloadCertificates();
    await untilReason("UpToDate");
    expect([roots(), roots("by-hand")]).to.deep.equal([[newRoot], [newRoot]]);
    expect(harness.readSecret("shop", "demo-app")).to.include({ password });
    expect(harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid)).to.deep.equal(pods);
    expect(harness.events).to.not.include("QuorumLost").and.to.not.include("CertificateProblem");
  });

  it("waits for a Secret in another namespace no longer than the overlap", async () => {
    await start();
    createUser("synced", [{ kind: "ExternalSecret", name: "vault", uid: "1", controller: true }], "till");
    const grants = [{ namespaces: ["till"], buckets: [{ name: "*", permissions: ["Read"] }] }];
    harness.change({ access: { grants }, tls: { ca: { generation: 1 } } });
    await harness.until("it waits for the team", () =>
      harness.condition("CertificatesReady")!.message.includes("Waiting for till/synced."),
    );
    harness.change({ tls: { ca: { overlapSeconds: 0 } } });
    await untilReason("SwitchingNodes");
  });

  it("stays the same if a rotation is canceled", async () => {
    await start();
    const before = [issuer(), roots()];
    harness.change({ tls: { ca: { generation: 1 } } });
    await untilReason("WaitingForApplications");
    harness.change({ tls: { ca: null } });
    await untilReason("UpToDate");
    expect([issuer(), roots()]).to.deep.equal(before);
  });

  it("can be a company's intermediate CA, which is awaited and whose renewal needs no overlap", async () => {
    const root = await createCa("root");
    const provide = async (name: string): Promise<string> => {
      const { pem, key } = await createCa(name, root);
      harness.writeSecret("shop", "company", { "tls.crt": pem, "tls.key": key, "ca.crt": root.pem });
      return pem;
    };
    harness.create({ tls: { ca: { secretName: "company" } } });
    await harness.startOperator();
    expect(await harness.untilReason("Reconciled", "SecretMissing")).to.contain("company");
    await provide("first");
    await harness.untilReady();
    expect(roots()).to.deep.equal([root.pem]);
    const renewed = await provide("second");
    await harness.until("the renewed CA is used", () => issuer().startsWith(renewed));
    expect(roots()).to.deep.equal([root.pem]);
  });

  it("is not replaced with one that nodes or clients could not use", async () => {
    await start();
    const before = issuer();
    harness.change({ tls: { ca: { secretName: "company", overlapSeconds: 0 } } });
    expect(await untilReason("CAInvalid")).to.contain("does not exist");
    const [root, leaf] = [await createCa("root"), certificate("first")];
    const [intermediate, foreign] = [await createCa("child", root), await generateCa("x", ["example.com"])];
    for (const [crt, key, problem] of [
      [root.pem, intermediate.key, "the key does not match"],
      [leaf.cert.toString(), leaf.key.toString(), "not a CA certificate"],
      [intermediate.pem, intermediate.key, "Add its root CA as ca.crt"],
      [foreign.certificate, foreign.key, "forbid demo.shop.svc"],
    ] as const) {
      harness.writeSecret("shop", "company", { "tls.crt": crt, "tls.key": key });
      await harness.until(problem, () => harness.condition("CertificatesReady")!.message.includes(problem));
    }
    expect(issuer()).to.equal(before);
    expect(harness.condition("Ready")).to.include({ status: "True" });
  });

  it("reports a name that it cannot sign for, and an unusable tls.secretName", async () => {
    await start();
    harness.change({ tls: { names: ["kv.example.com"] } });
    expect(await untilReason("NameNotPermitted")).to.match(/kv\.example\.com.*tls\.ca\.generation: 1/);
    const { cert } = certificate("first");
    harness.writeSecret("shop", "public", {
      "tls.crt": cert.toString(),
      "tls.key": (await createCa("x")).key,
    });
    harness.change({ tls: { secretName: "public" } });
    expect(await untilReason("CertificateInvalid")).to.contain("the key does not match");
  });

  it("reports certificates that fail verification as such, and not as a lost quorum", async () => {
    await start();
    const { pem, key } = await createCa("replacement");
    harness.writeSecret("shop", "demo-ca", { "ca.crt": pem, "issuer.pem": pem + key });
    await harness.untilReason("Available", "TLSVerificationFailed");
    expect(harness.status).to.include({ phase: "Degraded" });
    expect(harness.status!.message).to.contain("its certificate failed verification");
    await harness.pods.reloadCertificates();
    await harness.untilReady();
    expect(roots()).to.deep.equal([pem]);
    expect(harness.events).to.not.include("QuorumLost");
  });
});

interface TestCa {
  readonly name: string;
  readonly pem: string;
  readonly key: string;
  readonly privateKey: webcrypto.CryptoKey;
}

/** Creates an unconstrained CA, which is self-signed unless it has a parent. */
async function createCa(name: string, parent?: TestCa): Promise<TestCa> {
  const { publicKey, privateKey } = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const issued = await x509.X509CertificateGenerator.create({
    subject: `CN=${name}`,
    issuer: `CN=${parent?.name ?? name}`,
    publicKey,
    signingKey: parent?.privateKey ?? privateKey,
    signingAlgorithm: ALGORITHM,
    extensions: [new x509.BasicConstraintsExtension(true, undefined, true)],
  });
  const key = x509.PemConverter.encode(await webcrypto.subtle.exportKey("pkcs8", privateKey), "PRIVATE KEY");
  return { name, pem: `${issued.toString("pem")}\n`, key, privateKey };
}
