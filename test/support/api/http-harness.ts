import { createSecureContext } from "node:tls";
import type { RoutingTable } from "../../../common/api/http.ts";
import { nodeTimers, wallClock } from "../../../node/adapters/runtime.ts";
import { Access } from "../../../node/core/auth/acl.ts";
import { Watches } from "../../../node/core/coordinator/watches.ts";
import type { Admission } from "../../../node/core/requests/admission.ts";
import type { Executor } from "../../../node/core/requests/executor.ts";
import { computeRoutes } from "../../../node/core/ring/preference-list.ts";
import { positionOf, type Ring } from "../../../node/core/ring/ring.ts";
import { defaultHttpLimits, type HttpLimits, type HttpObserver } from "../../../node/http/limits.ts";
import { ClientServer } from "../../../node/http/server.ts";
import type { AuditSubject } from "../../../node/server/audit-log.ts";
import { Authenticator } from "../../../node/server/authenticator.ts";
import { HandshakeLimit, ServerTls } from "../../../node/server/listener.ts";
import type { TestCertificate } from "../certificates.ts";
import { makeMembers, makeRing } from "../virtual/ring-fixtures.ts";
import { createRpc, idleRuntime } from "../virtual/rpc-fixtures.ts";
import { ClusterService } from "./cluster-service.ts";

export const CLUSTER_KEY = new Uint8Array(32).fill(9);

export function serverTls(
  certificate: TestCertificate,
  handshakes = new HandshakeLimit(Infinity, () => {}),
): ServerTls {
  return new ServerTls({ context: createSecureContext(certificate) }, handshakes);
}

/**
 * Timeouts long enough that a slow test process cannot trigger them. Tests override the ones that they
 * exercise.
 */
export const GENEROUS_LIMITS = {
  headersTimeoutMs: 600_000,
  requestTimeoutMs: 600_000,
  // The server distinguishes a socket's timeouts by their values.
  responseIdleTimeoutMs: 601_000,
  pressureIdleTimeoutMs: 602_000,
  pressureTimeoutMs: 600_000,
  keepAliveTimeoutMs: 60_000,
  maxConnectionAgeMs: Infinity,
} as const;

export type HarnessLimits = Partial<HttpLimits & { maxValueBytes: number; maxRequests: number }>;

const RING = makeRing({ members: makeMembers(1), replicas: 1, partitions: 8 });

/** A ClientServer on a free loopback port, backed by an in-memory cluster. */
export class HttpHarness {
  readonly service: ClusterService;
  readonly watches = new Watches({
    ...idleRuntime,
    clock: wallClock,
    timers: nodeTimers,
    rpc: createRpc(),
    ring: { current: () => RING, routes: (partition) => computeRoutes(RING)[partition]! },
    isHealthy: () => true,
    clusterTimeMs: () => this.nowMs,
  });
  readonly observed: string[] = [];
  anonymousRequests = 0;
  access = new Access({ anonymous: "write", users: {} });
  clusterKeys: readonly Uint8Array[] = [CLUSTER_KEY];
  readonly failedAuthentications: AuditSubject[] = [];
  nowMs = 1_700_000_000_123;
  routingTable: RoutingTable | undefined;
  /**
   * Mutable, so that a test can tighten the limits that the server reads on each use once its setup is
   * complete.
   */
  readonly limits: { -readonly [Name in keyof HttpLimits]: HttpLimits[Name] };
  readonly executor: Executor;
  readonly admission: Admission;
  readonly server: ClientServer;
  readonly authenticator: Authenticator;
  /** Set this before `start` to enable TLS. */
  certificate: TestCertificate | undefined;
  isWithdrawn = false;
  host = "127.0.0.1";
  port = 0;

  constructor(
    { maxValueBytes = 1024 * 1024, maxRequests = 256, ...limits }: HarnessLimits = {},
    {
      maxInflightBytes = 64 * 1024 * 1024,
      ring,
    }: { maxInflightBytes?: number | undefined; ring?: Ring } = {},
  ) {
    this.service = new ClusterService(() => this.nowMs, ring);
    const observer: HttpObserver = {
      responded: (method, status) => this.observed.push(`${method} ${status}`),
      shed: (reason) => this.observed.push(`shed ${reason}`),
      recordAnonymousAccess: () => void (this.anonymousRequests += 1),
      connected: () => undefined,
      denied: (code) => this.observed.push(`denied ${code}`),
      connectionRejected: (code) => this.observed.push(`rejected ${code}`),
      handlerFailed: (error) => this.observed.push(`failed ${String(error)}`),
    };
    this.authenticator = new Authenticator({
      access: () => this.access,
      clusterKeys: () => this.clusterKeys,
      nowMs: () => this.nowMs,
      observer,
      audit: { authenticationFailed: (entry) => void this.failedAuthentications.push(entry) },
    });
    this.limits = { ...defaultHttpLimits, ...GENEROUS_LIMITS, ...limits };
    const { executor, admission } = this.service.createExecutor(maxInflightBytes, maxRequests);
    this.executor = executor;
    this.admission = admission;
    this.service.onWritten = ({ bucket, key }) =>
      this.watches.subscribers.written({
        bucket,
        key,
        position: positionOf({ bucket, key }, idleRuntime.hash),
      });
    this.server = new ClientServer({
      kv: {
        executor,
        admission,
        maxValueBytes,
        requestTimeoutMs: 2_000,
        maxRequestTimeoutMs: 60_000,
        nowMs: () => this.nowMs,
      },
      watches: this.watches,
      // A wait for a bucket's changes needs real time and a cluster, as in test/integration/changes.test.ts.
      changes: undefined as never,
      authenticator: this.authenticator,
      routingTable: () => this.routingTable && JSON.stringify(this.routingTable),
      readyClusterId: () => (this.isWithdrawn ? undefined : RING.clusterId),
      isWithdrawn: () => this.isWithdrawn,
      limits: this.limits,
      observer,
    });
  }

  async start(): Promise<void> {
    const tls = this.certificate && serverTls(this.certificate);
    this.port = (await this.server.start({ host: this.host, port: 0 }, { tls })).port;
  }

  async stop(): Promise<void> {
    await this.server.stop(200);
  }
}
