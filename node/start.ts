import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { NodeNames } from "../common/format.ts";
import type { Log } from "../common/log.ts";
import { createRegistry, sharedMetrics } from "../common/metrics.ts";
import { type NodeCertificates, openCertificates } from "./adapters/certificates.ts";
import { FileAccessStore, FileAcknowledgementStore, FileRingStore } from "./adapters/files.ts";
import { type NodeIdentity, openNodeIdentity } from "./adapters/node-identity.ts";
import { startPeerTransport } from "./adapters/peers/transport.ts";
import { CryptoRandom, KeyedHash, LifeTimers, wallClock } from "./adapters/runtime.ts";
import { ClusterSecret, readSecretFile, watchSecretFile } from "./adapters/secret.ts";
import {
  SET_ASIDE_ADVICE,
  type SetAside,
  setAsideIn,
  setCopiesAside,
  storageFiles,
} from "./adapters/sqlite/data-dir.ts";
import { hintRoomIn } from "./adapters/sqlite/disk-space.ts";
import { startStorage, type Storage } from "./adapters/sqlite/threads.ts";
import { type AdministeredNode, clusterView, nodeAdmin, nodeStatus, ringAdmin } from "./admin.ts";
import { formatHostAndPort, type NodeConfig } from "./config/config.ts";
import { nodeName } from "./core/node-id.ts";
import { DynamoNode, type NodePorts } from "./core/node.ts";
import type { VolumePart } from "./core/ports/database.ts";
import { drawId } from "./core/ports/runtime.ts";
import type { AnswerQuestion, PeerDescription } from "./core/ports/transport.ts";
import { newRingStore } from "./core/reconfig/ring-store.ts";
import { isGivenUp, type Ring } from "./core/ring/ring.ts";
import { defaultSettings, type NodeSettings } from "./core/settings.ts";
import { answersOf, type ClusterView } from "./http/admin/cluster.ts";
import type { NodeAdmin } from "./http/admin/routes.ts";
import { AdminServer } from "./http/admin/server.ts";
import { knownNames, type NodeStatus, RoutingTableText } from "./http/admin/status.ts";
import { adminHttpLimits, defaultHttpLimits } from "./http/limits.ts";
import { type HostPort, shutDownGracefully, type SideDoor } from "./http/listen.ts";
import { ClientServer } from "./http/server.ts";
import type { RedisObserver } from "./redis/connection.ts";
import { RedisServer } from "./redis/server.ts";
import { Admission } from "./server/admission.ts";
import { SignIns } from "./server/authenticator.ts";
import { copyListeners } from "./server/listener.ts";
import { registerGauges } from "./telemetry/gauges.ts";
import { History } from "./telemetry/history.ts";
import { nodeLog, TelemetryObserver, withPeerNames } from "./telemetry/observer.ts";
import { httpEvents, redisEvents, UnservedAsks } from "./telemetry/requests.ts";

/**
 * The composition root of a node: opens its files, storage threads and listeners, and connects them to the
 * core.
 */


export interface RunningNode {
  /** A log that adds this node's name and ID to every line. */
  readonly log: Log;
  /** Drains requests and closes everything. Resolves when shutdown is complete. */
  shutDown(): Promise<void>;
}

interface NodeSurroundings {
  readonly version: string;
  readonly log: Log;
  /** Counted since the process started. */
  readonly logLinesDropped: () => number;
  /** Called if storage has failed or its state is unknown. The process must exit. */
  readonly onFatal: (error: Error) => void;
  /**
   * Asks for a graceful shutdown and restart, after adopting an identity or in order to quarantine databases.
   */
  readonly onRestartDue: () => void;
}

const STOP_GRACE_MS = 5_000;
/** Timeout of an anti-entropy run that an administrator starts on all nodes. */
const COMPARE_MS = 60_000;
/** The most connections that a port accepts per event loop iteration (docs/explanation/decisions/0013). */
const LISTENERS = 32;

/** Starts a node on real sockets, threads and disks. Rejects with the error of the component that failed. */
export async function startNode(config: NodeConfig, around: NodeSurroundings): Promise<RunningNode> {
  const { version } = around;
  const identity = openNodeIdentity(config.dataDir);
  const self = selfOf(identity, config, version);
  let names = (): NodeNames => new NodeNames([self]);
  const log = nodeLog(around.log, identity.id, () => names());
  const surroundings = { ...around, log };
  let draining = false;
  let dueAside: readonly VolumePart[] = [];
  const setAside = (parts: readonly VolumePart[]): void => {
    dueAside = parts;
    surroundings.onRestartDue();
  };
  const isDraining = (): boolean => draining;
  const member = await openMember(config, { ...surroundings, self, isDraining, setAside });
  const { registry, transport, storage, node, certificates } = member;
  names = () => knownNames({ self, directory: transport, membership: node.membership });
  const admin = nodeAdmin(member, config, surroundings);
  const { clients, redis, administration, cluster, admission } = serversOf(member, config, {
    names,
    admin,
    log,
  });
  const certificate = certificates.clients;
  registerGauges(registry, { ...member, certificate, version, admission, redis, cluster });
  await node.clusterClock.settled(member.timers);
  await openPorts(config, { clients, redis, administration, certificates });
  // Until this completes, each port accepts only one connection per event loop iteration.
  const copied = copyListeners(
    [transport.listener, administration.listener, clients.listener].flatMap((port) => [port, ...port.sides]),
    LISTENERS - 1,
  ).then((missing) => {
    const message = `could not copy a listening socket ${missing} times; the ports accept connections more slowly`;
    if (missing > 0 && !draining) log({ level: "warn", event: "listeners_missing", message, missing });
  });
  logStart(log, { ...member, identity, version });
  return {
    log,
    shutDown: () =>
      shutDownGracefully({
        becomeUnready: () => {
          draining = true;
          clients.drain();
          redis.drain(config.shutdownDelayMs);
        },
        // A node without a ring or with stale data serves no clients, so there is no reason to wait.
        serveMs:
          node.ring.current() === undefined || node.recovery.copies.isExcluded ? 0 : config.shutdownDelayMs,
        stopClients: async () =>
          void (await Promise.all([clients.stop(STOP_GRACE_MS), redis.stop(STOP_GRACE_MS)])),
        closeRest: async () => {
          await node.stop();
          await transport.close();
          await storage.close();
          member.timers.end();
          await administration.stop(STOP_GRACE_MS);
          await copied;
          // Skip the quarantine if a newer ring or an administrator has accepted the data in the meantime.
          const ring = node.ring.current();
          const isDue =
            node.recovery.copies.isObsolete || (ring !== undefined && isGivenUp(ring, identity.id));
          if (dueAside.length > 0 && isDue) putAside(config.dataDir, dueAside, log);
        },
      }),
  };
}

function logStart(
  log: Log,
  { setAside, identity, version }: Pick<Member, "setAside"> & { identity: NodeIdentity; version: string },
): void {
  if (setAside.bytes > 0)
    log({
      level: "warn",
      event: "quarantined_data_present",
      message: `old copies still use ${setAside.bytes} bytes of the volume`,
      advice: SET_ASIDE_ADVICE,
      ...setAside,
    });
  const message = `${nodeName(identity.id)} has started with version ${version}`;
  log({ level: "info", event: "node_started", message, created: identity.created, version });
}

/** A node together with the components that it runs on. */
interface Member extends AdministeredNode {
  readonly status: NodeStatus;
  readonly unserved: UnservedAsks;
  readonly answerQuestion: AnswerQuestion;
  readonly registry: ReturnType<typeof createRegistry>;
  readonly certificates: NodeCertificates;
  /** Data that was quarantined before this start. */
  readonly setAside: SetAside;
}

interface MemberSurroundings extends NodeSurroundings {
  readonly self: PeerDescription;
  readonly isDraining: () => boolean;
  readonly setAside: (parts: readonly VolumePart[]) => void;
}

async function openMember(
  config: NodeConfig,
  { self, version, log, logLinesDropped, onFatal, isDraining, setAside }: MemberSurroundings,
): Promise<Member> {
  const timers = new LifeTimers();
  const secret = await openSecret(config.clusterSecretFile, { timers, log });
  const certificates = await openCertificates(config, { timers, log });
  const [registry, unserved] = [createRegistry(logLinesDropped), new UnservedAsks()];
  const observer = new TelemetryObserver(registry, log);
  const hash = new KeyedHash(secret);
  const settings = await settingsOf(config);
  const before = setAsideIn(config.dataDir);
  const storage = await openStorage(config, settings, { observer, timers, log, onFatal });
  const random = new CryptoRandom();
  const ringStore = await openRingStore(config.dataDir, random);
  let ring = (): Ring | undefined => undefined;
  const transport = await startPeerTransport({
    self: self.id,
    name: self.name,
    incarnation: randomBytes(16).toString("hex"),
    zone: self.zone,
    version,
    listen: config.peerListen,
    advertise: self.address,
    clientAddress: self.clientAddress,
    seeds: config.seeds,
    secret,
    clusterId: () => ring()?.clusterId ?? "",
    isMember: (id) => ring()?.members.some((member) => member.id === id) ?? false,
    log,
  });
  const node = new DynamoNode({
    self: self.id,
    zone: self.zone,
    about: { name: self.name, address: self.address, clientAddress: self.clientAddress, software: version },
    condition: () => conditionOf(storage, isDraining()),
    settings,
    clock: wallClock,
    timers,
    random,
    hash,
    observer,
    transport,
    directory: transport,
    store: storage.store,
    ringStore,
    accessStore: new FileAccessStore(storageFiles(config.dataDir).access),
    anonymous: config.anonymous,
    acknowledgements: new FileAcknowledgementStore(join(config.dataDir, "ack-log.json")),
    setCopiesAside: setAside,
    answerQuestion: (question) => answerQuestion(question),
  });
  const parts = { self, settings, secret, hash, storage, timers, transport, node };
  const history = new History({ registry, timers, clock: wallClock }).start();
  const status = nodeStatus(parts, { isDraining, unserved, history: () => history.read() });
  const answerQuestion = answersOf(status, () => void node.antiEntropy.compareNow(COMPARE_MS));
  node.start();
  ring = () => node.ring.current();
  return { ...parts, status, unserved, answerQuestion, registry, certificates, setAside: before };
}

function openRingStore(dataDir: string, random: CryptoRandom): Promise<FileRingStore> {
  return FileRingStore.open(storageFiles(dataDir).ring, () => newRingStore(drawId(random)));
}

interface FileSurroundings {
  readonly timers: LifeTimers;
  readonly log: Log;
}

async function openSecret(path: string, around: FileSurroundings): Promise<ClusterSecret> {
  const { keys, warnings } = await readSecretFile(path);
  for (const message of warnings) around.log({ level: "warn", event: "secret_file_warning", message });
  const secret = new ClusterSecret(keys, () => Date.now());
  watchSecretFile({ path, secret, ...around });
  return secret;
}

type StorageSurroundings = Pick<NodeSurroundings, "log" | "onFatal"> & Pick<NodePorts, "observer" | "timers">;

function openStorage(
  { dataDir, readers, maxWriteQueueBytes, writerCacheBytes, readerCacheBytes }: NodeConfig,
  limits: NodeSettings,
  { observer, timers, log, onFatal }: StorageSurroundings,
): Promise<Storage> {
  return startStorage({
    dataDir,
    readers,
    writerCacheBytes,
    readerCacheBytes,
    limits,
    maxWriteQueueBytes,
    clock: wallClock,
    timers,
    observer,
    onFatal,
    onMode: (mode, reason) =>
      log({
        level: mode === "read_only" ? "error" : "info",
        event: "storage_mode_changed",
        message:
          mode === "read_only"
            ? `the node refuses writes: ${reason}`
            : `the node takes writes again: ${reason}`,
        mode,
        reason,
      }),
  });
}

/**
 * The databases must be closed. Throws if the disk fails, so that the process exits and retries on its next
 * start.
 */
function putAside(dataDir: string, parts: readonly VolumePart[], log: Log): void {
  const directory = setCopiesAside(dataDir, parts, new Date().toISOString());
  log({
    level: "warn",
    event: "data_quarantined",
    message: `moved old copies to ${directory}`,
    advice: SET_ASIDE_ADVICE,
    directory,
    parts,
  });
}

/** The data directory must exist. */
async function settingsOf({ settings, maxHintBytes, dataDir }: NodeConfig): Promise<NodeSettings> {
  const room = maxHintBytes ?? (await hintRoomIn(dataDir, defaultSettings.maxHintBytes));
  return { ...settings, maxHintBytes: room };
}

/** The state that this node reports to its peers. */
function conditionOf(storage: Storage, draining: boolean): "draining" | "read_only" | "serving" {
  if (draining) return "draining";
  return storage.mode() === "read_only" ? "read_only" : "serving";
}

function selfOf({ id }: NodeIdentity, config: NodeConfig, version: string): PeerDescription {
  const { name, zone, advertise, advertiseClient } = config;
  const addresses = {
    address: formatHostAndPort(advertise),
    clientAddress: formatHostAndPort(advertiseClient),
  };
  return { id, name, ...addresses, zone, version, connected: true };
}

interface Faces {
  readonly names: () => NodeNames;
  readonly admin: NodeAdmin;
  readonly log: Log;
}

function serversOf(
  member: Member,
  config: NodeConfig,
  { names, admin, log }: Faces,
): {
  clients: ClientServer;
  redis: RedisServer;
  administration: AdminServer;
  cluster: ClusterView;
  admission: Admission;
} {
  const { maxValueBytes, maxConnections } = config;
  const { self, node, status, secret, registry, transport } = member;
  const { membership, ring, budget } = node;
  const observer = httpEvents(registry, log, config.logLevel);
  const redisObserver = redisEvents(registry, log, member.unserved);
  const { requestTimeoutMs, maxRequestTimeoutMs } = config.settings;
  const routingTable = new RoutingTableText({ self, directory: transport, membership, ring });
  const ringChanges = ringAdmin(member);
  // Use every key that is still accepted, so that a rotation does not lock out clients.
  const clusterKeys = (): readonly Uint8Array[] => secret.accepted.map(({ bytes }) => bytes);
  const cluster = clusterView(member, { status, answer: member.answerQuestion, ringChanges });
  const nowMs = (): number => node.clusterClock.nowMs();
  const signIns = new SignIns({ access: () => node.access.current, clusterKeys, nowMs, observer });
  const admission = new Admission(config.maxRequests, budget);
  const kv = { service: node, admission, maxValueBytes, requestTimeoutMs, maxRequestTimeoutMs, nowMs };
  return {
    cluster,
    admission,
    clients: new ClientServer({
      kv,
      signIns,
      routingTable: () => routingTable.read(),
      hasLeft: () => ring.standing() === "left",
      limits: { ...defaultHttpLimits, maxConnections },
      observer,
    }),
    redis: redisServer({ node, admission, signIns, config, observer: redisObserver }),
    administration: new AdminServer({
      status,
      admin,
      ringChanges,
      cluster,
      keys: clusterKeys,
      access: node.access,
      kv,
      metrics: withPeerNames(sharedMetrics(registry), names),
      limits: adminHttpLimits,
      observer,
    }),
  };
}

interface Ports {
  readonly clients: ClientServer;
  readonly redis: RedisServer;
  readonly administration: AdminServer;
  readonly certificates: NodeCertificates;
}

/** Starts all client and admin listeners. */
async function openPorts(
  config: NodeConfig,
  { clients, redis, administration, certificates }: Ports,
): Promise<void> {
  const { allowedHosts, plaintextClientListen, redisListen, probeListen, consoleListen } = config;
  await clients.start(config.clientListen, {
    allowedHosts,
    certificate: certificates.clients,
    sideDoors: sideDoor(plaintextClientListen, "all"),
  });
  // Like HTTP clients, Redis clients may connect without TLS if a plaintext listener is configured.
  const isPlainAllowed = certificates.clients === undefined || plaintextClientListen !== undefined;
  if (redisListen !== undefined)
    await redis.start({ ...redisListen, certificate: certificates.clients, isPlainAllowed });
  // Start this last, because it reports whether the node is ready for clients.
  await administration.start(config.adminListen, {
    allowedHosts,
    certificate: certificates.administration,
    sideDoors: [...sideDoor(consoleListen, "all"), ...sideDoor(probeListen, "probes")],
  });
}

function sideDoor(address: HostPort | undefined, serves: SideDoor["serves"]): readonly SideDoor[] {
  return address === undefined ? [] : [{ address, serves }];
}

function redisServer({
  node,
  admission,
  signIns,
  config: { settings, redisAddress: address, maxValueBytes, maxConnections },
  observer,
}: {
  readonly node: DynamoNode;
  readonly admission: Admission;
  readonly signIns: SignIns;
  readonly config: NodeConfig;
  readonly observer: RedisObserver;
}): RedisServer {
  const nowMs = (): number => node.clusterClock.nowMs();
  return new RedisServer({
    node: {
      service: node,
      change: (request) => node.change(request),
      admission,
      ownersNeeded: () => {
        // All partitions have the same number of owners, which is less than N in a small ring.
        const owners = node.ring.current() === undefined ? 0 : node.ring.routes(0).read.owners.length;
        return { pr: Math.min(settings.readQuorum, owners), pw: Math.min(settings.writeQuorum, owners) };
      },
      maxValueBytes,
      maxWalkMs: settings.maxRequestTimeoutMs,
      nowMs,
    },
    signIns,
    servesRing: () => node.ring.current() !== undefined,
    nowMs,
    address,
    isCutOff: () => {
      if (node.ring.standing() === "left") return true;
      const members = node.ring.current()?.members ?? [];
      return 2 * members.filter(({ id }) => node.membership.isHealthy(id)).length <= members.length;
    },
    observer,
    maxConnections,
  });
}
