import { expect } from "chai";
import { type ConfigSource, type NodeConfig, parseNodeConfig } from "../../../../node/config/config.ts";
import { settingsTable } from "../../../../node/config/settings.ts";

const REQUIRED = { DYNAMOKV_DATA_DIR: "/data", DYNAMOKV_CLUSTER_SECRET_FILE: "/secret" };

function parse(env: ConfigSource["env"], flags: ConfigSource["flags"] = {}): NodeConfig {
  const outcome = parseNodeConfig({ env: { ...REQUIRED, ...env }, flags, hostName: "box" });
  if (!outcome.ok) throw new Error(outcome.problems.join("\n"));
  return outcome.config;
}

function problems(env: ConfigSource["env"], flags: ConfigSource["flags"] = {}): readonly string[] {
  const outcome = parseNodeConfig({ env, flags, hostName: "box" });
  return outcome.ok ? [] : outcome.problems;
}

describe("node config", () => {
  it("needs a data directory and a secret; the rest has defaults that serve the loopback only", () => {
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
  });

  it("reports all problems at once, each under the name it was given by", () => {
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
      "DYNAMOKV_PEER_LISTEN=7080 is not host:port (an IPv6 host in brackets)",
      `DYNAMOKV_DATA_DIR (or --data-dir) is missing: ${descriptionOf("dataDir")}`,
      `DYNAMOKV_CLUSTER_SECRET_FILE (or --cluster-secret-file) is missing: ${descriptionOf("clusterSecretFile")}`,
      "DYNAMOKV_ZONE=a/b is not at most 63 letters, digits, '.', '_' or '-'",
      "DYNAMOKV_LOG_LEVEL=loud is not error, warn, info or debug",
      "DYNAMOKV_READ_QUORUM=two is not an integer from 1 to 7",
      "--write-quorum=0 is not an integer from 1 to 7",
    ]);
  });

  it("takes a certificate only with its key", () => {
    const certificate = { DYNAMOKV_TLS_CERTIFICATE_FILE: "/tls.crt" };
    expect(parse({}).certificate).to.equal(undefined);
    expect(parse(certificate, { "--tls-key-file": "/tls.key" }).certificate).to.deep.equal({
      certificateFile: "/tls.crt",
      keyFile: "/tls.key",
    });
    expect(problems({ ...REQUIRED, ...certificate })).to.deep.equal([
      "DYNAMOKV_TLS_KEY_FILE (or --tls-key-file) is missing: a certificate and its key belong together",
    ]);
  });

  it("makes a certificate for the names that it has, and those that it is told", () => {
    const authority = { DYNAMOKV_TLS_ISSUER_FILE: "/issuer.pem" };
    const env = {
      ...authority,
      DYNAMOKV_ADVERTISE_CLIENT_ADDRESS: "demo-0.demo-nodes:8443",
      DYNAMOKV_TLS_NAMES: "*.demo-nodes, 10.0.0.7",
    };
    expect(parse(env).authority).to.deep.equal({
      authorityFile: "/issuer.pem",
      names: ["localhost", "127.0.0.1", "::1", "demo-0.demo-nodes", "*.demo-nodes", "10.0.0.7"],
    });
    expect(problems({ ...REQUIRED, ...authority, DYNAMOKV_TLS_NAMES: "a.*" })).to.deep.equal([
      'DYNAMOKV_TLS_NAMES=a.* has "a.*", which is no host name and no IP address',
    ]);
  });

  it("has addresses without TLS only beside ports that speak it, and the open one on the loopback", () => {
    const sides = { DYNAMOKV_PROBE_LISTEN: "[::]:9080", DYNAMOKV_CONSOLE_LISTEN: "127.0.0.1:9079" };
    const authority = { DYNAMOKV_TLS_ISSUER_FILE: "/issuer.pem" };
    expect(parse({ ...sides, ...authority }).probeListen).to.deep.equal({ host: "::", port: 9080 });
    expect(parse({}).probeListen).to.equal(undefined);
    expect(problems({ ...REQUIRED, ...sides })).to.deep.equal([
      "DYNAMOKV_PROBE_LISTEN=[::]:9080 is for nodes with TLS: this one has no certificate and no authority",
      "DYNAMOKV_CONSOLE_LISTEN=127.0.0.1:9079 is for nodes with TLS: this one has no certificate and no authority",
    ]);
    expect(problems({ ...REQUIRED, ...authority, DYNAMOKV_CONSOLE_LISTEN: "0.0.0.0:9079" })).to.deep.equal([
      "DYNAMOKV_CONSOLE_LISTEN=0.0.0.0:9079 is not on the loopback, and everyone who reaches it could read the state",
    ]);
  });

  it("calls the node as its host, unless it is given a name, and refuses what is no name", () => {
    expect(parse({}).name).to.equal("box");
    expect(parse({ DYNAMOKV_NAME: "node-1" }).name).to.equal("node-1");
    for (const name of ["two words", "-x", "n~1", "n".repeat(65)])
      expect(problems({ ...REQUIRED, DYNAMOKV_NAME: name }), name).to.match(
        /^DYNAMOKV_NAME=.* is not 1 to 64/,
      );
    const nameless = parseNodeConfig({ env: REQUIRED, flags: {}, hostName: "my box" });
    expect(nameless).to.have.nested.property("problems[0]").that.includes("the host name my box is not");
  });

  it("reads every number of the table, within its bounds", () => {
    for (const { env, bounds } of settingsTable) {
      if (bounds === undefined) continue;
      const [min, max] = bounds;
      const text = String(max + 1);
      expect(problems({ ...REQUIRED, [env]: text })).to.include(
        `${env}=${text} is not an integer from ${min} to ${max}`,
      );
    }
  });

  it("lets a flag win over a variable, and an empty variable mean none", () => {
    const config = parse({ DYNAMOKV_ZONE: "from-env", DYNAMOKV_READERS: "" }, { "--zone": "from-flag" });
    expect([config.zone, config.readers]).to.deep.equal(["from-flag", 2]);
  });

  it("reads addresses, IPv6 too, and advertises what it listens on unless told otherwise", () => {
    const config = parse({
      DYNAMOKV_PEER_LISTEN: "0.0.0.0:0",
      DYNAMOKV_CLIENT_LISTEN: "[::]:8081",
      DYNAMOKV_ADVERTISE_ADDRESS: "[fd00::1]:7443",
      DYNAMOKV_SEEDS: "a.example:7080, [fd00::2]:7080,,a.example:7080",
    });
    expect(config.peerListen).to.deep.equal({ host: "0.0.0.0", port: 0 });
    expect(config.clientListen).to.deep.equal({ host: "::", port: 8081 });
    expect(config.advertise).to.deep.equal({ host: "fd00::1", port: 7443 });
    expect(config.advertiseClient).to.deep.equal({ host: "fd00::1", port: 8081 });
    expect(config.seeds).to.deep.equal(["a.example:7080", "[fd00::2]:7080"]);
  });

  it("lets nobody in without a password if any other port for clients is not on the loopback", () => {
    const tls = { DYNAMOKV_CLIENT_LISTEN: "127.0.0.1:0", DYNAMOKV_TLS_ISSUER_FILE: "issuer.pem" };
    for (const name of ["DYNAMOKV_REDIS_LISTEN", "DYNAMOKV_PLAINTEXT_CLIENT_LISTEN"]) {
      expect(parse({ ...tls, [name]: "0.0.0.0:6379" }).anonymous, name).to.equal("none");
      expect(parse({ ...tls, [name]: "127.0.0.1:6379" }).anonymous, name).to.equal("write");
    }
  });

  it("lets clients without a password in only on the loopback, unless told otherwise", () => {
    const anonymous = (listen: string, told = ""): string =>
      parse({ DYNAMOKV_CLIENT_LISTEN: listen, DYNAMOKV_ANONYMOUS: told }).anonymous;
    expect(["127.0.1.2:0", "[::1]:0", "localhost:0"].map((listen) => anonymous(listen))).to.deep.equal(
      Array(3).fill("write"),
    );
    expect(["[::]:0", "10.0.0.1:0"].map((listen) => anonymous(listen))).to.deep.equal(["none", "none"]);
    expect([anonymous("[::]:0", "read"), anonymous("127.0.0.1:0", "none")]).to.deep.equal(["read", "none"]);
    expect(problems({ ...REQUIRED, DYNAMOKV_ANONYMOUS: "all" })).to.deep.equal([
      "DYNAMOKV_ANONYMOUS=all is not none, read or write",
    ]);
  });

  it("refuses to advertise an address that nobody can connect to", () => {
    for (const listen of ["0.0.0.0:7080", "[::]:7080"]) {
      const found = problems({ ...REQUIRED, DYNAMOKV_PEER_LISTEN: listen });
      expect(found.length, listen).to.be.at.least(1);
      expect(found[0]).to.include("DYNAMOKV_ADVERTISE_ADDRESS is missing").and.include(listen);
    }
    const told = problems({ ...REQUIRED, DYNAMOKV_ADVERTISE_ADDRESS: "0.0.0.0:7080" });
    expect(told[0]).to.include("DYNAMOKV_ADVERTISE_ADDRESS=0.0.0.0:7080");
  });

  it("finds settings that contradict each other", () => {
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

  it("keeps less in memory the less it has, and refuses what no node can work with", () => {
    const settingsAt = (mebibytes: number, env = {}) => {
      const memoryBytes = mebibytes * 1024 ** 2;
      const outcome = parseNodeConfig({
        env: { ...REQUIRED, ...env },
        flags: {},
        hostName: "box",
        memoryBytes,
      });
      return outcome.ok ? outcome.config.settings : outcome.problems;
    };
    // The fixed overhead is 256 MiB. 640 MiB is halfway from there to 1 GiB, so each limit is half its
    // maximum.
    expect(settingsAt(640)).to.include({ maxInflightBytes: 32 * 1024 ** 2, readCacheBytes: 16 * 1024 ** 2 });
    expect(settingsAt(4_096)).to.include({ maxInflightBytes: 64 * 1024 ** 2, readCacheBytes: 32 * 1024 ** 2 });
    expect(settingsAt(512, { DYNAMOKV_MAX_INFLIGHT_BYTES: "5000000" })).to.include({ maxInflightBytes: 5_000_000 });
    expect(settingsAt(128)).to.deep.equal([
      "this process may use 128 MiB of memory, and a node needs 384 MiB: raise the container's memory limit",
    ]);
  });

  it("lets fewer bytes wait for the disk where memory is short: peers send records of any length", () => {
    const queueAt = (mebibytes: number) => {
      const outcome = parseNodeConfig({
        env: REQUIRED,
        flags: {},
        hostName: "box",
        memoryBytes: mebibytes * 1024 ** 2,
      });
      return outcome.ok && outcome.config.maxWriteQueueBytes;
    };
    expect([queueAt(640), queueAt(65_536)]).to.deep.equal([32 * 1024 ** 2, 64 * 1024 ** 2]);
  });

  it("holds fewer connections where memory is short, unless somebody says how many", () => {
    const connectionsAt = (mebibytes: number, env = {}) => {
      const memoryBytes = mebibytes * 1024 ** 2;
      const outcome = parseNodeConfig({
        env: { ...REQUIRED, ...env },
        flags: {},
        hostName: "box",
        memoryBytes,
      });
      return outcome.ok && outcome.config.maxConnections;
    };
    expect([connectionsAt(640), connectionsAt(65_536)]).to.deep.equal([4_096, 8_192]);
    const tls = { DYNAMOKV_TLS_CERTIFICATE_FILE: "/tls.crt", DYNAMOKV_TLS_KEY_FILE: "/tls.key" };
    expect([connectionsAt(640, tls), connectionsAt(65_536, tls)]).to.deep.equal([1_024, 2_048]);
    expect(connectionsAt(384, { DYNAMOKV_MAX_CONNECTIONS: "5000" })).to.equal(5_000);
  });

  it("warns of a variable that is no setting, as Kubernetes sets some, and does not stop", () => {
    const outcome = parseNodeConfig({
      env: { ...REQUIRED, DYNAMOKV_READ_QORUM: "3", DYNAMOKV_ENDPOINTS: "http://a", HOME: "/" },
      flags: {},
      hostName: "box",
    });
    expect(outcome.ok && outcome.warnings).to.deep.equal([
      "DYNAMOKV_READ_QORUM is set but is not a setting of a node",
    ]);
  });

  it("warns of a seal pause that is safe only in tests", () => {
    const env = { ...REQUIRED, DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "39999" };
    const outcome = parseNodeConfig({ env, flags: {}, hostName: "box" });
    expect(outcome.ok && outcome.warnings).to.deep.equal([
      "tombstone-gc-grace-ms 39999 is for tests: below 40000, deleted values can come back",
    ]);
  });

  it("is frozen", () => {
    const config = parse({});
    expect(
      Object.isFrozen(config) && Object.isFrozen(config.settings) && Object.isFrozen(config.seeds),
    ).to.equal(true);
  });

  it("leaves the room for hints to what the volume has, unless somebody says it", () => {
    expect(parse({}).maxHintBytes).to.equal(undefined);
    expect(parse({ DYNAMOKV_MAX_HINT_BYTES: "2097152" }).maxHintBytes).to.equal(2_097_152);
    expect(problems({ ...REQUIRED, DYNAMOKV_MAX_HINT_BYTES: "7" })).to.have.length(1);
  });

  it("names every setting once, as variable and as flag, and its defaults parse", () => {
    const names = settingsTable.flatMap(({ env, flag }) => [env, flag]);
    expect(new Set(names).size).to.equal(names.length);
    for (const { env, flag } of settingsTable) {
      expect(flag).to.equal(`--${env.slice("DYNAMOKV_".length).toLowerCase().replaceAll("_", "-")}`);
    }
    const texts = Object.fromEntries(settingsTable.map(({ env, defaultText }) => [env, defaultText]));
    expect(problems({ ...texts, ...REQUIRED })).to.deep.equal([]);
  });
});

function descriptionOf(name: string): string {
  return settingsTable.find((row) => row.name === name)!.description;
}
