import { randomUUID } from "node:crypto";
import type {
  AdminMembers,
  AdminPreferenceList,
  AdminRing,
  AdminStatus,
  BucketList,
  BucketListResult,
  BootstrapRingRequest,
  BootstrapRingResult,
  Readiness,
} from "../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";
import type { AdminCluster } from "../common/api/cluster.ts";
import { READINESS_PATH } from "../common/api/deployment.ts";
import { REQUEST_ID_HEADER } from "../common/api/http.ts";
import type { AdminPartitions, AdminRepair, AdminReplica } from "../common/api/replicas.ts";
import type {
  PlanRingChangeRequest,
  RecoverRingRequest,
  RecoverRingResult,
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../common/api/ring.ts";
import { DynamoError } from "./errors.ts";
import {
  type Answer,
  type Asked,
  errorOfAnswer,
  errorOfFailure,
  ExchangeFailed,
  headerOf,
  HttpConnections,
  isObject,
  parseJson,
  pathSegment,
} from "./http.ts";
import { parseEndpoint } from "./routing.ts";

type Method = "GET" | "PUT" | "POST";

interface Question {
  readonly body?: unknown;
  /** By default 200 alone. */
  readonly expected?: readonly number[];
  readonly headers?: Readonly<Record<string, string>>;
  /** By default, whatever changes something shows it, and over TLS everything. */
  readonly showsToken?: boolean;
}

/**
 * The admin port of one node. Its answers are that node's own view. So no call is retried at another node: a
 * question to node 2 must be answered by node 2. All calls reject with DynamoError.
 */
export interface AdminClientOptions {
  /** e.g. "http://127.0.0.1:9081" */
  readonly endpoint: string;
  /** Needed to change anything, and over TLS to read too. See common/api/credentials.ts. */
  readonly token?: string | undefined;
  readonly timeoutMs: number;
  /** As in DynamoClientOptions. */
  readonly ca?: string | undefined;
  /** The host name that the node's certificate must have. Missing: that of the endpoint. */
  readonly servername?: string | undefined;
}

export class AdminClient {
  readonly endpoint: string;
  readonly #token: string | undefined;
  readonly #timeoutMs: number;
  readonly #connections: HttpConnections;

  constructor(options: AdminClientOptions) {
    this.endpoint = parseEndpoint(options.endpoint);
    this.#token = options.token;
    this.#timeoutMs = options.timeoutMs;
    this.#connections = new HttpConnections(4, options);
  }

  async readiness(): Promise<Readiness> {
    return (await this.#json("GET", READINESS_PATH, { expected: [200, 503] })) as Readiness;
  }

  async status(): Promise<AdminStatus> {
    return (await this.#json("GET", "/admin/v1/status", {})) as AdminStatus;
  }

  /** The whole cluster, as the node sees it. */
  async cluster(): Promise<AdminCluster> {
    return (await this.#json("GET", "/admin/v1/cluster", {})) as AdminCluster;
  }

  /** The status of another node, by its id. Rejects with code members_unreachable if it does not answer. */
  async statusOf(node: string): Promise<AdminStatus> {
    return (await this.#json("GET", `/admin/v1/status?node=${node}`, {})) as AdminStatus;
  }

  async members(): Promise<AdminMembers> {
    return (await this.#json("GET", "/admin/v1/members", {})) as AdminMembers;
  }

  /** Rejects with code no_ring if the node has no ring yet. */
  async ring(): Promise<AdminRing> {
    return (await this.#json("GET", "/admin/v1/ring", {})) as AdminRing;
  }

  async preferenceList(bucket: string | Uint8Array, key: string | Uint8Array): Promise<AdminPreferenceList> {
    const path = `/admin/v1/preference-list/${pathSegment(bucket, "bucket")}/${pathSegment(key, "key")}`;
    return (await this.#json("GET", path, {})) as AdminPreferenceList;
  }

  /**
   * The copy of a key on the node with that id, without its values. Rejects with code no_replica if there is
   * none, and with members_unreachable if that node does not answer.
   */
  async replicaOf(
    node: string,
    bucket: string | Uint8Array,
    key: string | Uint8Array,
  ): Promise<AdminReplica> {
    const path = `/admin/v1/replica/${pathSegment(bucket, "bucket")}/${pathSegment(key, "key")}?node=${node}`;
    return (await this.#json("GET", path, {})) as AdminReplica;
  }

  async partitions(): Promise<AdminPartitions> {
    return (await this.#json("GET", "/admin/v1/partitions", {})) as AdminPartitions;
  }

  /**
   * Makes the node compare its copies with every co-owner's. That may take `timeoutMs`, which must be less
   * than the timeout of this client, or the answer comes too late. Rejects with code busy if the node already
   * does it.
   */
  async repair(timeoutMs: number): Promise<AdminRepair> {
    return (await this.#json("POST", `/admin/v1/anti-entropy?timeout_ms=${timeoutMs}`, {})) as AdminRepair;
  }

  /** Forming the same ring again is no error. */
  async bootstrapRing(request: BootstrapRingRequest): Promise<BootstrapRingResult> {
    return (await this.#json("POST", "/admin/v1/ring/bootstrap", { body: request })) as BootstrapRingResult;
  }

  /**
   * What a change would move. Changes nothing. If the ring does not allow the change, it rejects with the
   * code of the refusal.
   */
  async planRingChange(request: PlanRingChangeRequest): Promise<RingPlan> {
    return (await this.#json("POST", "/admin/v1/ring/plan", { body: request })) as RingPlan;
  }

  /**
   * Resolves when the change has begun. If the same request is sent again, there is no second change. The
   * codes are in the contract.
   */
  async beginRingChange(request: RingChangeRequest): Promise<RingChangeResult> {
    return (await this.#json("POST", "/admin/v1/ring/changes", { body: request })) as RingChangeResult;
  }

  /**
   * Resolves when the ring is back at its previous owners. Rejects with code invalid_phase if the change has
   * flipped.
   */
  async cancelRingChange(changeId: string): Promise<RingChangeResult> {
    const body = { changeId };
    return (await this.#json("POST", "/admin/v1/ring/changes/cancel", { body })) as RingChangeResult;
  }

  /** Undefined if no change is under way. */
  async ringChangeProgress(): Promise<RingChangeProgress | undefined> {
    const answer = (await this.#json("GET", "/admin/v1/ring/changes/current", {})) as
      RingChangeProgress | Record<string, never>;
    return "changeId" in answer ? (answer as RingChangeProgress) : undefined;
  }

  /** Use it only after most voters are lost for good. */
  async recoverRing(request: RecoverRingRequest): Promise<RecoverRingResult> {
    return (await this.#json("POST", "/admin/v1/ring/recover", { body: request })) as RecoverRingResult;
  }

  /** Sets the whole list of bucket settings. `latestRing` shows it. The codes are in the contract. */
  async setBuckets(list: BucketList): Promise<BucketListResult> {
    return (await this.#json("PUT", "/admin/v1/buckets", { body: list })) as BucketListResult;
  }

  /** Who may read and write. `version` is 0 if nobody has decided that yet. */
  async access(): Promise<{ readonly version: number; readonly rules: AccessRules }> {
    const { parsed, answer } = await this.#ask("GET", "/admin/v1/access", { showsToken: true });
    return { version: Number(headerOf(answer, "etag").replaceAll('"', "")), rules: parsed as AccessRules };
  }

  /** `seen`: the version that `access` has shown. Rejects with code version_conflict if it is another. */
  async setAccess(rules: AccessRules, seen: number): Promise<AccessVersion> {
    const headers = { "If-Match": `"${seen}"` };
    const { parsed } = await this.#ask("PUT", "/admin/v1/access", { body: rules, headers });
    return parsed as AccessVersion;
  }

  /** Accepts this node's data although its GC clock is behind. Does nothing if the clock is not behind. */
  async acceptStaleData(): Promise<void> {
    await this.#json("POST", "/admin/v1/stale-data/accept", {});
  }

  /**
   * Tells an empty node to take over the id of a member whose volume was lost. The node restarts by itself.
   * Rejects with code identity_rejected if the node is not empty or the id is in use.
   */
  async adoptIdentity(id: string): Promise<void> {
    await this.#json("POST", "/admin/v1/identity", { body: { id } });
  }

  close(): void {
    this.#connections.close();
  }

  /** Without TLS, anybody on the way could keep the token. So reads that need none do not show it. */
  get #isEncrypted(): boolean {
    return this.endpoint.startsWith("https:");
  }

  async #json(method: Method, path: string, question: Question): Promise<unknown> {
    return (await this.#ask(method, path, question)).parsed;
  }

  async #ask(
    method: Method,
    path: string,
    question: Question,
  ): Promise<{ readonly parsed: unknown; readonly answer: Answer }> {
    const asked = { endpoint: this.endpoint, requestId: randomUUID(), writes: method !== "GET" };
    const answer = await this.#send(method, path, { ...question, asked });
    const parsed = parseJson(answer.body);
    if (!(question.expected ?? [200]).includes(answer.status)) throw errorOfAnswer(answer, asked);
    if (isObject(parsed)) return { parsed, answer };
    throw new DynamoError(`${this.endpoint} is not the admin port of a DynamoKV node: no JSON at ${path}`, {
      ...asked,
      code: "invalid_response",
      status: answer.status,
    });
  }

  async #send(
    method: Method,
    path: string,
    {
      body,
      asked,
      showsToken = method !== "GET" || this.#isEncrypted,
      headers: more,
    }: Question & { asked: Asked },
  ): Promise<Answer> {
    const headers = {
      ...more,
      [REQUEST_ID_HEADER]: asked.requestId,
      ...(this.#token !== undefined && showsToken ? { Authorization: `Bearer ${this.#token}` } : {}),
      ...(body === undefined ? {} : { "Content-Type": "application/json" }),
    };
    const bytes = body === undefined ? undefined : Buffer.from(JSON.stringify(body));
    try {
      const { endpoint } = this;
      const timeoutMs = this.#timeoutMs;
      return await this.#connections.send({
        method,
        endpoint,
        path,
        headers,
        body: bytes,
        timeoutMs,
        signal: undefined,
      });
    } catch (failure) {
      throw failure instanceof ExchangeFailed ? errorOfFailure(failure, asked) : failure;
    }
  }
}

/**
 * Asks one admin port after the other until one answers, whatever the answer is. If none answers, it rejects
 * with the first error that may pass later, else with the last error.
 */
export function askAny<T>(
  admins: readonly AdminClient[],
  ask: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return askUntil(admins, ask, isSilent);
}

/**
 * The same, but it also passes over a node without a ring. When nodes join, --admin names them beside the
 * members.
 */
export function askMember<T>(
  admins: readonly AdminClient[],
  ask: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return askUntil(admins, ask, isNoMember);
}

/**
 * The same, but it also passes over a member that cannot get a decision. That member may be cut off, or its
 * ring store may be lost.
 */
export function askProposer<T>(
  admins: readonly AdminClient[],
  ask: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return askUntil(admins, ask, (error) => isNoMember(error) || error.code === "undecided");
}

async function askUntil<T>(
  admins: readonly AdminClient[],
  ask: (admin: AdminClient) => Promise<T>,
  isPassedOver: (error: DynamoError) => boolean,
): Promise<T> {
  const errors: DynamoError[] = [];
  for (const admin of admins) {
    try {
      return await ask(admin);
    } catch (error) {
      if (!(error instanceof DynamoError) || !isPassedOver(error)) throw error;
      errors.push(error);
    }
  }
  throw mostUsefulError(errors);
}

/** The error that says most about whether to ask again. If no node answered, it names them all. */
export function mostUsefulError(errors: readonly DynamoError[]): DynamoError {
  const noAdmin = new DynamoError("no admin endpoint; name one with --admin", { code: "invalid_argument" });
  const error = errors.find(({ retriable }) => retriable) ?? errors.at(-1) ?? noAdmin;
  if (errors.length < 2 || !errors.every(isSilent)) return error;
  const asked = errors.map(({ endpoint }) => endpoint).join(", ");
  const { code, requestId, retriable } = error;
  const message = `none of ${asked} answers: ${error.message}`;
  return new DynamoError(message, { code, requestId, retriable, cause: error });
}

function isNoMember(error: DynamoError): boolean {
  return isSilent(error) || error.code === "no_ring";
}

function isSilent({ status, retriable }: DynamoError): boolean {
  return status === undefined && retriable;
}

/** A node that has no room for what a change would move to it. All amounts are in bytes. */
export interface RoomLack {
  readonly id: string;
  /** Estimated (RingPlan). */
  readonly gained: number;
  readonly free: number;
  /** What must be free: what the node gains, and what it always keeps free. */
  readonly needed: number;
}

/**
 * The data may be larger than estimated by this factor. A node always keeps RESERVE_BYTES free, else it turns
 * read-only.
 */
const ESTIMATE_FACTOR = 1.2;
const RESERVE_BYTES = 128 * 2 ** 20;

/**
 * The nodes of a plan that have no room, in the plan's order. A node without an estimate counts as having
 * room.
 *
 * @param freeBytes by node id, as their status says (`storage.volumeFreeBytes`); a node that is missing
 * counts as having room
 */
export function roomLacks(
  { nodes }: Pick<RingPlan, "nodes">,
  freeBytes: ReadonlyMap<string, number>,
): RoomLack[] {
  return nodes.flatMap(({ id, incomingBytes }) => {
    const gained = incomingBytes ?? 0;
    const free = freeBytes.get(id);
    const needed = Math.ceil(gained * ESTIMATE_FACTOR) + RESERVE_BYTES;
    return gained === 0 || free === undefined || free >= needed ? [] : [{ id, gained, free, needed }];
  });
}

/** @param name the node's name, for people */
export function roomLackText({ gained, free, needed }: RoomLack, name: string): string {
  return `${name} would receive about ${mebibytes(gained)} and has ${mebibytes(free)} free, where ${mebibytes(needed)} are needed`;
}

function mebibytes(bytes: number): string {
  return `${Math.ceil(bytes / 2 ** 20)} MiB`;
}
