import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { adminToken } from "../../../../../common/api/credentials.ts";
import { parseNodeId } from "../../../../../node/core/node-id.ts";
import type { PeerDirectory } from "../../../../../node/core/ports/transport.ts";
import type { RingManager } from "../../../../../node/core/reconfig/ring-manager.ts";
import { type AdoptionState, checkAdoption } from "../../../../../node/http/admin/node-admin.ts";
import { rulesFor, standaloneAccess } from "../../core/auth/acl-fixtures.ts";
import { errorCode, sendRequest, type RawResponse, request } from "../../../../support/api/raw-http.ts";
import { adminApp } from "./admin-app.ts";

const SECRET = new Uint8Array(32).fill(9);

describe("ACL routes", () => {
  const target = { host: "127.0.0.1", port: 0 };
  const server = createServer(adminApp(SECRET, { access: standaloneAccess("read") }));
  before(async () => {
    await new Promise<void>((resolve) => server.listen(0, target.host, resolve));
    target.port = (server.address() as AddressInfo).port;
  });
  after(() => server.close());

  it("lets a token holder read the ACL and replace it with a matching If-Match version", async () => {
    const path = "/admin/v1/access";
    const token = `Authorization: Bearer ${adminToken(SECRET)}`;
    const put = (body: object, ...head: string[]): Promise<RawResponse> =>
      sendRequest(
        target,
        request("PUT", path, [token, "Content-Type: application/json", ...head], JSON.stringify(body)),
      );
    expect((await sendRequest(target, request("GET", path))).status).to.equal(401);
    const first = await sendRequest(target, request("GET", path, [token]));
    expect([first.headers.get("etag"), first.body.toString()]).to.deep.equal([
      '"0"',
      '{"anonymous":"read","users":{}}',
    ]);
    const rules = rulesFor([{ name: "carts", permissions: ["read"] }]);
    expect(errorCode(await put(rules))).to.equal("precondition_required");
    expect(errorCode(await put({ ...rules, users: [] }, 'If-Match: "0"'))).to.equal("invalid_request");
    const stored = await put(rules, 'If-Match: "0"');
    expect(stored.status).to.equal(200);
    expect(JSON.parse(stored.body.toString())).to.include({ version: 1 });
    const stale = await put({ ...rules, anonymous: "none", users: {} }, 'If-Match: "0"');
    expect([stale.status, errorCode(stale)]).to.deep.equal([412, "version_conflict"]);
    const read = await sendRequest(target, request("GET", path, [token]));
    expect(JSON.parse(read.body.toString())).to.deep.equal(rules);
    expect(read.headers.get("etag")).to.equal(stored.headers.get("etag"));
    expect((await put(rulesFor([]), `If-Match: ${read.headers.get("etag")}`)).status).to.equal(200);
    const compressed = `If-Match: W/${read.headers.get("etag")!.slice(0, -1)}-gzip"`;
    expect((await put(rulesFor([]), compressed)).status, "as a proxy alters it").to.equal(200);
  });
});

const SELF = parseNodeId("11111111-1111-4111-8111-111111111111");
const LOST = parseNodeId("22222222-2222-4222-8222-222222222222");
const PEER = parseNodeId("33333333-3333-4333-8333-333333333333");

function adoptionState({
  state = "none",
  rows = 0,
  peers = [PEER],
}: {
  state?: string;
  rows?: number;
  peers?: (typeof PEER)[];
}) {
  return {
    self: SELF,
    ring: { ringState: () => ({ state }) } as unknown as RingManager,
    directory: { peers: () => peers.map((id) => ({ id, connected: true })) } as unknown as PeerDirectory,
    rows,
  } satisfies AdoptionState;
}

describe("checkAdoption", () => {
  it("allows an empty node that is connected to peers other than the lost member", () => {
    expect(checkAdoption(LOST, adoptionState({}))).to.equal(undefined);
  });

  it("allows a node to adopt its own ID, so that a request can be retried after a lost response", () => {
    expect(checkAdoption(SELF, adoptionState({ state: "serving", rows: 5 }))).to.equal(undefined);
  });

  it("rejects a node with a ring, with rows or without peers, and an ID whose member is still running", () => {
    expect(checkAdoption(LOST, adoptionState({ state: "serving" }))).to.include("has a ring");
    expect(checkAdoption(LOST, adoptionState({ state: "proposed" }))).to.include("about to bootstrap a ring");
    expect(checkAdoption(LOST, adoptionState({ rows: 1 }))).to.include("has 1 rows");
    expect(checkAdoption(LOST, adoptionState({ peers: [] }))).to.include("has no peer connection yet");
    expect(checkAdoption(LOST, adoptionState({ peers: [PEER, LOST] }))).to.include("is still running");
  });
});
