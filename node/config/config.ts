import { isIP } from "node:net";
import { CLI_ENV, isLoopback, type SettingName, LOOPBACK_NAMES } from "../../common/api/deployment.ts";
import { invariant } from "../core/errors.ts";
import { isNodeName } from "../core/node-id.ts";
import {
  defaultSettings,
  type NodeSettings,
  SAFE_TOMBSTONE_GC_GRACE_MS,
  scaledDefaults,
} from "../core/settings.ts";
import { MAX_DOCUMENT_BYTES } from "../core/version/document.ts";
import { MIN_MEMORY_BYTES, type MemoryLimits, computeMemoryLimits } from "./memory.ts";
import { type SettingDescription, settingsTable } from "./settings.ts";

/**
 * A node's configuration, parsed once at startup into a frozen object. All problems are reported together,
 * each under the flag or variable that supplied the value, so that fixing five settings does not take five
 * restarts. Settings that must agree across the cluster (Q, N) are in the ring document instead.
 */
export interface NodeConfig {
  readonly name: string;
  readonly dataDir: string;
  readonly clusterSecretFile: string;
  /** PEM files. Without this or an issuer, the client and admin ports do not use TLS. */
  readonly certificate: { readonly certificateFile: string; readonly keyFile: string } | undefined;
  readonly issuer: { readonly issuerFile: string; readonly names: readonly string[] } | undefined;
  readonly clientListen: HostAndPort;
  readonly adminListen: HostAndPort;
  readonly peerListen: HostAndPort;
  /** An additional plaintext listener for a node whose client port uses TLS. */
  readonly plaintextClientListen: HostAndPort | undefined;
  /** Undefined if the Redis protocol is disabled. */
  readonly redisListen: HostAndPort | undefined;
  /** The address to which Redis clients are redirected before the node stops, if any. */
  readonly redisAddress: string | undefined;
  readonly redisTimeoutMs: number;
  readonly probeListen: HostAndPort | undefined;
  readonly consoleListen: HostAndPort | undefined;
  /** Port 0 stands for the port that the listener is assigned. */
  readonly advertise: HostAndPort;
  readonly advertiseClient: HostAndPort;
  readonly allowedHosts: readonly string[];
  /** The permission of unauthenticated requests while the cluster has no ACL. */
  readonly anonymous: "none" | "read" | "write";
  readonly seeds: readonly string[];
  readonly zone: string;
  readonly logLevel: LogLevel;
  readonly settings: Omit<NodeSettings, "maxHintBytes">;
  /** If undefined, derived from the size of the volume (node/adapters/sqlite/disk-space.ts). */
  readonly maxHintBytes: number | undefined;
  /** The remaining HTTP limits use the defaults in node/http/limits.ts. */
  readonly maxValueBytes: number;
  readonly maxRequests: number;
  readonly maxWriteQueueBytes: number;
  /** Page cache size of the writer and of each reader, per database file. */
  readonly writerCacheBytes: number;
  readonly readerCacheBytes: number;
  readonly maxConnections: number;
  readonly maxPeerHandshakes: number;
  readonly readers: number;
  readonly shutdownDelayMs: number;
}

export type LogLevel = "error" | "warn" | "info" | "debug";

export type ConfigResult =
  | { readonly ok: true; readonly config: NodeConfig; readonly warnings: readonly string[] }
  | { readonly ok: false; readonly problems: readonly string[] };

export interface ConfigSource {
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Keyed by flag name, including the two dashes. */
  readonly flags: Readonly<Record<string, string | undefined>>;
  /** The name of this machine or pod. */
  readonly hostName: string;
  /** The memory limit of this process, if known. */
  readonly memoryBytes?: number;
}

export function parseNodeConfig(source: ConfigSource): ConfigResult {
  const reader = new SettingReader(source);
  const config = readAll(reader, computeMemoryLimits(source.memoryBytes));
  if ((source.memoryBytes ?? Infinity) < MIN_MEMORY_BYTES)
    reader.problems.push(insufficientMemoryMessage(source.memoryBytes!));
  crossCheck(config, reader);
  if (reader.problems.length > 0) return { ok: false, problems: reader.problems };
  const warnings = [...unknownVariableWarnings(source), ...unsafeSettingWarnings(config)];
  return { ok: true, config: deepFreeze(config), warnings };
}

function unsafeSettingWarnings({ settings: { tombstoneGcGraceMs } }: NodeConfig): string[] {
  if (tombstoneGcGraceMs >= SAFE_TOMBSTONE_GC_GRACE_MS) return [];
  return [
    `tombstone-gc-grace-ms ${tombstoneGcGraceMs} is only safe in tests: below ` +
      `${SAFE_TOMBSTONE_GC_GRACE_MS}, deleted values can reappear`,
  ];
}

const ZONE = /^[A-Za-z0-9._-]{0,63}$/;

function readAll(reader: SettingReader, limits: MemoryLimits): NodeConfig {
  const clientListen = reader.address("clientListen");
  const peerListen = reader.address("peerListen");
  const advertise = reader.advertised("advertiseAddress", peerListen);
  const clientFallback = { host: advertise.host, port: clientListen.port };
  const certificate = reader.certificate();
  const advertiseClient = reader.advertised("advertiseClientAddress", clientFallback);
  const issuer = reader.issuer(advertiseClient.host);
  const usesTls = certificate !== undefined || issuer !== undefined;
  const plaintextClientListen = reader.plaintextAddress("plaintextClientListen", usesTls);
  const redisListen = reader.optionalAddress("redisListen");
  const clientListeners = [clientListen, plaintextClientListen, redisListen];
  const maxConnections = usesTls ? limits.maxTlsConnections : limits.maxConnections;
  const maxValueBytes = reader.count("maxValueBytes");
  return {
    name: reader.name(),
    dataDir: reader.required("dataDir"),
    clusterSecretFile: reader.required("clusterSecretFile"),
    certificate,
    issuer,
    clientListen,
    adminListen: reader.address("adminListen"),
    peerListen,
    plaintextClientListen,
    redisListen,
    redisAddress: reader.optionalAdvertised("redisAddress"),
    redisTimeoutMs: reader.count("redisTimeoutMs"),
    probeListen: reader.plaintextAddress("probeListen", usesTls),
    consoleListen: reader.plaintextAddress("consoleListen", usesTls),
    advertise,
    advertiseClient,
    allowedHosts: reader.value("allowedHosts", parseAllowedHosts, []),
    anonymous: reader.value("anonymous", parseAnonymous, "none") ?? defaultAnonymousAccess(clientListeners),
    seeds: reader.value("seeds", parseAddresses, []),
    zone: reader.value("zone", parseZone, ""),
    logLevel: reader.value("logLevel", parseLogLevel, "info"),
    settings: {
      ...scaledDefaults(reader.timeoutScale),
      ...reader.coreCounts(),
      // Half, so that a restore can write the union of two sides of a network partition as one value.
      maxDocumentBytes: Math.min(MAX_DOCUMENT_BYTES, Math.floor(maxValueBytes / 2)),
      maxInflightBytes: reader.optionalCount("maxInflightBytes") ?? limits.maxInflightBytes,
      readCacheBytes: reader.optionalCount("readCacheBytes") ?? limits.readCacheBytes,
    },
    maxHintBytes: reader.optionalCount("maxHintBytes"),
    maxValueBytes,
    maxRequests: reader.count("maxRequests"),
    maxWriteQueueBytes: limits.maxWriteQueueBytes,
    writerCacheBytes: limits.writerCacheBytes,
    readerCacheBytes: limits.readerCacheBytes,
    maxConnections: reader.optionalCount("maxConnections") ?? maxConnections,
    maxPeerHandshakes: limits.maxPeerHandshakes,
    readers: reader.count("readers"),
    shutdownDelayMs: reader.count("shutdownDelayMs"),
  };
}

function crossCheck(config: NodeConfig, reader: SettingReader): void {
  const { settings, maxValueBytes, consoleListen } = config;
  if (consoleListen !== undefined && !isLoopback(consoleListen.host))
    reader.reject(
      "consoleListen",
      "must be a loopback address, because anyone who can reach it can read the cluster state",
    );
  if (settings.requestTimeoutMs > settings.maxRequestTimeoutMs) {
    reader.conflict("requestTimeoutMs", "exceeds", "maxRequestTimeoutMs");
  }
  if (config.redisListen !== undefined && config.redisTimeoutMs > settings.maxRequestTimeoutMs)
    reader.conflict("redisTimeoutMs", "exceeds", "maxRequestTimeoutMs");
  // At scale 1 this is only a warning, because tests of tombstone GC cannot wait that long.
  const safeGraceMs = SAFE_TOMBSTONE_GC_GRACE_MS * settings.timeoutScale;
  if (settings.timeoutScale > 1 && settings.tombstoneGcGraceMs < safeGraceMs)
    reader.conflict(
      "tombstoneGcGraceMs",
      `must be at least ${safeGraceMs}, or deleted values can reappear with`,
      "timeoutScale",
    );
  if (maxValueBytes > settings.maxInflightBytes)
    reader.conflict("maxValueBytes", "exceeds", "maxInflightBytes");
  if (maxValueBytes > settings.maxRecordBytes) reader.conflict("maxValueBytes", "exceeds", "maxRecordBytes");
}

/** Reads settings and collects problems. It continues after a problem, so that all of them are reported. */
class SettingReader {
  readonly problems: string[] = [];
  readonly timeoutScale: number;
  readonly #source: ConfigSource;
  readonly #rows = new Map(settingsTable.map((row) => [row.name, row]));

  constructor(source: ConfigSource) {
    this.#source = source;
    this.timeoutScale = this.count("timeoutScale");
  }

  required(name: SettingName): string {
    const { text } = this.#lookUp(name);
    const { env, flag, description } = this.#row(name);
    if (text === "") this.problems.push(`${env} (or ${flag}) is required: ${description}`);
    return text;
  }

  certificate(): NodeConfig["certificate"] {
    const [certificateFile, keyFile] = [
      this.#lookUp("tlsCertificateFile").text,
      this.#lookUp("tlsKeyFile").text,
    ];
    if (certificateFile === "" && keyFile === "") return undefined;
    if (certificateFile === "" || keyFile === "") {
      const { env, flag } = this.#row(keyFile === "" ? "tlsKeyFile" : "tlsCertificateFile");
      this.problems.push(
        `${env} (or ${flag}) is required: a certificate and its key must be configured together`,
      );
    }
    return { certificateFile, keyFile };
  }

  issuer(advertisedHost: string): NodeConfig["issuer"] {
    const { text: issuerFile } = this.#lookUp("tlsIssuerFile");
    const names = this.value("tlsNames", parseTlsNames, []);
    if (issuerFile === "") return undefined;
    return { issuerFile, names: [...new Set([...LOOPBACK_NAMES, advertisedHost, ...names])] };
  }

  plaintextAddress(name: SettingName, usesTls: boolean): HostAndPort | undefined {
    if (this.#lookUp(name).text === "") return undefined;
    if (!usesTls) this.reject(name, "requires TLS, but neither a certificate nor an issuer is configured");
    return this.address(name);
  }

  optionalAddress(name: SettingName): HostAndPort | undefined {
    return this.#lookUp(name).text === "" ? undefined : this.address(name);
  }

  /** Defaults to the host name. */
  name(): string {
    const { text, label } = this.#lookUp("name");
    const { hostName } = this.#source;
    const name = text === "" ? hostName : text;
    if (isNodeName(name)) return name;
    const subject = text === "" ? `${this.#row("name").env} is not set, so the host name ${hostName}` : label;
    this.problems.push(
      `${subject} must be 1 to 64 letters, digits, '.', '_' or '-', starting with a letter or digit`,
    );
    return name;
  }

  value<T>(name: SettingName, parse: (text: string) => Parsed<T>, fallback: T): T {
    const { text, label } = this.#lookUp(name);
    const parsed = parse(text);
    if (parsed.ok) return parsed.value;
    this.problems.push(`${label} ${parsed.problem}`);
    return fallback;
  }

  count(name: SettingName): number {
    const { bounds } = this.#row(name);
    invariant(bounds !== undefined, `${name} has no bounds in settings.ts`);
    const [min, max] = bounds;
    return this.value(name, (text) => parseCount(text, { min, max }), Number(this.#defaultText(name)));
  }

  /** Returns undefined if the setting is not set. */
  optionalCount(name: SettingName): number | undefined {
    return this.#lookUp(name).text === "" ? undefined : this.count(name);
  }

  /** Reads the core settings that have a default in the settings table, except the one already read. */
  coreCounts(): Partial<NodeSettings> {
    const names = settingsTable.flatMap(({ name, defaultText }) =>
      name in defaultSettings && defaultText !== "" && name !== "timeoutScale" ? [name] : [],
    );
    return Object.fromEntries(names.map((name) => [name, this.count(name)]));
  }

  address(name: SettingName): HostAndPort {
    return this.value(name, parseHostAndPort, { host: "127.0.0.1", port: 0 });
  }

  /** Reads an advertised address, which must not be a wildcard even if it defaults to another setting. */
  advertised(name: SettingName, fallback: HostAndPort): HostAndPort {
    const { text, label } = this.#lookUp(name);
    const address = text === "" ? fallback : this.address(name);
    if (isWildcard(address.host)) {
      const subject = text === "" ? `${this.#row(name).env} is not set, and the listen address` : label;
      this.problems.push(
        `${subject} (${formatHostAndPort(address)}) is a wildcard address that cannot be advertised`,
      );
    }
    return address;
  }

  optionalAdvertised(name: SettingName): string | undefined {
    if (this.#lookUp(name).text === "") return undefined;
    return formatHostAndPort(this.advertised(name, { host: "", port: 0 }));
  }

  conflict(left: SettingName, relation: string, right: SettingName): void {
    this.problems.push(`${this.#lookUp(left).label} ${relation} ${this.#lookUp(right).label}`);
  }

  reject(name: SettingName, reason: string): void {
    this.problems.push(`${this.#lookUp(name).label} ${reason}`);
  }

  #lookUp(name: SettingName): { text: string; label: string } {
    const { env, flag } = this.#row(name);
    const flagValue = this.#source.flags[flag];
    const text = (flagValue ?? this.#source.env[env] ?? "").trim() || this.#defaultText(name);
    return { text, label: `${flagValue === undefined ? env : flag}=${text}` };
  }

  #defaultText(name: SettingName): string {
    const { defaultText = "", isDefaultScaled } = this.#row(name);
    return isDefaultScaled ? String(Number(defaultText) * this.timeoutScale) : defaultText;
  }

  #row(name: SettingName): SettingDescription {
    return this.#rows.get(name)!;
  }
}

function insufficientMemoryMessage(memoryBytes: number): string {
  const mebibytes = (bytes: number): number => Math.floor(bytes / 1024 ** 2);
  return (
    `the memory limit of ${mebibytes(memoryBytes)} MiB is below the ${mebibytes(MIN_MEMORY_BYTES)} MiB ` +
    "that a node requires; raise the container's memory limit"
  );
}

function parseZone(text: string): Parsed<string> {
  if (ZONE.test(text)) return { ok: true, value: text };
  return { ok: false, problem: "must be at most 63 letters, digits, '.', '_' or '-'" };
}

/** Empty text parses to undefined. */
function parseAnonymous(text: string): Parsed<NodeConfig["anonymous"] | undefined> {
  if (text === "") return { ok: true, value: undefined };
  if (text === "none" || text === "read" || text === "write") return { ok: true, value: text };
  return { ok: false, problem: "must be none, read or write" };
}

/**
 * Allows anonymous writes only if all client listeners are on loopback, since only local programs are
 * trusted.
 */
function defaultAnonymousAccess(addresses: readonly NodeConfig["redisListen"][]): "none" | "write" {
  return addresses.every((each) => each === undefined || isLoopback(each.host)) ? "write" : "none";
}

function parseLogLevel(text: string): Parsed<LogLevel> {
  switch (text) {
    case "error":
    case "warn":
    case "info":
    case "debug":
      return { ok: true, value: text };
    default:
      return { ok: false, problem: "must be error, warn, info or debug" };
  }
}

/**
 * An unknown variable is only a warning, because Kubernetes injects variables named after Services, and a
 * Service name may produce the same prefix.
 */
function unknownVariableWarnings({ env }: ConfigSource): string[] {
  const known = new Set<string>([...settingsTable.map((row) => row.env), ...Object.values(CLI_ENV)]);
  return Object.keys(env)
    .filter((name) => name.startsWith("DYNAMOKV_") && !known.has(name))
    .map((name) => `ignoring ${name}, which is not a node setting`);
}

function deepFreeze(config: NodeConfig): NodeConfig {
  for (const part of Object.values(config) as unknown[]) Object.freeze(part);
  return Object.freeze(config);
}

/** The result of parsing a setting: its value, or a description of the problem. */
export type Parsed<T> =
  { readonly ok: true; readonly value: T } | { readonly ok: false; readonly problem: string };

export interface HostAndPort {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  /** 0 means any free port. */
  readonly port: number;
}

const HOST = /^(?:[A-Za-z0-9](?:[A-Za-z0-9._-]{0,251}[A-Za-z0-9.])?|\[[0-9A-Fa-f:.]{2,45}\])$/;

function parseHostAndPort(text: string): Parsed<HostAndPort> {
  const colon = text.lastIndexOf(":");
  const host = text.slice(0, Math.max(colon, 0));
  const port = parseCount(text.slice(colon + 1), { min: 0, max: 65_535 });
  if (!HOST.test(host) || !port.ok)
    return { ok: false, problem: "must be host:port, with an IPv6 host in brackets" };
  return { ok: true, value: { host: host.replace(/^\[|\]$/g, ""), port: port.value } };
}

export function formatHostAndPort({ host, port }: HostAndPort): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Parses a comma-separated, possibly empty list of host:port addresses. */
function parseAddresses(text: string): Parsed<readonly string[]> {
  const addresses: string[] = [];
  for (const part of text.split(",").map((item) => item.trim())) {
    if (part === "") continue;
    const address = parseHostAndPort(part);
    if (!address.ok || address.value.port === 0) {
      return { ok: false, problem: `contains ${JSON.stringify(part)}, which is not host:port` };
    }
    addresses.push(formatHostAndPort(address.value));
  }
  return { ok: true, value: [...new Set(addresses)] };
}

/** Parses a comma-separated, possibly empty list of host names without ports. */
function parseAllowedHosts(text: string): Parsed<readonly string[]> {
  const names = text.split(",").map((item) => item.trim());
  const invalid = names.find((name) => name !== "" && (!HOST.test(name) || name.startsWith("[")));
  if (invalid !== undefined)
    return { ok: false, problem: `contains ${JSON.stringify(invalid)}, which is not a host name` };
  return { ok: true, value: names.filter((name) => name !== "") };
}

/** Parses the names for a certificate: host names, optionally starting with `*.`, or IP addresses. */
function parseTlsNames(text: string): Parsed<readonly string[]> {
  const names = text.split(",").flatMap((item) => item.trim() || []);
  const invalid = names.find((name) => isIP(name) === 0 && !TLS_NAME.test(name));
  if (invalid === undefined) return { ok: true, value: names };
  return {
    ok: false,
    problem: `contains ${JSON.stringify(invalid)}, which is not a host name or IP address`,
  };
}

const TLS_NAME = /^(?:\*\.)?[A-Za-z0-9](?:[A-Za-z0-9.-]{0,250}[A-Za-z0-9])?$/;

/** Parses a plain decimal integer from `min` to `max`, inclusive. */
function parseCount(text: string, { min, max }: { min: number; max: number }): Parsed<number> {
  const value = /^[0-9]{1,15}$/.test(text) ? Number(text) : NaN;
  if (value >= min && value <= max) return { ok: true, value };
  return { ok: false, problem: `must be an integer from ${min} to ${max}` };
}

/** Whether the host means "all interfaces", which a node can listen on but others cannot connect to. */
export function isWildcard(host: string): boolean {
  return host === "0.0.0.0" || /^[0:]+$/.test(host);
}
