import { X509Certificate } from "node:crypto";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { certificate } from "../support/certificates.ts";
import { Driver, type Reply } from "../support/clients/driver.ts";
import { ScriptedServer, written } from "../support/clients/scripted-server.ts";

/** Declares the tests of a binding whose files were saved with other encodings, marks and line endings. */
export function describeBindingFiles(commandLine: string): void {
  describe("the files of a binding", () => {
    const identity = certificate("first");
    const ca = identity.ca.toString();
    const otherCertificate = certificate("ended").cert.toString();
    const forWindows = (text: string): string => `\uFEFF${text.trimEnd().replaceAll("\n", "\r\n")}\r\n`;
    let root: string;
    let server: ScriptedServer;
    let driver: Driver;
    let clean: Record<string, string>;
    let clients = 0;

    before(async () => {
      root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-bindings-"));
      mkdirSync(path.join(root, "store"));
      server = await ScriptedServer.start(() => written, identity);
      driver = new Driver(commandLine, { ...process.env, SERVICE_BINDING_ROOT: root });
      const login = { username: "shop", password: "s3crét" };
      clean = { type: "dynamokv", uri: server.endpoint, routing: "false", ...login, "ca.crt": ca };
    });
    after(async () => {
      driver.close();
      await server.stop();
      rmSync(root, { recursive: true });
    });

    /** Makes a put with a new client, whose binding has these files in place of the clean ones. */
    function putWith(files: Readonly<Record<string, string | Uint8Array>>): Promise<Reply> {
      for (const [name, content] of Object.entries({ ...clean, ...files }))
        writeFileSync(path.join(root, "store", name), content);
      const client = { client: String(clients++), endpoints: [], timeoutMs: 20_000 };
      return driver.run({ ...client, call: "put", bucket: "b", key: "k", value: "v" });
    }

    it("may have a byte order mark and Windows line endings", async () => {
      for (const [name, text] of Object.entries(clean)) {
        expect((await putWith({ [name]: forWindows(text) })).error?.message, name).to.equal(undefined);
        const login = server.requests.at(-1)!.headers.authorization!.replace("Basic ", "");
        expect(Buffer.from(login, "base64").toString(), name).to.equal("shop:s3crét");
      }
    });

    it("may have a CA bundle that was joined from such files, or that has a comment in Latin-1", async () => {
      for (const bundle of [
        forWindows(otherCertificate) + forWindows(ca),
        forWindows(ca) + forWindows(otherCertificate),
        Buffer.from(`# Société\n${ca}`, "latin1"),
      ])
        expect((await putWith({ "ca.crt": bundle })).error?.message).to.equal(undefined);
    });

    it("are refused by name if they are UTF-16", async () => {
      for (const [name, text] of Object.entries(clean)) {
        const { error } = await putWith({ [name]: Buffer.from(forWindows(text), "utf16le") });
        expect(error?.code, name).to.equal("invalid_argument");
        expect(error?.message).to.include("UTF-16");
        expect(error?.message).to.include(name === "ca.crt" ? "not PEM" : path.join("store", name));
      }
    });

    it("may have a CA in DER, or else the error says that it is not PEM", async () => {
      const { error } = await putWith({ "ca.crt": new X509Certificate(ca).raw });
      expect(error?.message ?? "accepted").to.match(/not PEM|^accepted$/);
    });
  });
}
