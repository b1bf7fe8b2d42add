import { expect } from "chai";
import { ApiConnection } from "../../../../operator/kube/api-connection.ts";
import { KubeClient, RESOURCES } from "../../../../operator/kube/client.ts";
import { ApiServerDouble } from "../../../support/operator/double/api-server-double.ts";
import { StatusError } from "../../../support/operator/double/object-store.ts";

describe("operator: a list with several pages", () => {
  let api: ApiServerDouble;
  let client: KubeClient;

  beforeEach(async () => {
    api = new ApiServerDouble();
    client = new KubeClient(new ApiConnection(await api.start()));
    api.objects.create({ apiVersion: "v1", kind: "Node", metadata: { name: "host-a", namespace: "" } });
    api.sendsEmptyPage = true;
  });
  afterEach(() => api.stop());

  it("finds a host behind an empty page", async () => {
    const hosts = await client.list(RESOURCES.hosts, {});
    expect(hosts.map(({ metadata }) => metadata?.name)).to.deep.equal(["host-a"]);
  });

  it("fails if a later page fails", async () => {
    let pages = 0;
    api.beforeRead = () => {
      if (++pages === 2) throw new StatusError(410, "Expired", "the continue token is too old");
    };
    expect(await client.list(RESOURCES.hosts, {}).catch(String)).to.include("too old");
  });
});
