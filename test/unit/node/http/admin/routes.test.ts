import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { adminToken } from "../../../../../common/api/credentials.ts";
import { parseNodeId } from "../../../../../node/core/node-id.ts";
import type { PeerDirectory } from "../../../../../node/core/ports/transport.ts";
import type { RingManager } from "../../../../../node/core/reconfig/ring-manager.ts";
import {
  ACCESS_PATH,
  addAccessRoutes,
  type AdoptionFacts,
  objectionTo,
} from "../../../../../node/http/admin/routes.ts";
import { requireToken } from "../../../../../node/http/admin/server.ts";
import { addFallbacks, createApp } from "../../../../../node/http/express.ts";
import { rulesFor, standaloneAccess } from "../../core/auth/acl-fixtures.ts";
import { errorCode, exchange, type RawAnswer, request } from "../raw-http.ts";

const SECRET = new Uint8Array(32).fill(9);

describe("users on the admin port", () => {
  const target = { host: "127.0.0.1", port: 0 };
  const app = createApp({ versioned: [ACCESS_PATH] });
  const access = standaloneAccess("read");
  app.use(requireToken(() => [SECRET]));
  addAccessRoutes(app, { access, signedIn: requireToken(() => [SECRET], { ofReads: true }) });
  addFallbacks(app, () => {});
  const server = createServer(app);
  before(async () => {
    await new Promise<void>((resolve) => server.listen(0, target.host, resolve));
    target.port = (server.address() as AddressInfo).port;
  });
  after(() => server.close());

  it("lets whoever holds the secret read and change users, one version after another", async () => {
    const path = ACCESS_PATH;
    const token = `Authorization: Bearer ${adminToken(SECRET)}`;
    const put = (body: object, ...head: string[]): Promise<RawAnswer> =>
      exchange(
        target,
        request("PUT", path, [token, "Content-Type: application/json", ...head], JSON.stringify(body)),
      );
    expect((await exchange(target, request("GET", path))).status).to.equal(401);
    const first = await exchange(target, request("GET", path, [token]));
    expect([first.headers.get("etag"), first.body.toString()]).to.deep.equal([
      '"0"',
      '{"anonymous":"read","users":{}}',
    ]);
    const rules = rulesFor([{ name: "carts", can: ["read"] }]);
    expect(errorCode(await put(rules))).to.equal("precondition_required");
    expect(errorCode(await put({ ...rules, users: [] }, 'If-Match: "0"'))).to.equal("invalid_request");
    const stored = await put(rules, 'If-Match: "0"');
    expect([stored.status, stored.headers.get("etag")]).to.deep.equal([200, '"1"']);
    expect(JSON.parse(stored.body.toString())).to.include({ version: 1 });
    const late = await put({ ...rules, anonymous: "none", users: {} }, 'If-Match: "0"');
    expect([late.status, errorCode(late)]).to.deep.equal([412, "version_conflict"]);
    const read = await exchange(target, request("GET", path, [token]));
    expect(JSON.parse(read.body.toString())).to.deep.equal(rules);
  });
});

const SELF = parseNodeId("11111111-1111-4111-8111-111111111111");
const LOST = parseNodeId("22222222-2222-4222-8222-222222222222");
const PEER = parseNodeId("33333333-3333-4333-8333-333333333333");

function facts({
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
    ring: { kept: () => ({ state }) } as unknown as RingManager,
    directory: { peers: () => peers.map((id) => ({ id, connected: true })) } as unknown as PeerDirectory,
    rows,
  } satisfies AdoptionFacts;
}

describe("taking over the id of a lost member", () => {
  it("is allowed to an empty node that has met others and not the one it takes the place of", () => {
    expect(objectionTo(LOST, facts({}))).to.equal(undefined);
  });

  it("is allowed again to the node that has done it: an answer may be lost", () => {
    expect(objectionTo(SELF, facts({ state: "serving", rows: 5 }))).to.equal(undefined);
  });

  it("is refused to a node with a ring, with rows, without peers, and while the member lives", () => {
    expect(objectionTo(LOST, facts({ state: "serving" }))).to.include("has a ring");
    expect(objectionTo(LOST, facts({ state: "proposed" }))).to.include("about to form a ring");
    expect(objectionTo(LOST, facts({ rows: 1 }))).to.include("has 1 rows");
    expect(objectionTo(LOST, facts({ peers: [] }))).to.include("has no connection yet");
    expect(objectionTo(LOST, facts({ peers: [PEER, LOST] }))).to.include("still runs");
  });
});
