import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { RecordJson } from "../../client/entry.ts";
import { cli } from "../support/clients/run-cli.ts";
import { type CommandRun, dynamokv, expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("dynamokv on a real cluster", () => {
  const harness = useSharedCluster();
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);

  it("puts and gets through each node", async () => {
    for (const node of harness.nodes(4)) {
      const at = ["--endpoint", `http://${node.client}`, "--timeout-ms", "30000"];
      expectCode(await cli(["put", "baskets", `c-${node.index}`, '["book"]', ...at]), 0);
      const result = await cli(["get", "baskets", `c-${node.index}`, ...at]);
      expect(result).to.deep.equal({ code: 0, out: '["book"]', err: "" });
    }
  });

  it("prints a value and then its change with --watch", async () => {
    expectCode(await run("put", "config", "flags", "off"), 0);
    let change: Promise<CommandRun> | undefined;
    const killWhen = (out: string): boolean => {
      if (out !== "") change ??= run("put", "config", "flags", "on");
      return out.endsWith("on\n");
    };
    const watched = await harness.command(4, ["get", "config", "flags", "--watch"], { killWhen });
    expect(watched).to.include({ out: "off\non\n", err: "" });
    expectCode(await change!, 0);
  });

  it("lists the newest items and then their change with --watch", async () => {
    let changes: Promise<CommandRun> | undefined;
    for (const sort of ["a", "b"])
      expectCode(await run("put", "inboxes", "watched", "hi", "--sort", sort), 0);
    const killWhen = (out: string): boolean => {
      // The first write is outside the watched page.
      if (out !== "")
        changes ??= run("delete", "inboxes", "watched", "--sort", "a").then(() =>
          run("put", "inboxes", "watched", "hi", "--sort", "c"),
        );
      return out.endsWith("c\n\n");
    };
    const args = ["items", "inboxes", "watched", "--reverse", "--limit", "1", "--watch"];
    expect(await harness.command(4, args, { killWhen })).to.include({ out: "b\n\nc\n\n", err: "" });
    expectCode(await changes!, 0);
  });

  it("two puts with the context of a missing value leave siblings, which a put with their context resolves", async () => {
    const [, missing] = /^context: (.*)$/m.exec(expectCode(await run("get", "baskets", "bob"), 3).err)!;
    expectCode(await run("put", "baskets", "bob", "pen", "--context", missing!), 0);
    expectCode(await run("put", "baskets", "bob", "ink", "--context", missing!), 0);
    const conflict = expectCode(await run("get", "baskets", "bob"), 4);
    expect(conflict.err).to.include('"pen"').and.include('"ink"');
    const { siblings, context } = JSON.parse((await run("get", "baskets", "bob", "-o", "json")).out) as {
      siblings: { text: string }[];
      context: string;
    };
    expect(siblings.map(({ text }) => text).sort()).to.deep.equal(["ink", "pen"]);
    expect(conflict.err).to.include(`--context ${context}`);
    expectCode(await run("put", "baskets", "bob", "pen and ink", "--context", context), 0);
    expect((await run("get", "baskets", "bob")).out).to.equal("pen and ink");
  });

  it("put overwrites the value, its lifetime and its content type", async () => {
    const read = async () =>
      (JSON.parse((await run("get", "tickets", "s", "-o", "json")).out) as RecordJson).siblings;
    const flags = ["--ttl", "10m", "--max-age", "1h", "--content-type", "application/json"];
    expectCode(await run("put", "tickets", "s", "1", ...flags), 0);
    const { expires, renewableUntil } = (await read())[0]!;
    expect(Date.parse(renewableUntil!) - Date.parse(expires!)).to.equal(50 * 60_000);
    expectCode(await run("put", "tickets", "s", "two"), 0);
    const [value, ...others] = await read();
    expect(others).to.deep.equal([]);
    expect(value).to.include({ text: "two" }).and.not.to.have.property("expires");
  });

  it("puts, changes and deletes a document, which has no context", async () => {
    const onCart = (command: string, ...args: string[]) =>
      run(...command.split(" "), "baskets.doc", "ada", ...args);
    expect(expectCode(await onCart("put", '{"milk":3,"tea":1}'), 0).out).to.match(/^stored\netag: .*\n$/);
    expect(expectCode(await onCart("doc take", "milk", "2"), 0).out).to.equal('{"milk":1,"tea":1}\n');
    expect(expectCode(await onCart("doc take", "milk"), 0).out).to.equal('{"tea":1}\n');
    expect(JSON.parse((await onCart("get", "-o", "json")).out)).to.have.keys("siblings", "etag", "owners");
    for (const [command, ...args] of [
      ["put", "not JSON"],
      ["put", "{}", "--context", "none"],
      ["delete", "--context", "none"],
    ])
      expect(expectCode(await onCart(command!, ...args), 1).err).to.include("wrong_bucket_kind");
    expectCode(await onCart("delete"), 0);
    expect(expectCode(await onCart("get"), 3).err).to.equal("dynamokv: no such key\n");
    expect(expectCode(await run("doc", "take", "baskets", "ada", "milk"), 1).err).to.include("ends in .doc");
  });

  it("delete --context reports a value that was written after the context was read", async () => {
    const put = async (value: string): Promise<string> =>
      (
        JSON.parse((await run("put", "baskets", "eve", value, "-o", "json")).out) as {
          context: string;
        }
      ).context;
    const [stale, current] = [await put("old"), await put("new")];
    expectCode(await run("delete", "baskets", "eve", "--context", stale), 4);
    expect((await run("get", "baskets", "eve")).out).to.equal("new");
    expectCode(await run("delete", "baskets", "eve", "--context", current), 0);
  });

  it("ring bootstrap does not claim to have created a ring that already exists", async () => {
    expect(expectCode(await run("ring", "bootstrap"), 0).out).to.match(/^ring \S+ already exists/);
  });

  it("stores bytes from stdin unchanged, including under keys that look like paths", async () => {
    const value = "line 1\nline 2 \u0000 ü\n";
    for (const key of ["..", "a/b?c#d%", "schlüssel"]) {
      expectCode(await harness.command(4, ["put", "blobs", key], { stdin: value }), 0);
      expect((await run("get", "blobs", key)).out, key).to.equal(value);
    }
  });

  it("a get of a deleted key exits with code 3", async () => {
    expectCode(await run("put", "baskets", "gone", "x"), 0);
    expectCode(await run("delete", "baskets", "gone"), 0);
    expectCode(await run("get", "baskets", "gone"), 3);
    expectCode(await run("delete", "baskets", "never-there"), 3);
    expectCode(await run("delete", "baskets", "gone"), 3);
  });

  it("rejects an invalid context with exit code 1 and the reason", async () => {
    expect(
      expectCode(await run("put", "baskets", "bob", "x", "--context", "bm90LWEtY29udGV4dA"), 1).err,
    ).to.match(/invalid_context|context_mismatch/);
  });

  it("locate, ring and status agree on the nodes", async () => {
    const list = JSON.parse(expectCode(await run("locate", "baskets", "bob", "-o", "json"), 0).out) as {
      owners: { id: string; address: string }[];
    };
    const ring = JSON.parse(expectCode(await run("ring", "-o", "json"), 0).out) as {
      members: { id: string }[];
    };
    const { nodes } = JSON.parse(expectCode(await run("status", "-o", "json"), 0).out) as {
      nodes: { id: string; state: string }[];
    };
    const ids = ring.members.map(({ id }) => id);
    expect(new Set(list.owners.map(({ id }) => id)).size).to.equal(3);
    expect(ids).to.include.members(list.owners.map(({ id }) => id));
    expect(harness.nodes(4).map(({ peer }) => peer)).to.include.members(
      list.owners.map(({ address }) => address),
    );
    expect(new Set(nodes.map(({ id }) => id))).to.deep.equal(new Set(ids));
    expect(nodes.every(({ state }) => state === "serving")).to.equal(true);
    const located = expectCode(await run("locate", "baskets", "bob", "--verbose"), 0).out;
    for (const { id, address } of list.owners)
      expect(located)
        .to.include(id)
        .and.include(harness.nodes(4).find(({ peer }) => peer === address)!.name);
    for (const command of ["ring", "status"]) {
      const { out } = expectCode(await run(command, "--verbose"), 0);
      for (const identifier of [...ids, ...harness.nodes(4).map(({ name }) => name)])
        expect(out, command).to.include(identifier);
    }
  });

  it("bootstrapping the existing ring again succeeds, but a different cluster ID is rejected", async () => {
    const { clusterId } = JSON.parse((await run("ring", "-o", "json")).out) as { clusterId: string };
    expectCode(await run("ring", "bootstrap", "--cluster-id", clusterId), 0);
    expect(expectCode(await run("ring", "bootstrap", "--cluster-id", "other"), 1).err).to.match(
      /ring_exists/,
    );
    const [first] = harness.nodes(1);
    const wrong = ["ring", "bootstrap", "--cluster-id", clusterId, "--admin", `http://${first!.admin}`];
    expectCode(await cli([...wrong, "--secret-file", "/dev/null"]), 2);
  });

  it("names the secret file that a node refuses, instead of a password or a token", async () => {
    const file = path.join(harness.directory, "another-secret");
    expectCode(await cli(["secret", "new", file]), 0);
    const [{ client, admin }] = harness.nodes(1) as [LocalNode];
    const flags = ["--endpoint", `http://${client}`, "--admin", `http://${admin}`, "--secret-file", file];
    for (const command of ["get a b", "list a --output json", "user list", "user remove nobody"]) {
      const { err } = expectCode(await cli([...command.split(" "), ...flags]), 1);
      expect(err, command).to.include(`refuses the cluster secret in ${file}`);
    }
    const { err } = expectCode(await cli(["get", "a", "b", "--user", "nobody", ...flags]), 1);
    expect(err).to.not.include(file);
  });

  it("does not suggest a local cluster in the image, which may run in Kubernetes", async () => {
    const get = ["get", "a", "b", "--endpoint", "http://127.0.0.1:1", "--timeout-ms", "1000"];
    const { err } = expectCode(await dynamokv(get, { env: { DYNAMOKV_LOCAL_LISTEN: "0.0.0.0" } }), 1);
    expect(err)
      .to.include("code unreachable")
      .and.not.match(/(make|local) up/);
  });

  it("a node with an invalid secret file prints the cause and the fix in one line", async () => {
    const file = path.join(harness.directory, "bad-secret");
    writeFileSync(file, "hunter2\n");
    const flags = ["--data-dir", path.join(harness.directory, "no-node"), "--cluster-secret-file", file];
    const { out, err } = expectCode(await dynamokv(["node", ...flags]), 2);
    expect([out, err]).to.deep.equal([
      "",
      `dynamokv node: cluster secret ${file}: line 1: key is not valid padded base64. ` +
        "Copy the file from another node, or create one for a new cluster with: dynamokv secret new FILE\n",
    ]);
  });

  it("the node's help lists every flag with its environment variable", async () => {
    const { out } = expectCode(await dynamokv(["node", "--help"]), 0);
    for (const name of ["--data-dir", "DYNAMOKV_DATA_DIR", "--seeds", "DYNAMOKV_CLUSTER_SECRET_FILE"]) {
      expect(out).to.include(name);
    }
  });
});
