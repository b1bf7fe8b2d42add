import { once } from "node:events";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { issueCertificate } from "../../../../node/adapters/certificate-issuer.ts";
import { serveStartupProbes } from "../../../../node/http/admin/startup-probes.ts";
import { generateCa } from "../../../../operator/controller/ca.ts";
import { type NodeCredentials, NodeClients } from "../../../../operator/kube/node-clients.ts";
import { makeCluster, makeObservedState, nodeIdOf } from "../../../support/operator/observed-cluster.ts";

const RESPONSE_DELAY_MS = 150;
const STATUS_AND_RING = {
  node: { id: "a" },
  state: "serving",
  ring: { hash: "" },
  storage: { keys: 0 },
  hints: { count: 0, pending: {} },
  epoch: 1,
};
/** The responses to other tokens than the right one. */
const FAILURES: Readonly<Record<string, { status: number; body: object }>> = {
  "Bearer wrong": { status: 401, body: { error: { code: "unauthorized", message: "refused" } } },
  "Bearer failing": { status: 500, body: { error: { code: "internal", message: "failed" } } },
  "Bearer incomplete": { status: 200, body: {} },
};
const [A, B, UNREACHABLE] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"] as const;

describe("operator: NodeClients", () => {
  const servers: Server[] = [];
  const ports = new Map<string | undefined, number>();
  const dialed: string[] = [];
  const tokens = new Set<string | undefined>();
  let clients: NodeClients;
  let credentials: NodeCredentials;

  before(async () => {
    const names = ["*.a-nodes.shop.svc", "*.b-nodes.shop.svc"];
    const { certificate, key } = await generateCa("shop", names);
    credentials = { token: "secret", ca: certificate };
    const { context } = await issueCertificate(Buffer.from(certificate + key), names, Date.now());
    for (const address of [A, B]) {
      const server = createServer({ SNICallback: (_, done) => done(null, context) }, (request, response) => {
        tokens.add(request.headers.authorization);
        request.on("data", (chunk) => dialed.push(`${address} ${chunk}`));
        const failure = FAILURES[request.headers.authorization ?? ""];
        if (failure !== undefined)
          return void response.writeHead(failure.status).end(JSON.stringify(failure.body));
        const body = request.url === "/admin/v1/members" ? { members: [] } : STATUS_AND_RING;
        setTimeout(() => response.end(JSON.stringify(body)), RESPONSE_DELAY_MS);
      });
      server.listen(0, "127.0.0.1");
      await once(server, "listening");
      servers.push(server);
      ports.set(address, (server.address() as AddressInfo).port);
    }
  });

  after(() => {
    for (const server of servers) server.close();
  });

  beforeEach(() => {
    tokens.clear();
    clients = new NodeClients(({ status }) => `https://127.0.0.1:${ports.get(status?.podIP) ?? 1}`);
  });
  afterEach(() => clients.close());

  it("does not disturb in-flight requests when another cluster is queried or deleted", async () => {
    const firstReports = clients.fetchReports("shop/a", [pod("a-0", A)], credentials);
    await clients.fetchReports("shop/b", [pod("b-0", B)], credentials);
    clients.forget("shop/b");
    expect(await firstReports).to.have.nested.property("[0].responded", true);
    const secondReports = clients.fetchReports("shop/a", [pod("a-0", A)], credentials);
    await clients.fetchReports("shop/b", [], credentials);
    expect(await secondReports).to.have.nested.property("[0].responded", true);
    expect([...tokens]).to.deep.equal(["Bearer secret"]);
  });

  it("gives a node the IP address of a peer that it is not connected to", async () => {
    const pods = [pod("a-0", A), pod("a-1", B), pod("a-2", "fd00::3")];
    const reports = makeObservedState(makeCluster(), [{}, {}, { id: nodeIdOf(9) }]).reports.map(
      (report, index) => ({ ...report, pod: `a-${index}` }),
    );
    await clients.introduce("shop/a", { pods, reports }, credentials);
    expect(dialed).to.have.members([A, B].map((address) => `${address} {"addresses":["[fd00::3]:7080"]}`));
  });

  it("reports why a node is unreachable and skips pods without an IP address", async () => {
    const reports = await clients.fetchReports(
      "shop/a",
      [pod("a-0", UNREACHABLE), pod("a-1", undefined)],
      credentials,
    );
    expect(reports).to.have.length(1);
    expect(reports[0]).to.include({ pod: "a-0", responded: false, fault: undefined });
    expect(reports[0]).to.have.property("reason").that.contains("ECONNREFUSED");
  });

  it("tells a refused token from a response that it cannot use", async () => {
    for (const [token, fault] of Object.entries({
      wrong: "token",
      failing: "response",
      incomplete: "response",
    })) {
      const [report] = await clients.fetchReports("shop/a", [pod("a-0", A)], { ...credentials, token });
      expect(report, token).to.include({ responded: false, fault });
    }
  });

  it("reports what a node is doing before it has opened its admin port", async () => {
    const placeholder = createServer().listen(0, "127.0.0.1");
    await once(placeholder, "listening");
    const { port } = placeholder.address() as AddressInfo;
    placeholder.close();
    const startupReason = "migrating data.db to schema 7: 42%";
    const release = await serveStartupProbes({ host: "127.0.0.1", port }, () => startupReason);
    clients = new NodeClients((_, name) =>
      name === "probes" ? `http://127.0.0.1:${port}` : "https://127.0.0.1:1",
    );
    const [starting] = await clients.fetchReports("shop/a", [pod("a-0", A)], credentials).finally(release);
    expect(starting).to.include({ responded: false, startupReason });
    const [down] = await clients.fetchReports("shop/a", [pod("a-0", A)], credentials);
    expect(down).to.include({ responded: false, startupReason: undefined });
  });

  it("sends the token only to a node whose certificate matches the cluster's CA and the pod's name", async () => {
    const otherCredentials = { token: "secret", ca: (await generateCa("another", [])).certificate };
    const [untrusted] = await clients.fetchReports("shop/a", [pod("a-0", A)], otherCredentials);
    expect(untrusted).to.have.property("reason").that.contains("self-signed certificate");
    const [misnamed] = await clients.fetchReports("shop/a", [pod("c-0", A)], credentials);
    expect(misnamed).to.have.property("reason").that.contains("c-0.c-nodes.shop.svc");
    expect([...tokens]).to.deep.equal([]);
  });
});

function pod(name: string, podIP: string | undefined): V1Pod {
  const subdomain = name.replace(/-\d$/, "-nodes");
  return {
    metadata: { name, namespace: "shop" },
    spec: { subdomain, containers: [] },
    status: podIP === undefined ? {} : { podIP },
  };
}
