import { expect } from "chai";
import { ENV, settingVariable } from "../../../../common/api/deployment.ts";
import { parseNodeConfig } from "../../../../node/config/config.ts";
import type { SettingName } from "../../../../node/config/settings.ts";
import { specSchema } from "../../../../operator/api/v1beta1/cluster.ts";
import type { Schema } from "../../../../operator/api/v1beta1/schema-type.ts";
import { nodeSettings } from "../../../../operator/resources/config-map.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

const MEBIBYTE = 1024 * 1024;

/** The configuration errors that a node reports for these settings. Empty if it would start. */
function configErrors(
  settings: Partial<Record<SettingName, number>>,
  memoryBytes?: number,
): readonly string[] {
  const env: Record<string, string> = { [ENV.dataDir]: "/data", [ENV.clusterSecretFile]: "/secret" };
  for (const [name, value] of Object.entries(settings)) env[settingVariable(name)] = String(value);
  const memoryOption = memoryBytes === undefined ? {} : { memoryBytes };
  const result = parseNodeConfig({ env, flags: {}, hostName: "demo-0", ...memoryOption });
  return result.ok ? [] : result.problems;
}

describe("DynamoCluster settings", () => {
  const { settings, replication } = specSchema.properties;
  const { factor: _, ...quorums } = replication.properties;

  for (const [name, schema] of Object.entries({ ...settings.properties, ...quorums })) {
    const { minimum, maximum, type }: Schema = schema;
    if (type !== "integer") continue;
    it(`let a node start with the minimum and maximum ${name}`, () => {
      expect([minimum, maximum]).to.not.include(undefined);
      for (const limit of [minimum!, maximum!])
        expect(configErrors({ [name]: limit }), String(limit)).to.deep.equal([]);
    });
  }

  it("reach a node in its own units, at both ends of each quantity's range", () => {
    for (const [maxValueSize, readCacheSize, bytes] of [
      ["1Ki", 0, { maxValueBytes: 1_024, readCacheBytes: 0 }],
      ["16Mi", "64Gi", { maxValueBytes: 16 * MEBIBYTE, readCacheBytes: 2 ** 36 }],
    ] as const) {
      const cluster = makeCluster({ settings: { logLevel: "Warn", maxValueSize, readCacheSize } });
      const env = { [ENV.dataDir]: "/data", [ENV.clusterSecretFile]: "/secret", ...nodeSettings(cluster) };
      const result = parseNodeConfig({ env, flags: {}, hostName: "demo-0" });
      expect(result.ok && { ...result.config, ...result.config.settings }).to.include({
        logLevel: "warn",
        ...bytes,
      });
    }
  });

  it("require exactly as much memory for maxValueSize as the schema's rule demands", () => {
    for (const maxValueBytes of [11 * MEBIBYTE, 12_000_001, 16 * MEBIBYTE]) {
      const requiredBytes = maxValueBytes * 12 + 256 * MEBIBYTE;
      expect(configErrors({ maxValueBytes }, requiredBytes)).to.deep.equal([]);
      expect(configErrors({ maxValueBytes }, requiredBytes - 1).join()).to.contain("exceeds");
    }
  });
});
