import type { BootstrapRingRequest, BucketList } from "../../../common/api/admin.ts";
import type { AccessRules } from "../../../common/api/auth.ts";
import type { PlanRingChangeRequest } from "../../../common/api/ring.ts";
import type { AclReplicator } from "../../core/auth/acl-replicator.ts";
import { isEqual } from "../../core/auth/acl-document.ts";
import { AccessInvalid, checkAccessRules } from "../../core/auth/acl.ts";
import { coreError, isError } from "../../core/errors.ts";
import { parseNodeId } from "../../core/node-id.ts";
import type { ChangeResult, DecidedRing, SubmittedSettings } from "../../core/reconfig/changes.ts";
import { checkBuckets, RingInvalid } from "../../core/ring/document.ts";
import { isRedisBucket } from "../../core/ring/ring.ts";
import { HttpError } from "../errors.ts";
import { withoutEncodingSuffixes } from "../precondition.ts";
import { addAuditDetails } from "./audit.ts";
import type { AdminAuth } from "./auth.ts";
import { type AdminError, invalidBody } from "./bodies.ts";
import type { ClusterView } from "./cluster.ts";
import type { BootstrapParams, NodeAdmin } from "./node-admin.ts";
import type { PlannedChange, RingAdmin } from "./ring.ts";
import type { Handlers } from "./router.ts";
import { NO_RING_ERROR, type NodeStatus } from "./status.ts";
import { findTop } from "./top.ts";

/** One handler for each route of common/api/routes.ts. A missing one does not compile. */

export interface HandlerDeps {
  readonly status: Pick<NodeStatus, keyof NodeStatus>;
  readonly admin: Pick<NodeAdmin, keyof NodeAdmin>;
  readonly ringChanges: Pick<RingAdmin, keyof RingAdmin>;
  readonly cluster: Pick<ClusterView, "read" | "query" | "startAntiEntropy" | "countRequests" | "sizes">;
  readonly access: Pick<AclReplicator, "rules" | "etag" | "replace">;
}

export function createHandlers(
  { status, admin, ringChanges, cluster, access }: HandlerDeps,
  auth: Pick<AdminAuth, "requireAdministrator">,
): Handlers {
  return {
    cluster: ({ owners = false }) => cluster.read({ owners }),
    status: () => status.status(),
    members: () => status.members(),
    history: () => status.history(),
    top: ({ seconds = 10, limit = 10 }, { req }) =>
      findTop({ seconds, limit }, auth.requireAdministrator(req), { cluster, status }),
    ring: () => {
      const ring = status.ring();
      if (ring === undefined) throw new HttpError(404, "no_ring", NO_RING_ERROR.message);
      return ring;
    },
    preferenceList: ({ key }) => status.preferenceList(key) ?? NO_RING_ERROR,
    replica: ({ key }) => status.replica(key),
    partitions: () => status.partitions(),
    // A disconnected client is indistinguishable from one that has only half-closed the connection. The
    // repair stops in both cases, because it could otherwise run for hours.
    repair: ({ timeout_ms: timeoutMs = 60_000 }, response) =>
      admin.repair(timeoutMs, () => !response.closed && !response.req.socket.readableEnded),
    startAntiEntropy: async () => ({ nodes: await cluster.startAntiEntropy() }),
    acceptStaleData: () => admin.acceptStaleData(),
    quarantineRecords: () => admin.quarantineRecords(),
    adoptIdentity: ({ id }) => admin.adoptIdentity(parseNodeId(id)),
    dialPeers: ({ addresses }) => {
      for (const [index, address] of addresses.entries())
        if (!admin.dialPeer(address)) throw invalidBody(`addresses[${index}]: expected host:port`);
      return { addresses };
    },
    reportQuorum: (report) => status.reportQuorum(report),
    bootstrapRing: (request) => admin.bootstrapRing(parseBootstrapParams(request)),
    planRingChange: (request) => ringChanges.plan(parsePlannedChange(request)),
    beginRingChange: async ({ changeId, epoch, ...change }) =>
      decided(await ringChanges.submit({ changeId, epoch, ...parsePlannedChange(change) }), { changeId }),
    cancelRingChange: async ({ changeId }) => decided(await ringChanges.cancel(changeId), { changeId }),
    ringChangeProgress: () => ringChanges.progress() ?? {},
    forgetNodes: async ({ nodes, ...request }) => {
      const result = await ringChanges.forget({ ...request, nodes: nodes.map(parseNodeId) });
      return isError(result) ? result : decided(result, result.effect);
    },
    acknowledgeLoss: async ({ epoch }) => decided(await ringChanges.acknowledgeLoss(epoch), {}),
    buckets: () => {
      const ring = status.ring();
      return ring === undefined ? NO_RING_ERROR : { epoch: ring.epoch, buckets: ring.buckets };
    },
    setBuckets: async (list) =>
      decided(await ringChanges.configure(parseBucketList(list, status.ring()?.buckets ?? [])), {}),
    quotas: () => admin.quotas(),
    sizes: () => cluster.sizes(),
    access: (_params, response) => {
      const { anonymous, users } = access.rules();
      response.set("ETag", `"${access.etag()}"`);
      return { anonymous, users };
    },
    setAccess: async (body, response) => {
      // The quotes are optional, because they are easy to forget.
      const etag = /^(?:W\/)?"?(\w{1,64})"?$/.exec(
        withoutEncodingSuffixes(response.req.headers["if-match"] ?? ""),
      )?.[1];
      if (etag === undefined)
        return coreError(
          "precondition_required",
          "If-Match is required: send the ETag of a GET of this path",
        );
      const rules = parseRules(body);
      const result = await access.replace(rules, etag, (previous) =>
        addAuditDetails(response, describeAclChange(previous, rules)),
      );
      if (!isError(result)) response.set("ETag", `"${result.hash}"`);
      return result;
    },
  };
}

/** The version of the ring that was decided, together with `fields`. */
function decided<Fields extends object>(
  result: ChangeResult,
  fields: Fields,
): (Fields & DecidedRing) | AdminError {
  return result.kind === "failed" ? result : { ...fields, ...result.decided };
}

function parsePlannedChange({ type, joining = [], leaving = [] }: PlanRingChangeRequest): PlannedChange {
  return { type, joining: joining.map(parseNodeId), leaving: leaving.map(parseNodeId) };
}

function parseBootstrapParams(request: BootstrapRingRequest): BootstrapParams {
  const { clusterId, members, partitions = 256, replicas = 3 } = request;
  if (members.length >= replicas)
    return { clusterId, members: members.map(parseNodeId), partitions, replicas };
  const message = `${members.length} members cannot store ${replicas} replicas: add members or reduce replicas`;
  throw invalidBody(message);
}

/** The core validates constraints between fields, such as `maxAgeSeconds` and `ttlSeconds`. */
function parseBucketList({ epoch, buckets }: BucketList, current: BucketList["buckets"]): SubmittedSettings {
  // Permissions accept such a pattern, but here it would set a quota that limits nothing.
  const pattern = buckets.findIndex(({ name }) => name.endsWith("*"));
  if (pattern >= 0)
    throw invalidBody(`buckets[${pattern}].name: settings apply to one bucket; patterns are not supported`);
  // A database that already has a maximum age may keep it, or no other bucket's settings could be changed.
  const limited = buckets.findIndex(
    ({ name, maxAgeSeconds }) =>
      maxAgeSeconds !== undefined &&
      isRedisBucket(name) &&
      !current.some((each) => each.name === name && each.maxAgeSeconds === maxAgeSeconds),
  );
  if (limited >= 0)
    throw invalidBody(
      `buckets[${limited}].maxAgeSeconds: ${buckets[limited]!.name} is a Redis database, whose keys live as long as ` +
        "commands say: remove the maximum age",
    );
  try {
    return { epoch, buckets: buckets.length === 0 ? [] : checkBuckets(buckets) };
  } catch (error) {
    if (error instanceof RingInvalid) throw invalidBody(`${error.field}: ${error.problem}`);
    throw error;
  }
}

/** The core validates names, hashes and times, because it also receives ACLs from files and peers. */
function parseRules(body: AccessRules): ReturnType<typeof checkAccessRules> {
  try {
    return checkAccessRules(body);
  } catch (error) {
    if (error instanceof AccessInvalid) throw invalidBody(error.message);
    throw error;
  }
}

/** What an update changes, for the audit log. It shows that passwords changed, but never their hashes. */
function describeAclChange(before: AccessRules, after: AccessRules): object {
  const [oldUsers, newUsers] = [new Map(Object.entries(before.users)), new Map(Object.entries(after.users))];
  const users = [...new Set([...oldUsers.keys(), ...newUsers.keys()])].flatMap((name): object[] => {
    const [old, user] = [oldUsers.get(name), newUsers.get(name)];
    if (user === undefined) return [{ name, change: "removed" }];
    if (isEqual(old, user)) return [];
    const permissions = { admin: user.admin, buckets: user.buckets };
    if (old === undefined) return [{ name, change: "added", ...permissions }];
    return [
      { name, change: "updated", passwordsChanged: !isEqual(old.passwords, user.passwords), ...permissions },
    ];
  });
  return { anonymous: before.anonymous === after.anonymous ? undefined : after.anonymous, users };
}
