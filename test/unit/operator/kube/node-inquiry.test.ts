import { once } from "node:events";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { issueCertificate } from "../../../../node/adapters/certificate-issuer.ts";
import { newAuthority } from "../../../../operator/controller/secrets.ts";
import { type NodeAccess, NodeInquiry } from "../../../../operator/kube/node-inquiry.ts";

const ANSWERS_AFTER_MS = 150;
const [A, B, NOBODY] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"] as const;

describe("operator: asking nodes", () => {
  const servers: Server[] = [];
  const ports = new Map<string | undefined, number>();
  const tokens = new Set<string | undefined>();
  let inquiry: NodeInquiry;
  let access: NodeAccess;

  before(async () => {
    const { certificate, key } = await newAuthority("shop");
    access = { token: "secret", ca: certificate };
    const names = ["*.a-nodes.shop.svc", "*.b-nodes.shop.svc"];
    const { context } = await issueCertificate(Buffer.from(certificate + key), names, Date.now());
    for (const address of [A, B]) {
      const server = createServer({ SNICallback: (_, done) => done(null, context) }, (request, response) => {
        tokens.add(request.headers.authorization);
        const body = request.url === "/admin/v1/members" ? { members: [] } : { epoch: 1 };
        setTimeout(() => response.end(JSON.stringify(body)), ANSWERS_AFTER_MS);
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
    inquiry = new NodeInquiry(({ status }) => `https://127.0.0.1:${ports.get(status?.podIP) ?? 1}`);
  });
  afterEach(() => inquiry.close());

  it("is not disturbed by a look at another cluster meanwhile, nor by the end of one", async () => {
    const asked = inquiry.reports("shop/a", [pod("a-0", A)], access);
    await inquiry.reports("shop/b", [pod("b-0", B)], access);
    inquiry.forget("shop/b");
    expect(await asked).to.have.nested.property("[0].answered", true);
    const again = inquiry.reports("shop/a", [pod("a-0", A)], access);
    await inquiry.reports("shop/b", [], access);
    expect(await again).to.have.nested.property("[0].answered", true);
    expect([...tokens]).to.deep.equal(["Bearer secret"]);
  });

  it("reports a node that does not answer with the reason, and leaves out a pod without an address", async () => {
    const reports = await inquiry.reports("shop/a", [pod("a-0", NOBODY), pod("a-1", undefined)], access);
    expect(reports).to.have.length(1);
    expect(reports[0]).to.include({ pod: "a-0", answered: false });
    expect(reports[0]).to.have.property("reason").that.contains("ECONNREFUSED");
  });

  it("gives the token only to a node that has a certificate of this cluster, for this pod", async () => {
    const another = { token: "secret", ca: (await newAuthority("another")).certificate };
    const [untrusted] = await inquiry.reports("shop/a", [pod("a-0", A)], another);
    expect(untrusted).to.have.property("reason").that.contains("self-signed certificate");
    const [misnamed] = await inquiry.reports("shop/a", [pod("c-0", A)], access);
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
