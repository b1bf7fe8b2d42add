import { CLI_ENV, isLoopback, LOOPBACK_NAMES } from "../../common/api/deployment.ts";
import { isNodeName } from "../core/node-id.ts";
import {
  defaultSettings,
  type NodeSettings,
  SAFE_TOMBSTONE_GC_GRACE_MS,
  scaledDefaults,
} from "../core/settings.ts";
import { MAX_RECORD_BYTES } from "../core/version/codec.ts";
import { MAX_DOCUMENT_BYTES } from "../core/version/document.ts";
import { MIN_MEMORY_BYTES, type MemoryLimits, computeMemoryLimits } from "./memory.ts";
import { type Setting, type SettingName, settingsTable, type SettingValues } from "./settings.ts";
import { formatHostAndPort, type HostAndPort, isWildcard } from "./values.ts";

/**
 * A node's configuration, parsed once at startup into a frozen object: the settings of settings.ts, with the
 * core's in `settings`, and what follows from them. Settings that must agree across the cluster (Q, N) are in the
 * ring document instead.
 */
export type NodeConfig = Readonly<ReturnType<typeof resolve>>;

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

/**
 * Reports all problems together, each under the flag or variable that supplied the value, so that fixing five
 * settings does not take five restarts.
 */
export function parseNodeConfig(source: ConfigSource): ConfigResult {
  const reader = new SettingReader(source);
  const memory = computeMemoryLimits(source.memoryBytes, reader.values.memoryRequestBytes);
  const config = resolve(reader.values, source.hostName, memory);
  if ((source.memoryBytes ?? Infinity) < MIN_MEMORY_BYTES)
    reader.problems.push(insufficientMemoryMessage(source.memoryBytes!));
  checkIdentity(config, reader);
  checkTls(config, reader);
  checkLimits(config, reader);
  if (reader.problems.length > 0) return { ok: false, problems: reader.problems };
  const warnings = [...unknownVariableWarnings(source), ...unsafeSettingWarnings(config)];
  return { ok: true, config: deepFreeze(config), warnings };
}

/** Fills in the defaults that depend on other settings or on the machine. */
function resolve(values: SettingValues, hostName: string, memory: MemoryLimits) {
  const { tlsCertificateFile: certificateFile, tlsKeyFile: keyFile, tlsIssuerFile: issuerFile } = values;
  const { maxInflightBytes, readCacheBytes, maxConnections, maxTlsConnections, ...buffers } = memory;
  const advertise = values.advertiseAddress ?? values.peerListen;
  const advertiseClient = values.advertiseClientAddress ?? { ...advertise, port: values.clientListen.port };
  const adminHost = isWildcard(values.adminListen.host) ? advertiseClient.host : values.adminListen.host;
  const names = [...new Set([...LOOPBACK_NAMES, advertiseClient.host, ...values.tlsNames])];
  const usesTls = (certificateFile ?? keyFile ?? issuerFile) !== undefined;
  // Anonymous access is the default only if no other machine can connect.
  const isLocal = [values.clientListen, values.plaintextClientListen, values.redisListen].every(
    (each) => each === undefined || isLoopback(each.host),
  );
  const [core, others] = splitCoreValues(values);
  const settings: Omit<NodeSettings, "maxHintBytes"> = {
    ...scaledDefaults(values.timeoutScale),
    ...core,
    // Kubernetes learns of a shutdown at once, but notices that a node leaves the ring only when its probes fail.
    leaveDelayMs: 2 * values.shutdownDelayMs,
    // Half, so that a restore can write the union of two sides of a network partition as one value.
    maxDocumentBytes: Math.min(MAX_DOCUMENT_BYTES, Math.floor(values.maxValueBytes / 2)),
    maxRecordBytes:
      values.maxRecordBytes ??
      Math.min(MAX_RECORD_BYTES, Math.max(defaultSettings.maxRecordBytes, 5 * values.maxValueBytes)),
    maxInflightBytes: values.maxInflightBytes ?? maxInflightBytes,
    readCacheBytes: values.readCacheBytes ?? readCacheBytes,
  };
  return {
    ...others,
    ...buffers,
    settings,
    usesTls,
    name: values.name ?? hostName,
    /** In these two, port 0 stands for the port that the listener is assigned. */
    advertise,
    advertiseClient,
    /** Where the consoles of other nodes link to. */
    adminAddress: formatHostAndPort({ ...values.adminListen, host: adminHost }),
    certificate: certificateFile && keyFile ? { certificateFile, keyFile } : undefined,
    issuer: issuerFile ? { issuerFile, names } : undefined,
    redisAddress: values.redisAddress && formatHostAndPort(values.redisAddress),
    anonymous: values.anonymous ?? (isLocal ? "write" : "none"),
    maxConnections: values.maxConnections ?? (usesTls ? maxTlsConnections : maxConnections),
    /** If undefined, derived from the size of the volume (node/adapters/sqlite/disk-space.ts). */
    maxHintBytes: values.maxHintBytes,
  };
}

type CoreName = SettingName & keyof NodeSettings;

function splitCoreValues(
  values: SettingValues,
): [Pick<SettingValues, CoreName>, Omit<SettingValues, CoreName>] {
  const select = (isCore: boolean) =>
    Object.fromEntries(
      Object.entries(values).filter(([name]) => name in defaultSettings === isCore),
    ) as SettingValues;
  return [select(true), select(false)];
}

function checkIdentity(config: NodeConfig, reader: SettingReader): void {
  const { name, advertise, advertiseClient } = config;
  if (!isNodeName(name))
    reader.problems.push(
      `${reader.label("name", `so the host name ${config.name}`)} must be 1 to 64 letters, digits, '.', '_' or '-', ` +
        "starting with a letter or digit",
    );
  const checkAdvertised = (setting: SettingName, address: HostAndPort | undefined): void => {
    if (address !== undefined && isWildcard(address.host))
      reader.problems.push(
        `${reader.label(setting, "and the listen address")} (${formatHostAndPort(address)}) is a wildcard ` +
          "address that cannot be advertised",
      );
  };
  checkAdvertised("advertiseAddress", advertise);
  checkAdvertised("advertiseClientAddress", advertiseClient);
  checkAdvertised("redisAddress", reader.values.redisAddress);
}

function checkTls(config: NodeConfig, reader: SettingReader): void {
  const { tlsCertificateFile, tlsKeyFile, consoleListen } = config;
  if ((tlsCertificateFile === undefined) !== (tlsKeyFile === undefined))
    reader.missing(
      tlsKeyFile === undefined ? "tlsKeyFile" : "tlsCertificateFile",
      "a certificate and its key must be configured together",
    );
  for (const name of ["plaintextClientListen", "probeListen", "consoleListen"] as const)
    if (config[name] !== undefined && !config.usesTls)
      reader.reject(name, "requires TLS, but neither a certificate nor an issuer is configured");
  if (consoleListen !== undefined && !isLoopback(consoleListen.host))
    reader.reject(
      "consoleListen",
      "must be a loopback address, because anyone who can reach it can read the cluster state",
    );
}

function checkLimits(config: NodeConfig, reader: SettingReader): void {
  const { settings, maxValueBytes } = config;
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

/** Parses every setting and collects the problems. An invalid value is replaced by the default. */
class SettingReader {
  readonly problems: string[] = [];
  readonly values: SettingValues;
  readonly #source: ConfigSource;
  readonly #rows = new Map(settingsTable.map((row) => [row.name, row]));
  readonly #timeoutScale: number = 1;

  constructor(source: ConfigSource) {
    this.#source = source;
    // First, because other defaults depend on it.
    const timeoutScale = (this.#timeoutScale = this.#parse(this.#rows.get("timeoutScale")!) as number);
    this.values = Object.fromEntries(
      settingsTable.map((row) => [row.name, row.name === "timeoutScale" ? timeoutScale : this.#parse(row)]),
    ) as SettingValues;
  }

  /** Names a setting in a message, with its text and its source. `ifUnset` says what applies instead. */
  label(name: SettingName, ifUnset?: string): string {
    const row = this.#rows.get(name)!;
    const text = this.#text(row);
    if (text === undefined && ifUnset !== undefined) return `${row.env} is not set, ${ifUnset}`;
    return `${this.#source.flags[row.flag] === undefined ? row.env : row.flag}=${text ?? ""}`;
  }

  reject(name: SettingName, reason: string): void {
    this.problems.push(`${this.label(name)} ${reason}`);
  }

  conflict(left: SettingName, relation: string, right: SettingName): void {
    this.reject(left, `${relation} ${this.label(right)}`);
  }

  missing(name: SettingName, reason: string): void {
    const { env, flag } = this.#rows.get(name)!;
    this.problems.push(`${env} (or ${flag}) is required: ${reason}`);
  }

  #parse(row: Setting): unknown {
    if (row.required && this.#text(row) === undefined) this.missing(row.name, row.description);
    for (const text of [this.#text(row), this.#defaultText(row)]) {
      if (text === undefined) continue;
      const parsed = row.type.parse(text);
      if ("value" in parsed) return parsed.value;
      this.reject(row.name, parsed.problem);
    }
    return undefined;
  }

  #text(row: Setting): string | undefined {
    return (this.#source.flags[row.flag] ?? this.#source.env[row.env])?.trim() || this.#defaultText(row);
  }

  #defaultText(row: Setting): string | undefined {
    return (row.scaled ? Number(row.default) * this.#timeoutScale : row.default)?.toString();
  }
}

function insufficientMemoryMessage(memoryBytes: number): string {
  const mebibytes = (bytes: number): number => Math.floor(bytes / 1024 ** 2);
  return (
    `the memory limit of ${mebibytes(memoryBytes)} MiB is below the ${mebibytes(MIN_MEMORY_BYTES)} MiB ` +
    "that a node requires; raise the container's memory limit"
  );
}

function unsafeSettingWarnings({ settings: { tombstoneGcGraceMs } }: NodeConfig): string[] {
  if (tombstoneGcGraceMs >= SAFE_TOMBSTONE_GC_GRACE_MS) return [];
  return [
    `tombstone-gc-grace-ms ${tombstoneGcGraceMs} is only safe in tests: below ` +
      `${SAFE_TOMBSTONE_GC_GRACE_MS}, deleted values can reappear`,
  ];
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
