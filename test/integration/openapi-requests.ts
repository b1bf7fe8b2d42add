import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../common/api/http.ts";
import type { ValidatingClient } from "./validating-client.ts";

/**
 * Calls every operation of both ports at least once. Requests that would change the ring are chosen to be
 * rejected.
 */

const KEY = "/v1/kv/{bucket}/{key}";
const RANGE = "/v1/items/{bucket}/{key}";
const ITEM = `${RANGE}/{sort}`;
const CHANGES = "/v1/changes/{bucket}";
const [range, item] = ["/v1/items/documented/c", "/v1/items/documented/c/1"];

export async function exerciseClientApi(api: ValidatingClient): Promise<void> {
  const target = "/v1/kv/documented/a%2Fb";
  const acceptSiblings = { headers: { Accept: SIBLINGS_TYPE } };
  await api.request(["get", KEY], { target, status: 404 });
  await api.request(["get", KEY], { target, status: 200, ...acceptSiblings });
  const headers = { "If-None-Match": 'W/"none"' };
  await api.request(["get", KEY], { target: `${target}?wait_ms=1`, status: 304, headers });
  await api.request(["put", KEY], { target: `${target}?ttl_s=600&max_age_s=6000`, status: 204, body: "one" });
  await api.request(["get", KEY], { target, status: 200 });
  await api.request(["patch", KEY], { target: `${target}?ttl_s=1200`, status: 204 });
  await api.request(["put", KEY], {
    target,
    status: 204,
    body: "two",
    headers: { "X-Dynamo-Context": "none" },
  });
  await api.request(["get", KEY], { target, status: 300 });
  const document = await api.request(["get", KEY], { target, status: 200, ...acceptSiblings });
  expect(document).to.have.nested.property("siblings.length", 2);
  await api.request(["get", KEY], { target: `${target}?w=x`, status: 400 });
  const operation = (op: string) => JSON.stringify({ operations: [{ op, path: ["n"] }] });
  await api.request(["post", KEY], {
    target: "/v1/kv/documented.doc/n",
    status: 200,
    body: operation("increment"),
  });
  await api.request(["post", ITEM], {
    target: "/v1/items/documented.doc/c/n",
    status: 204,
    body: operation("unset"),
  });
  await api.request(["get", KEY], { target: "/v1/kv/documented.doc/n", status: 200, ...acceptSiblings });
  await api.request(["get", "/v1/scan"], { target: "/v1/scan?bucket=documented.doc", status: 200 });
  await api.request(["put", ITEM], { target: `${item}?ttl_s=600&max_age_s=6000`, status: 204, body: "one" });
  await api.request(["put", ITEM], { target: `${range}/2`, status: 204, body: "two" });
  await api.request(["get", ITEM], { target: item, status: 200 });
  await api.request(["patch", ITEM], { target: `${item}?ttl_s=1200`, status: 204 });
  await api.request(["get", RANGE], { target: `${range}?limit=1`, status: 200 });
  await api.request(["delete", RANGE], { target: `${range}?from=2&limit=1`, status: 200 });
  await api.request(["delete", ITEM], { target: `${range}/2`, status: 204 });
  await api.request(["get", "/v1/kv/{bucket}"], { target: "/v1/kv/documented?limit=1", status: 200 });
  await api.request(["get", "/v1/scan"], { target: "/v1/scan?bucket=documented", status: 200 });
  await api.request(["get", "/v1/buckets"], { target: "/v1/buckets?limit=1", status: 200 });
  await api.request(["get", "/v1/scan"], { target: "/v1/scan?values=false&limit=1", status: 200 });
  const operations = [
    { op: "get", bucket: "documented", key: "a%2Fb" },
    { op: "put", bucket: "documented", key: "c", value: "", ttlSeconds: 60 },
    { op: "renew", bucket: "documented", key: "nothing", ttlSeconds: 60 },
    { op: "delete", bucket: "documented", key: "d", context: "x" },
  ];
  await api.request(["post", "/v1/batch"], { status: 200, body: JSON.stringify({ operations }) });
  await exerciseChanges(api);
  await api.request(["get", "/v1/time"], { status: 200 });
  const table = await api.request(["get", "/v1/ring"], { status: 200 });
  expect([...api.calledOperations]).to.have.members(api.operations);
  // Negative control: validation must detect an undocumented field.
  const incompleteSchema = { type: "object", properties: { epoch: { type: "integer" } } };
  expect(api.differences(incompleteSchema, table)).to.not.deep.equal([]);
}

/** The bucket "documented" must have a change feed. */
async function exerciseChanges(api: ValidatingClient): Promise<void> {
  type Page = { records: unknown[]; next: string; more: boolean };
  const read = async (query: string): Promise<Page> =>
    (await api.request(["get", CHANGES], { target: `/v1/changes/documented?${query}`, status: 200 })) as Page;
  let page = await read("start=now");
  await api.request(["delete", KEY], { target: "/v1/kv/documented/a%2Fb", status: 204 });
  while (page.records.length === 0) page = await read(`after=${page.next}&wait_ms=1000&values=false`);
  page = await read("limit=1");
  while (page.more) page = await read(`after=${page.next}`);
  await api.request(["get", CHANGES], { target: "/v1/changes/documented?after=", status: 400 });
  await api.request(["get", CHANGES], { target: "/v1/changes/documented.doc", status: 409 });
}

export async function exerciseAdminApi(api: ValidatingClient): Promise<void> {
  const get = (path: string, target = path): Promise<unknown> =>
    api.request(["get", path], { target, status: 200 });
  await get("/livez");
  await get("/readyz");
  await get("/metrics");
  await get("/admin/v1/cluster", "/admin/v1/cluster?owners=true");
  await get("/admin/v1/status");
  await get("/admin/v1/status", "/admin/v1/status?node=node-2");
  await get("/admin/v1/history");
  await get("/admin/v1/sizes");
  await get("/admin/v1/top", "/admin/v1/top?seconds=1");
  const { members } = (await get("/admin/v1/members")) as { members: { id: string; self: boolean }[] };
  const ring = (await get("/admin/v1/ring")) as { epoch: number; generation: number };
  await get("/admin/v1/partitions");
  await get("/admin/v1/ring/changes/current");
  await get("/v1/buckets", "/v1/buckets");
  await get("/v1/scan", "/v1/scan?values=false");
  await get("/v1/kv/{bucket}", "/v1/kv/documented");
  await get(RANGE, range);
  for (const [path, target] of [
    [KEY, "/v1/kv/documented/c"],
    [ITEM, item],
  ] as const)
    for (const [method, body] of [
      ["put", "new"],
      ["delete", undefined],
    ] as const) {
      const { context } = (await get(path, target)) as { context: string };
      await api.request([method, path], {
        target,
        status: 204,
        headers: { "X-Dynamo-Context": context },
        ...(body !== undefined && { body }),
      });
    }
  const { owners } = (await get(
    "/admin/v1/preference-list/{bucket}/{key}",
    "/admin/v1/preference-list/documented/c",
  )) as { owners: { id: string }[] };
  const onOwner = `?node=${owners[0]!.id}`;
  await get("/admin/v1/replica/{bucket}/{key}", `/admin/v1/replica/documented/c${onOwner}`);
  await get("/admin/v1/replica/{bucket}/{key}/{sort}", `/admin/v1/replica/documented/c/1${onOwner}`);
  const post = (path: string, status: number, body?: object): Promise<unknown> =>
    api.request(["post", path], { status, ...(body === undefined ? {} : { body: JSON.stringify(body) }) });
  await post("/admin/v1/anti-entropy", 200);
  await post("/admin/v1/anti-entropy/all", 200);
  await post("/admin/v1/stale-data/accept", 200);
  await post("/admin/v1/undecodable-records/quarantine", 200);
  const { id } = members.find(({ self }) => !self)!;
  await post("/admin/v1/identity", 409, { id });
  await post("/admin/v1/peers/dial", 200, { addresses: [] });
  await post("/admin/v1/peers/quorum", 200, { validMs: 0 });
  await post("/admin/v1/peers/dial", 400, { addresses: ["nowhere"] });
  await post("/admin/v1/ring/bootstrap", 409, {
    clusterId: "another",
    members: members.map((member) => member.id),
  });
  const { epoch, generation } = ring;
  // Too few members would remain.
  const leave = { type: "leave", leaving: members.slice(2).map((member) => member.id) };
  await post("/admin/v1/ring/plan", 409, leave);
  await post("/admin/v1/ring/changes", 409, { changeId: "c", epoch, ...leave });
  await post("/admin/v1/ring/changes/cancel", 409, { changeId: "c" });
  await post("/admin/v1/ring/forget", 409, { nodes: leave.leaving, generation, epoch });
  await post("/admin/v1/ring/loss/acknowledge", 200, { epoch });
  const buckets = [{ name: "documented", ttlSeconds: 60, quotaKeys: 1_000, changesSeconds: 60 }];
  await api.request(["put", "/admin/v1/buckets"], { status: 200, body: JSON.stringify({ epoch, buckets }) });
  await get("/admin/v1/buckets");
  await get("/admin/v1/quotas");
  await get("/admin/v1/ring");
  const rules = await get("/admin/v1/access");
  await api.request(["put", "/admin/v1/access"], {
    status: 200,
    body: JSON.stringify(rules),
    headers: { "If-Match": api.lastEtag! },
  });
  expect([...api.calledOperations]).to.have.members(api.operations);
}
