/**
 * An operator with a Role in two namespaces rotates a password and a CA while an application is under load.
 * Most of the time is spent waiting for the kubelet, which updates mounted Secrets about once a minute.
 */
import type { V1Pod, V1Secret } from "@kubernetes/client-node";
import { expect } from "chai";

import { splitCertificates } from "../../common/name-constraints.ts";
import { generateCa } from "../../operator/controller/ca.ts";
import { certificateNames } from "../../operator/resources/metadata.ts";
import { readSecretField } from "../../operator/kube/secret-data.ts";
import { installOperator, OPERATOR_NAMESPACE } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod } from "./workload/pods.ts";

const data = new TestNamespace("credentials-data");
const shop = new TestNamespace("credentials-shop");

describe("kubernetes: permissions and credentials", function () {
  this.timeout(300_000);
  // The load mounts the Secret `demo-app`, which in its namespace is that of a DynamoUser.
  const load = new LoadPod(shop);

  before(async () => {
    await Promise.all([data.create(), shop.create()]);
    await installOperator({ values: [`watchNamespaces={${data.name},${shop.name}}`] });
    await data.applyCluster("demo", {
      size: 3,
      pod: QUICK_STOP,
      access: {
        grants: [{ namespaces: [shop.name], buckets: [{ name: "*", permissions: ["Read", "Write"] }] }],
      },
    });
    await shop.apply({
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoUser",
      metadata: { name: "demo-app" },
      spec: {
        cluster: { name: "demo", namespace: data.name },
        buckets: [{ name: "*", permissions: ["Read", "Write"] }],
      },
    });
    await data.untilSettled("demo", 150_000);
  });

  after(async () => {
    await installOperator();
    await Promise.all([data.delete(), shop.delete()]);
  });

  const can = (as: string, ...args: string[]): Promise<boolean> =>
    kubectl(["auth", "can-i", "--as", as, ...args]).then(
      () => true,
      () => false,
    );

  const readField = async (field: string): Promise<string> =>
    readSecretField((await shop.get<V1Secret>("secret", "demo-app"))!, field);

  const untilCertificates = (reason: string): Promise<string> =>
    until(`CertificatesReady has the reason ${reason}`, 180_000, async () => {
      const { status } = await data.cluster("demo");
      const condition = status?.conditions?.find(({ type }) => type === "CertificatesReady");
      if (condition?.reason !== reason) throw new Error(condition?.message);
      return condition.message;
    });

  /** Changing a pod makes the kubelet update its volumes now. */
  const syncVolumes = (namespace: TestNamespace): Promise<string> =>
    namespace.kubectl(["annotate", "pods", "--all", "--overwrite", `example.org/sync=${Date.now()}`]);

  async function untilMounted(field: string): Promise<void> {
    const expected = await readField(field);
    await until(`the application's pod has the new ${field}`, 120_000, async () => {
      await syncVolumes(shop);
      const mounted = await shop.kubectl(["exec", "steady-load", "--", "cat", `/bindings/cluster/${field}`]);
      return mounted === expected ? true : undefined;
    });
  }

  async function untilMorePuts(): Promise<void> {
    const before = await load.puts();
    await until("the load makes progress", 60_000, async () =>
      (await load.puts()) > before + 60 ? true : undefined,
    );
  }

  it("gives the operator no access to other namespaces", async () => {
    const operator = `system:serviceaccount:${OPERATOR_NAMESPACE}:dynamokv-operator`;
    const results = [shop.name, "kube-system", OPERATOR_NAMESPACE].map((name) =>
      can(operator, "get", "secrets", "-n", name),
    );
    expect(await Promise.all(results)).to.deep.equal([true, false, false]);
  });

  it("extends the built-in roles", async () => {
    const rights = [
      ["list", "dynamousers"],
      ["create", "dynamoclusters"],
      ["patch", "dynamoclusters", "--subresource=status"],
    ];
    for (const [role, expected] of [
      ["view", [true, false, false]],
      ["edit", [true, true, false]],
      ["admin", [true, true, false]],
    ] as const) {
      await shop.kubectl(["create", "rolebinding", role, `--clusterrole=${role}`, `--user=${role}`]);
      await until(
        `${role} has the expected permissions`,
        20_000,
        async () =>
          expect(
            await Promise.all(rights.map((right) => can(role, ...right, "-n", shop.name))),
          ).to.deep.equal(expected) && true,
      );
    }
  });

  it("rotates a password and then the CA without a failed request or a restart", async () => {
    const uids = async (): Promise<unknown[]> =>
      (await data.listByLabels<V1Pod>("pods")).map(({ metadata }) => metadata?.uid);
    const pods = await uids();
    await load.start("demo");

    // While the operator is paused, the application gets the new password before the nodes do.
    await data.patchCluster("demo", { paused: true });
    await data.untilCondition("demo", "Paused", "True", 30_000);
    const patch = { stringData: { password: "a-new-password-from-the-vault-0123456789" } };
    await shop.kubectl(["patch", "secret", "demo-app", "--patch", JSON.stringify(patch)]);
    await untilMounted("password");
    await untilMorePuts();
    await data.patchCluster("demo", { paused: false });
    await data.untilSettled("demo", 60_000);
    await data.patchCluster("demo", { access: { passwordGraceSeconds: 0 } });
    await data.untilSettled("demo", 60_000);
    await untilMorePuts();

    const { certificate, key } = await generateCa("company", certificateNames(await data.cluster("demo")));
    const stringData = { "tls.crt": certificate, "tls.key": key };
    await data.apply({ apiVersion: "v1", kind: "Secret", metadata: { name: "company" }, stringData });
    await data.patchCluster("demo", { tls: { ca: { secretName: "company" } } });
    await untilCertificates("WaitingForApplications");
    expect(splitCertificates(await readField("ca.crt"))).to.have.length(2);
    await untilMounted("ca.crt");
    await untilMorePuts();
    await data.patchCluster("demo", { tls: { ca: { overlapSeconds: 0 } } });
    await untilCertificates("SwitchingNodes");
    await syncVolumes(data);
    await untilCertificates("UpToDate");
    expect(await readField("ca.crt")).to.equal(certificate);
    // The client reconnects when its CA changes, so these requests prove that it trusts the new certificates.
    await untilMounted("ca.crt");
    await untilMorePuts();

    const { puts, failures, lost } = await load.stop();
    process.stdout.write(`      ${puts} puts and as many gets during the rotations\n`);
    expect({ failures, lost }).to.deep.equal({ failures: [], lost: [] });
    expect(await uids()).to.deep.equal(pods);
  });
});
