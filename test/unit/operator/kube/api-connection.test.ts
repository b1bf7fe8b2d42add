import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { mock } from "node:test";
import type { TLSSocket } from "node:tls";
import { KubeConfig } from "@kubernetes/client-node";
import { expect } from "chai";
import { ApiConnection } from "../../../../operator/kube/api-connection.ts";
import { certificate } from "../../../support/certificates.ts";

describe("the connection to the API server", () => {
  const [first, second] = [certificate("first"), certificate("second")];
  const server = createServer({ ...first, requestCert: true, rejectUnauthorized: false }, (_, response) =>
    response.end("{}"),
  );
  before(() => once(server.listen(0, "127.0.0.1"), "listening"));
  after(() => void server.close());

  it("is reused until the credentials are rotated", async () => {
    const presented: string[] = [];
    server.on("secureConnection", (socket: TLSSocket) =>
      presented.push(socket.getPeerCertificate().fingerprint),
    );
    const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const config = new KubeConfig();
    const api = new ApiConnection(config);

    for (const { caFile, certFile, keyFile } of [first, first, second, second]) {
      config.loadFromClusterAndUser(
        { name: "test", server: url, caFile, skipTLSVerify: false },
        { name: "operator", certFile, keyFile },
      );
      await api.json({ method: "GET", path: "/version" });
    }

    expect(presented).to.deep.equal([first, second].map(({ cert }) => new X509Certificate(cert).fingerprint));
  });

  it("sends the ServiceAccount's new token once the kubelet has replaced the file", async () => {
    const sent: unknown[] = [];
    server.on("request", ({ headers }) => sent.push(headers.authorization));
    const directory = mkdtempSync(join(tmpdir(), "dynamokv-token-"));
    const tokenFile = join(directory, "token");
    const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const config = new KubeConfig();
    config.loadFromClusterAndUser(
      { name: "test", server: url, caFile: first.caFile, skipTLSVerify: false },
      { name: "operator", authProvider: { name: "tokenFile", config: { tokenFile } } },
    );
    const api = new ApiConnection(config);
    mock.timers.enable({ apis: ["Date"], now: Date.now() });
    try {
      for (const token of ["old", "new"]) {
        writeFileSync(tokenFile, token);
        mock.timers.tick(120_000);
        await api.json({ method: "GET", path: "/version" });
      }
    } finally {
      mock.timers.reset();
      rmSync(directory, { recursive: true });
    }
    expect(sent).to.deep.equal(["Bearer old", "Bearer new"]);
  });
});
