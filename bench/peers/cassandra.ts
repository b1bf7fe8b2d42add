import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Peer } from "./peer.ts";

const JAVA_OPTIONS = fileURLToPath(new URL("cassandra.options", import.meta.url));

/** Without a logging configuration, Cassandra logs every step of every request. */
const LOGGING = `<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%level %msg%n</pattern></encoder></appender>
  <root level="WARN"><appender-ref ref="out"/></root>
</configuration>
`;

export const cassandra = (hosts: readonly string[]): Peer => ({
  name: "Cassandra",
  client: "cassandra",
  settings: `commitlog_sync batch, Paxos v2, the storage options of cassandra_latest.yaml; ${hosts.length} nodes, 3 replicas, 1.5 GiB heaps`,
  endpoints: hosts,
  servers: (installDir, directory) =>
    hosts.map((address) => {
      const dataDir = join(directory, `cassandra-${address}`);
      mkdirSync(dataDir);
      // JSON is valid YAML.
      writeFileSync(join(dataDir, "cassandra.yaml"), JSON.stringify(buildConfig(address, hosts)));
      writeFileSync(join(dataDir, "logback.xml"), LOGGING);
      const options = [
        `-Dcassandra.config=file://${dataDir}/cassandra.yaml`,
        `-Dcassandra.storagedir=${dataDir}/data`,
        `-Dcassandra.logdir=${dataDir}`,
        // Without this, the log stops once the node has started.
        "-Dcassandra-foreground=yes",
        // Cassandra uses this agent to measure its caches.
        `-javaagent:${join(installDir, "jars/jamm-0.4.0.jar")}`,
        `-Dlogback.configurationFile=${dataDir}/logback.xml`,
      ];
      const program = ["-cp", join(installDir, "jars/*"), "org.apache.cassandra.service.CassandraDaemon"];
      return { dataDir, command: [join(installDir, "bin/java"), `@${JAVA_OPTIONS}`, ...options, ...program] };
    }),
});

const buildConfig = (address: string, hosts: readonly string[]): object => ({
  cluster_name: "bench",
  num_tokens: 16,
  commitlog_sync: "batch",
  // It needs fewer round trips than the default, and is recommended for new clusters.
  paxos_variant: "v2",
  // The storage options of cassandra_latest.yaml, which is meant for new clusters.
  storage_compatibility_mode: "NONE",
  commitlog_disk_access_mode: "auto",
  memtable: { configurations: { default: { class_name: "TrieMemtable" } } },
  memtable_allocation_type: "offheap_objects",
  sstable: { selected_format: "bti" },
  column_index_size: "4KiB",
  key_cache_size: "0MiB",
  trickle_fsync: true,
  default_compaction: { class_name: "UnifiedCompactionStrategy", parameters: { scaling_parameters: "T4" } },
  partitioner: "org.apache.cassandra.dht.Murmur3Partitioner",
  endpoint_snitch: "SimpleSnitch",
  seed_provider: [
    {
      class_name: "org.apache.cassandra.locator.SimpleSeedProvider",
      parameters: [{ seeds: hosts.join(",") }],
    },
  ],
  listen_address: address,
  rpc_address: address,
});
