import { expect } from "chai";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { findBinding } from "../../../client/binding.ts";

describe("findBinding", () => {
  let root = "";
  beforeEach(() => (root = mkdtempSync(path.join(os.tmpdir(), "dynamokv-binding-"))));
  afterEach(() => rmSync(root, { recursive: true }));

  function bind(name: string, files: Readonly<Record<string, string>>): void {
    mkdirSync(path.join(root, name));
    for (const [file, text] of Object.entries(files)) writeFileSync(path.join(root, name, file), text);
  }
  const find = (name?: string, env: Record<string, string> = {}): ReturnType<typeof findBinding> =>
    findBinding(name, { SERVICE_BINDING_ROOT: root, ...env });

  it("reads the DynamoKV binding and ignores those of other services", () => {
    bind("mail", { type: "smtp", uri: "smtp://mail" });
    bind("demo", {
      type: "dynamokv\n",
      uri: "https://demo:8080\n",
      username: "shop",
      password: "secret\n",
      "ca.crt": "PEM",
    });
    const { password, ca, ...found } = find();
    expect(ca!()).to.equal("PEM");
    expect(found).to.deep.equal({ endpoints: ["https://demo:8080"], user: "shop", routing: false });
    expect((password as () => string)()).to.equal("secret");
  });

  it("requires a name if there are several bindings", () => {
    for (const name of ["one", "two"]) bind(name, { type: "dynamokv", uri: `http://${name}` });
    expect(() => find()).to.throw("specify one of: one, two");
    expect(find("two").endpoints).to.deep.equal(["http://two"]);
    expect(() => find("three")).to.throw("DynamoKV binding three not found");
  });

  it("falls back to environment variables, and reports what is missing", () => {
    const env = { DYNAMOKV_ENDPOINTS: "a:1, b:2", DYNAMOKV_USER: "shop", DYNAMOKV_PASSWORD: "secret" };
    expect(find(undefined, env)).to.deep.equal({
      endpoints: ["a:1", "b:2"],
      ca: undefined,
      user: "shop",
      routing: false,
      password: "secret",
    });
    expect(() => find()).to.throw("no DynamoKV service binding found, and DYNAMOKV_ENDPOINTS is not set");
    expect(() => find(undefined, { ...env, DYNAMOKV_CA_FILE: path.join(root, "none") })).to.throw(
      "cannot read",
    );
  });
});
