import { randomUUID } from "node:crypto";
import type {
  AdminMembers,
  AdminPreferenceList,
  AdminRing,
  AdminStatus,
  FormRingRequest,
  FormRingResult,
  Readiness,
} from "../node/contract/admin-types.ts";
import type { AccessRules, AccessStamp } from "../node/contract/access-types.ts";
import type { AdminPartitions, AdminRepair, AdminReplica } from "../node/contract/copies-types.ts";
import type { AdminCluster } from "../node/contract/cluster-types.ts";
import type { BucketList, BucketListResult } from "../node/contract/bucket-types.ts";
import type {
  PlanRingChangeRequest,
  RecoverRingRequest,
  RecoverRingResult,
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../node/contract/ring-change-types.ts";
import { REQUEST_ID_HEADER } from "../node/contract/http-headers.ts";
import { READINESS_PATH } from "../node/contract/pod-contract.ts";
import { DynamoError } from "./dynamo-error.ts";
import { parseEndpoint } from "./endpoint-pool.ts";
import {
  type Asked,
  errorOfAnswer,
  errorOfFailure,
  headerOf,
  isObject,
  parseJson,
} from "./http/error-answer.ts";
import { ExchangeFailed, HttpConnections, type Answer } from "./http/http-exchange.ts";
import { pathSegment } from "./http/key-path.ts";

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
  /** Needed to change anything, and over TLS to read too. See node/contract/admin-token.ts. */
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
  async formRing(request: FormRingRequest): Promise<FormRingResult> {
    return (await this.#json("POST", "/admin/v1/ring/form", { body: request })) as FormRingResult;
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
   * Resolves when the ring is back at its previous owners. Rejects with code wrong_phase if the change has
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

  /** `seen`: the version that `access` has shown. Rejects with code version_passed if it is another. */
  async setAccess(rules: AccessRules, seen: number): Promise<AccessStamp> {
    const headers = { "If-Match": `"${seen}"` };
    const { parsed } = await this.#ask("PUT", "/admin/v1/access", { body: rules, headers });
    return parsed as AccessStamp;
  }

  /** Accepts this node's data although its GC clock is behind. Does nothing if the clock is not behind. */
  async keepCopies(): Promise<void> {
    await this.#json("POST", "/admin/v1/copies/keep", {});
  }

  /**
   * Tells an empty node to take over the id of a member whose volume was lost. The node restarts by itself.
   * Rejects with code identity_refused if the node is not empty or the id is in use.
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
      code: "bad_answer",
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
