import { expect } from "chai";
import { ENV } from "../../../../common/api/deployment.ts";
import { SPEC_SETTINGS } from "../../../../operator/api/v1beta1/pod.ts";
import { type ConfigSource, type NodeConfig, parseNodeConfig } from "../../../../node/config/config.ts";
import { settingsTable } from "../../../../node/config/settings.ts";

const REQUIRED = { DYNAMOKV_DATA_DIR: "/data", DYNAMOKV_CLUSTER_SECRET_FILE: "/secret" };

function parse(env: ConfigSource["env"], flags: ConfigSource["flags"] = {}): NodeConfig {
  const result = parseNodeConfig({ env: { ...REQUIRED, ...env }, flags, hostName: "box" });
  if (!result.ok) throw new Error(result.problems.join("\n"));
  return result.config;
}

function problems(env: ConfigSource["env"], flags: ConfigSource["flags"] = {}): readonly string[] {
  const result = parseNodeConfig({ env, flags, hostName: "box" });
  return result.ok ? [] : result.problems;
}

describe("node config", () => {
  it("requires a data directory and a secret, and listens on loopback by default", () => {
    const config = parse({});
    expect(config).to.include({
      dataDir: "/data",
      clusterSecretFile: "/secret",
      logLevel: "info",
      zone: "",
    });
    expect(config.clientListen).to.deep.equal({ host: "127.0.0.1", port: 8080 });
    expect(config.adminListen).to.deep.equal({ host: "127.0.0.1", port: 9080 });
    expect(config.advertise).to.deep.equal({ host: "127.0.0.1", port: 7080 });
    expect(config.advertiseClient).to.deep.equal({ host: "127.0.0.1", port: 8080 });
    expect(config.settings).to.include({ readQuorum: 2, writeQuorum: 2, requestTimeoutMs: 2_000 });
    expect(config.maxValueBytes).to.equal(1024 * 1024);
    expect(config.settings.maxRecordBytes).to.equal(5 * 1024 * 1024);
  });

  it("reports all problems at once, each under the flag or variable that caused it", () => {
    const found = problems(
      {
        DYNAMOKV_READ_QUORUM: "two",
        DYNAMOKV_LOG_LEVEL: "loud",
        DYNAMOKV_ZONE: "a/b",
        DYNAMOKV_PEER_LISTEN: "7080",
      },
      { "--write-quorum": "0" },
    );
    expect(found).to.deep.equal([
      `DYNAMOKV_DATA_DIR (or --data-dir) is required: ${descriptionOf("dataDir")}`,
      "DYNAMOKV_CLUSTER_SECRET_FILE (or --cluster-secret-file) is required: " +
        descriptionOf("clusterSecretFile"),
      "DYNAMOKV_PEER_LISTEN=7080 must be host:port, with an IPv6 host in brackets",
      "DYNAMOKV_ZONE=a/b must be at most 63 letters, digits, '.', '_' or '-'",
      "DYNAMOKV_LOG_LEVEL=loud must be error, warn, info or debug",
      "DYNAMOKV_READ_QUORUM=two must be an integer from 1 to 7",
      "--write-quorum=0 must be an integer from 1 to 7",
    ]);
  });

  it("requires a certificate and its key together", () => {
    const certificate = { DYNAMOKV_TLS_CERTIFICATE_FILE: "/tls.crt" };
    expect(parse({}).certificate).to.equal(undefined);
    expect(parse(certificate, { "--tls-key-file": "/tls.key" }).certificate).to.deep.equal({
      certificateFile: "/tls.crt",
      keyFile: "/tls.key",
    });
    expect(problems({ ...REQUIRED, ...certificate })).to.deep.equal([
      "DYNAMOKV_TLS_KEY_FILE (or --tls-key-file) is required: a certificate and its key must be " +
        "configured together",
    ]);
  });

  it("includes both the node's own names and the configured ones in the issued certificate", () => {
    const issuer = { DYNAMOKV_TLS_ISSUER_FILE: "/issuer.pem" };
    const env = {
      ...issuer,
      DYNAMOKV_ADVERTISE_CLIENT_ADDRESS: "demo-0.demo-nodes:8443",
      DYNAMOKV_TLS_NAMES: "*.demo-nodes, 10.0.0.7",
    };
    expect(parse(env).issuer).to.deep.equal({
      issuerFile: "/issuer.pem",
      names: ["localhost", "127.0.0.1", "::1", "demo-0.demo-nodes", "*.demo-nodes", "10.0.0.7"],
    });
    expect(problems({ ...REQUIRED, ...issuer, DYNAMOKV_TLS_NAMES: "a.*" })).to.deep.equal([
      'DYNAMOKV_TLS_NAMES=a.* contains "a.*", which is not a host name or IP address',
    ]);
  });

  it("allows plaintext listeners only with TLS, and the console listener only on loopback", () => {
    const plaintextListeners = {
      DYNAMOKV_PROBE_LISTEN: "[::]:9080",
      DYNAMOKV_CONSOLE_LISTEN: "127.0.0.1:9079",
    };
    const issuer = { DYNAMOKV_TLS_ISSUER_FILE: "/issuer.pem" };
    expect(parse({ ...plaintextListeners, ...issuer }).probeListen).to.deep.equal({ host: "::", port: 9080 });
    expect(parse({}).probeListen).to.equal(undefined);
    expect(problems({ ...REQUIRED, ...plaintextListeners })).to.deep.equal([
      "DYNAMOKV_PROBE_LISTEN=[::]:9080 requires TLS, but neither a certificate nor an issuer is configured",
      "DYNAMOKV_CONSOLE_LISTEN=127.0.0.1:9079 requires TLS, but neither a certificate nor an issuer is " +
        "configured",
    ]);
    expect(problems({ ...REQUIRED, ...issuer, DYNAMOKV_CONSOLE_LISTEN: "0.0.0.0:9079" })).to.deep.equal([
      "DYNAMOKV_CONSOLE_LISTEN=0.0.0.0:9079 must be a loopback address, because anyone who can reach " +
        "it can read the cluster state",
    ]);
  });

  it("defaults the node name to the host name and rejects invalid names", () => {
    expect(parse({}).name).to.equal("box");
    expect(parse({ DYNAMOKV_NAME: "node-1" }).name).to.equal("node-1");
    for (const name of ["two words", "-x", "n~1", "n".repeat(65)])
      expect(problems({ ...REQUIRED, DYNAMOKV_NAME: name }), name).to.match(
        /^DYNAMOKV_NAME=.* must be 1 to 64/,
      );
    const nameless = parseNodeConfig({ env: REQUIRED, flags: {}, hostName: "my box" });
    expect(nameless).to.have.nested.property("problems[0]").that.includes("the host name my box must be");
  });

  it("accepts the bounds of an integer, and nothing beyond them", () => {
    for (const text of ["1", "20"])
      expect(parse({ DYNAMOKV_TIMEOUT_SCALE: text }).settings.timeoutScale).to.equal(Number(text));
    for (const text of ["0", "21", "1.5", "1e1"])
      expect(problems({ ...REQUIRED, DYNAMOKV_TIMEOUT_SCALE: text })).to.deep.equal([
        `DYNAMOKV_TIMEOUT_SCALE=${text} must be an integer from 1 to 20`,
      ]);
  });

  it("prefers a flag over a variable, and treats an empty variable as unset", () => {
    const config = parse({ DYNAMOKV_ZONE: "from-env", DYNAMOKV_READERS: "" }, { "--zone": "from-flag" });
    expect([config.zone, config.readers]).to.deep.equal(["from-flag", 2]);
  });

  it("parses IPv4 and IPv6 addresses, and advertises the listen address by default", () => {
    const config = parse({
      DYNAMOKV_PEER_LISTEN: "0.0.0.0:0",
      DYNAMOKV_CLIENT_LISTEN: "[::]:8081",
      DYNAMOKV_ADMIN_LISTEN: "[::]:9081",
      DYNAMOKV_ADVERTISE_ADDRESS: "[fd00::1]:7443",
      DYNAMOKV_SEEDS: "a.example:7080, [fd00::2]:7080,,a.example:7080",
    });
    expect(config.peerListen).to.deep.equal({ host: "0.0.0.0", port: 0 });
    expect(config.clientListen).to.deep.equal({ host: "::", port: 8081 });
    expect(config.advertise).to.deep.equal({ host: "fd00::1", port: 7443 });
    expect(config.advertiseClient).to.deep.equal({ host: "fd00::1", port: 8081 });
    expect(config.adminAddress).to.equal("[fd00::1]:9081");
    expect(config.seeds).to.deep.equal(["a.example:7080", "[fd00::2]:7080"]);
  });

  it("denies anonymous access if any other client listener is not on loopback", () => {
    const tls = { DYNAMOKV_CLIENT_LISTEN: "127.0.0.1:0", DYNAMOKV_TLS_ISSUER_FILE: "issuer.pem" };
    for (const name of ["DYNAMOKV_REDIS_LISTEN", "DYNAMOKV_PLAINTEXT_CLIENT_LISTEN"]) {
      expect(parse({ ...tls, [name]: "0.0.0.0:6379" }).anonymous, name).to.equal("none");
      expect(parse({ ...tls, [name]: "127.0.0.1:6379" }).anonymous, name).to.equal("write");
    }
  });

  it("allows anonymous access only on loopback, unless configured otherwise", () => {
    const anonymous = (listen: string, explicit = ""): string =>
      parse({ DYNAMOKV_CLIENT_LISTEN: listen, DYNAMOKV_ANONYMOUS: explicit }).anonymous;
    expect(["127.0.1.2:0", "[::1]:0", "localhost:0"].map((listen) => anonymous(listen))).to.deep.equal(
      Array(3).fill("write"),
    );
    expect(["[::]:0", "10.0.0.1:0"].map((listen) => anonymous(listen))).to.deep.equal(["none", "none"]);
    expect([anonymous("[::]:0", "read"), anonymous("127.0.0.1:0", "none")]).to.deep.equal(["read", "none"]);
    expect(problems({ ...REQUIRED, DYNAMOKV_ANONYMOUS: "all" })).to.deep.equal([
      "DYNAMOKV_ANONYMOUS=all must be none, read or write",
    ]);
  });

  it("rejects a wildcard as the advertised address", () => {
    for (const listen of ["0.0.0.0:7080", "[::]:7080"]) {
      const found = problems({ ...REQUIRED, DYNAMOKV_PEER_LISTEN: listen });
      expect(found.length, listen).to.be.at.least(1);
      expect(found[0]).to.include("DYNAMOKV_ADVERTISE_ADDRESS is not set").and.include(listen);
    }
    const explicit = problems({ ...REQUIRED, DYNAMOKV_ADVERTISE_ADDRESS: "0.0.0.0:7080" });
    expect(explicit[0]).to.include("DYNAMOKV_ADVERTISE_ADDRESS=0.0.0.0:7080");
  });

  it("detects conflicting settings", () => {
    const found = problems({
      ...REQUIRED,
      DYNAMOKV_REQUEST_TIMEOUT_MS: "5000",
      DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "1000",
      DYNAMOKV_MAX_VALUE_BYTES: "4000",
      DYNAMOKV_MAX_INFLIGHT_BYTES: "3000",
      DYNAMOKV_MAX_RECORD_BYTES: "2000",
    });
    expect(found).to.deep.equal([
      "DYNAMOKV_REQUEST_TIMEOUT_MS=5000 exceeds DYNAMOKV_MAX_REQUEST_TIMEOUT_MS=1000",
      "DYNAMOKV_MAX_VALUE_BYTES=4000 exceeds DYNAMOKV_MAX_INFLIGHT_BYTES=3000",
      "DYNAMOKV_MAX_VALUE_BYTES=4000 exceeds DYNAMOKV_MAX_RECORD_BYTES=2000",
    ]);
  });

  it("scales memory limits to the available memory, and rejects less than the minimum", () => {
    const settingsAt = (mebibytes: number, env = {}) => {
      const memoryBytes = mebibytes * 1024 ** 2;
      const result = parseNodeConfig({
        env: { ...REQUIRED, ...env },
        flags: {},
        hostName: "box",
        memoryBytes,
      });
      return result.ok ? result.config.settings : result.problems;
    };
    // The fixed overhead is 256 MiB. 640 MiB is halfway from there to 1 GiB, so each limit is half its
    // maximum.
    expect(settingsAt(640)).to.include({ maxInflightBytes: 32 * 1024 ** 2, readCacheBytes: 16 * 1024 ** 2 });
    expect(settingsAt(4_096)).to.include({
      maxInflightBytes: 64 * 1024 ** 2,
      readCacheBytes: 128 * 1024 ** 2,
    });
    expect(settingsAt(65_536)).to.include({ readCacheBytes: 512 * 1024 ** 2 });
    expect(settingsAt(512, { DYNAMOKV_MAX_INFLIGHT_BYTES: "5000000" })).to.include({
      maxInflightBytes: 5_000_000,
    });
    expect(settingsAt(128)).to.deep.equal([
      "the memory limit of 128 MiB is below the 384 MiB that a node requires; raise the container's " +
        "memory limit",
    ]);
  });

  it("sizes only the caches for the requested memory", () => {
    const sizesAt = (mebibytes: number) => {
      const env = { ...REQUIRED, DYNAMOKV_MEMORY_REQUEST_BYTES: String(mebibytes * 1024 ** 2) };
      const result = parseNodeConfig({ env, flags: {}, hostName: "box" });
      if (!result.ok) throw new Error(result.problems.join());
      const { settings, writerCacheBytes } = result.config;
      return [settings.readCacheBytes, writerCacheBytes, settings.maxInflightBytes].map(
        (bytes) => bytes / 1024 ** 2,
      );
    };
    expect(sizesAt(640)).to.deep.equal([16, 2, 64]);
    expect(sizesAt(4_096)).to.deep.equal([128, 4, 64]);
    expect(sizesAt(64)).to.deep.equal(sizesAt(384));
  });

  it("shrinks the write queue and the peer handshakes when memory is low", () => {
    const queueAt = (mebibytes: number) => {
      const result = parseNodeConfig({
        env: REQUIRED,
        flags: {},
        hostName: "box",
        memoryBytes: mebibytes * 1024 ** 2,
      });
      return result.ok && [result.config.maxWriteQueueBytes, result.config.maxPeerHandshakes];
    };
    expect([queueAt(640), queueAt(65_536)]).to.deep.equal([
      [32 * 1024 ** 2, 512],
      [64 * 1024 ** 2, 1_024],
    ]);
  });

  it("lowers the connection limit when memory is low, unless it is set explicitly", () => {
    const connectionsAt = (mebibytes: number, env = {}) => {
      const memoryBytes = mebibytes * 1024 ** 2;
      const result = parseNodeConfig({
        env: { ...REQUIRED, ...env },
        flags: {},
        hostName: "box",
        memoryBytes,
      });
      return result.ok && result.config.maxConnections;
    };
    expect([connectionsAt(640), connectionsAt(65_536)]).to.deep.equal([4_096, 8_192]);
    const tls = { DYNAMOKV_TLS_CERTIFICATE_FILE: "/tls.crt", DYNAMOKV_TLS_KEY_FILE: "/tls.key" };
    expect([connectionsAt(640, tls), connectionsAt(65_536, tls)]).to.deep.equal([1_024, 2_048]);
    expect(connectionsAt(384, { DYNAMOKV_MAX_CONNECTIONS: "5000" })).to.equal(5_000);
  });

  it("only warns about an unknown variable, because Kubernetes injects some", () => {
    const result = parseNodeConfig({
      env: { ...REQUIRED, DYNAMOKV_READ_QORUM: "3", DYNAMOKV_ENDPOINTS: "http://a", HOME: "/" },
      flags: {},
      hostName: "box",
    });
    expect(result.ok && result.warnings).to.deep.equal([
      "ignoring DYNAMOKV_READ_QORUM, which is not a node setting",
    ]);
  });

  it("warns about a tombstone GC grace period that is only safe in tests", () => {
    const env = { ...REQUIRED, DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "39999" };
    const result = parseNodeConfig({ env, flags: {}, hostName: "box" });
    expect(result.ok && result.warnings).to.deep.equal([
      "tombstone-gc-grace-ms 39999 is only safe in tests: below 40000, deleted values can reappear",
    ]);
  });

  it("multiplies default timeouts by the timeout scale, but not those that are set", () => {
    const { settings, redisTimeoutMs } = parse({ DYNAMOKV_TIMEOUT_SCALE: "20" });
    expect(redisTimeoutMs).to.equal(16_000);
    expect(settings).to.include({
      timeoutScale: 20,
      requestTimeoutMs: 40_000,
      maxRequestTimeoutMs: 60_000,
      maxFailoverDelayMs: 1_500,
      tombstoneGcGraceMs: 2_400_000,
    });
    const explicit = parse({ DYNAMOKV_TIMEOUT_SCALE: "20", DYNAMOKV_REQUEST_TIMEOUT_MS: "2000" });
    expect(explicit.settings.requestTimeoutMs).to.equal(2_000);
  });

  it("refuses a tombstone GC grace period that is too short for the timeout scale", () => {
    const env = { ...REQUIRED, DYNAMOKV_TIMEOUT_SCALE: "4", DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "120000" };
    const result = parseNodeConfig({ env, flags: {}, hostName: "box" });
    expect(!result.ok && result.problems).to.deep.equal([
      "DYNAMOKV_TOMBSTONE_GC_GRACE_MS=120000 must be at least 160000, or deleted values can reappear with " +
        "DYNAMOKV_TIMEOUT_SCALE=4",
    ]);
  });

  it("is frozen", () => {
    const config = parse({});
    expect(
      Object.isFrozen(config) && Object.isFrozen(config.settings) && Object.isFrozen(config.seeds),
    ).to.equal(true);
  });

  it("leaves the hint limit to be derived from the volume, unless it is set explicitly", () => {
    expect(parse({}).maxHintBytes).to.equal(undefined);
    expect(parse({ DYNAMOKV_MAX_HINT_BYTES: "2097152" }).maxHintBytes).to.equal(2_097_152);
    expect(problems({ ...REQUIRED, DYNAMOKV_MAX_HINT_BYTES: "7" })).to.have.length(1);
  });

  it("has every setting that the operator or the CLI refers to", () => {
    expect(settingsTable.map(({ name }) => name)).to.include.members([
      ...Object.keys(ENV),
      ...Object.values(SPEC_SETTINGS),
    ]);
  });
});

function descriptionOf(name: string): string {
  return settingsTable.find((row) => row.name === name)!.description;
}
