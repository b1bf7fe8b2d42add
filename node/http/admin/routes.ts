import type { Express, Request, RequestHandler, Response } from "express";
import {
  type AdminRing,
  BucketList,
  type BucketListResult,
  type BootstrapRingResult,
  type AcceptStaleDataResult,
} from "../../../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../../../common/api/auth.ts";
import type { AdminRepair } from "../../../common/api/replicas.ts";
import type { AclReplicator } from "../../core/auth/acl-replicator.ts";
import { MAX_ACCESS_BYTES, AccessInvalid, checkAccessRules } from "../../core/auth/acl.ts";
import { refuse } from "../../core/errors.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDirectory } from "../../core/ports/transport.ts";
import type { SubmittedSettings } from "../../core/reconfig/changes.ts";
import type { RingManager } from "../../core/reconfig/ring-manager.ts";
import type { AntiEntropy } from "../../core/repair/anti-entropy/scheduler.ts";
import type { Recovery } from "../../core/repair/recovery/recovery.ts";
import { checkBuckets, RingInvalid } from "../../core/ring/document.ts";
import { methodNotAllowed, sendError } from "../express.ts";
import { type AdminRefusal, answer, checkBody, invalidBody, jsonBody } from "./bodies.ts";
import { type RingAdmin, type RingFormation, sendUndecided } from "./ring.ts";
import { describeRepair, knownNames, knownPeers, noRingYet, type PeerSources, withNames } from "./status.ts";

/**
 * Admin operations on a single node, and the routes for the ACL and bucket settings. Membership changes are
 * in ring.ts.
 */


interface AdminDeps extends PeerSources {
  readonly ring: RingManager;
  readonly antiEntropy: Pick<AntiEntropy, "compareNow">;
  readonly copies: Pick<Recovery["copies"], "keep">;
  /** The number of rows in the data and hint databases. */
  readonly rows: () => number;
  /** Persists the ID and restarts the node with it. */
  readonly adopt: (id: NodeId) => void;
}

/** After `members_unreachable`, no node has activated the ring and the request can be retried. */
type FormRingRefusal = AdminRefusal<"ring_exists" | "members_unreachable" | "invalid_request">;

const FORM_TIMEOUT_MS = 10_000;

export class NodeAdmin {
  readonly #parts: AdminDeps;

  constructor(parts: AdminDeps) {
    this.#parts = parts;
  }

  /**
   * Runs anti-entropy with every peer replica. Takes little more than `timeoutMs`, and stops early when
   * `isWanted` returns false.
   */
  async repair(
    timeoutMs: number,
    isWanted: () => boolean,
  ): Promise<AdminRepair | AdminRefusal<"no_ring" | "busy">> {
    const compared = await this.#parts.antiEntropy.compareNow(timeoutMs, isWanted);
    if (compared.status === "compared") return describeRepair(compared.exchanges, knownNames(this.#parts));
    if (compared.status === "no_ring") return noRingYet;
    return refuse("busy", "this node is already comparing its copies: retry when it has finished");
  }

  async bootstrapRing(formation: RingFormation): Promise<BootstrapRingResult | FormRingRefusal> {
    return withNames(await this.#bootstrapRing(formation), this.#parts);
  }

  async #bootstrapRing({
    clusterId,
    members,
    partitions,
    replicas,
  }: RingFormation): Promise<BootstrapRingResult | FormRingRefusal> {
    const known = knownPeers(this.#parts);
    const unknown = members.filter((id) => !known.has(id));
    if (unknown.length > 0) {
      const message = `this node was never connected to ${unknown.map(nodeName).join(", ")}. Check their seeds, secret and network, then retry.`;
      return refuse("members_unreachable", message);
    }
    const outcome = await this.#parts.ring.form(
      {
        clusterId,
        members: members.map((id) => ({ id, zone: known.get(id)!.zone })),
        parameters: { partitions, replicas, hash: "md5", leafFormat: 1 },
      },
      FORM_TIMEOUT_MS,
    );
    if (outcome.kind === "formed")
      return { clusterId, epoch: outcome.ring.epoch, hash: this.#parts.ring.hash() };
    switch (outcome.code) {
      case "ring_exists":
      case "proposal_conflict":
        return refuse("ring_exists", outcome.message);
      case "member_unreachable":
      case "storage_failed":
      case "busy":
        return refuse("members_unreachable", outcome.message);
      case "invalid_request":
        return refuse("invalid_request", outcome.message);
    }
  }

  /** Declares this node's stale data valid (see node/core/repair/recovery/stale-data.ts). */
  async acceptStaleData(): Promise<AcceptStaleDataResult | AdminRefusal<"storage_failed">> {
    if (await this.#parts.copies.keep()) return { kept: true };
    return refuse("storage_failed", "could not write the GC clock: check the disk, then retry");
  }

  /** Adopts the ID of a member whose volume was lost. The node then restarts itself under that ID. */
  adoptIdentity(id: NodeId): { readonly id: NodeId } | AdminRefusal<"identity_rejected"> {
    const { self, ring, directory, rows, adopt } = this.#parts;
    const objection = objectionTo(id, { self: self.id, ring, directory, rows: rows() });
    if (objection !== undefined) return withNames(refuse("identity_rejected", objection), this.#parts);
    if (id !== self.id) adopt(id);
    return { id };
  }
}

export interface AdoptionFacts {
  readonly self: NodeId;
  readonly ring: RingManager;
  readonly directory: PeerDirectory;
  /** The number of rows in the data and hint databases. */
  readonly rows: number;
}

/**
 * Returns the reason why this node must not adopt `id`, or undefined if it may.
 *
 * A node that has lost its volume starts with a new ID, while the ring still lists the old one. If an
 * administrator has it adopt the old ID, its peer replicas treat it as a member that lost its disk: they do
 * not rely on its data, and they refill it (docs/explanation/decisions). Adoption is rejected if it could
 * give two nodes the same ID, or put existing data under the wrong ID.
 */
export function objectionTo(id: NodeId, { self, ring, directory, rows }: AdoptionFacts): string | undefined {
  if (id === self) return undefined;
  const { state } = ring.kept();
  if (state !== "none")
    return `${nodeName(self)} ${state === "serving" ? "has a ring" : "is about to form a ring"}: ${ONLY_EMPTY}`;
  if (rows > 0) return `${nodeName(self)} has ${rows} rows: ${ONLY_EMPTY}`;
  const peers = directory.peers().filter(({ connected }) => connected);
  if (peers.length === 0)
    return `${nodeName(self)} has no connection yet, and cannot know whether ${nodeName(id)} runs. Retry in a few seconds.`;
  if (peers.some((peer) => peer.id === id)) return `${nodeName(id)} still runs: this node is connected to it`;
  return undefined;
}

const ONLY_EMPTY = "only an empty node may take over an id";

/** Dependencies of the routes that read and replace the ACL. The response types are in common/api/auth.ts. */
export interface AccessRoutes {
  readonly access: Pick<AclReplicator, "rules" | "stamp" | "replace">;
  /** Middleware that requires permission to read user data. */
  readonly signedIn: RequestHandler;
}

export const ACCESS_PATH = "/admin/v1/access";

export function addAccessRoutes(app: Express, { access, signedIn }: AccessRoutes): void {
  app.get(ACCESS_PATH, signedIn, (_request, response) => {
    const rules: AccessRules = access.rules();
    response.set("ETag", tagOf(access.stamp()?.version ?? 0));
    response.json({ anonymous: rules.anonymous, users: rules.users });
  });
  app.put(ACCESS_PATH, jsonBody(MAX_ACCESS_BYTES), async (request: Request, response: Response) => {
    const seen = versionIn(request.headers["if-match"]);
    if (seen === undefined) {
      const message =
        'If-Match must have the version that you have read, such as "12"; "0" if there was none';
      sendError(response, { status: 428, code: "precondition_required", message });
      return;
    }
    const outcome = await access.replace(parseRules(request.body), seen);
    if (!("kind" in outcome)) response.set("ETag", tagOf(outcome.version));
    answer(response, outcome satisfies AccessVersion | object);
  });
  app.all(ACCESS_PATH, methodNotAllowed("GET", "HEAD", "PUT"));
}

function tagOf(version: number): string {
  return `"${version}"`;
}

/** Accepts the version with or without quotes, because they are easy to forget. */
function versionIn(header: string | undefined): number | undefined {
  const digits = /^"?(\d{1,16})"?$/.exec(header ?? "")?.[1];
  return digits === undefined ? undefined : Number(digits);
}

function parseRules(body: unknown): ReturnType<typeof checkAccessRules> {
  try {
    return checkAccessRules(body);
  } catch (error) {
    if (error instanceof AccessInvalid) throw invalidBody(error.message);
    throw error;
  }
}

/**
 * Dependencies of the routes that read and replace bucket settings. The response types are in
 * common/api/admin.ts.
 */
interface BucketRoutes {
  readonly changes: Pick<RingAdmin, "configure">;
  readonly ring: () => AdminRing | undefined;
}

/** Enough for 256 names of 255 bytes, with every byte escaped as \u0000. */
const MAX_BODY_BYTES = 512 * 1024;

export function addBucketRoutes(app: Express, { changes, ring }: BucketRoutes): void {
  app.get("/admin/v1/buckets", (_request, response) => {
    const served = ring();
    if (served === undefined) {
      answer(response, noRingYet);
      return;
    }
    const list: BucketList = { epoch: served.epoch, buckets: served.buckets };
    response.json(list);
  });
  app.put("/admin/v1/buckets", jsonBody(MAX_BODY_BYTES), async (request: Request, response: Response) => {
    const outcome = await changes.configure(parseBucketList(request.body));
    if (outcome.kind === "undecided") {
      sendUndecided(outcome.message, response, outcome.mayFollow);
    } else if (outcome.kind === "failed") {
      answer(response, outcome, ring());
    } else {
      const result: BucketListResult = outcome.decided;
      response.json(result);
    }
  });
  app.all("/admin/v1/buckets", methodNotAllowed("GET", "HEAD", "PUT"));
}

/** The core validates constraints between fields, such as `maxAgeSeconds` and `ttlSeconds`. */
function parseBucketList(body: unknown): SubmittedSettings {
  const { epoch, buckets } = checkBody(BucketList, body);
  try {
    return { epoch, buckets: buckets.length === 0 ? [] : checkBuckets(buckets) };
  } catch (error) {
    if (error instanceof RingInvalid) throw invalidBody(`${error.field}: ${error.problem}`);
    throw error;
  }
}
