/**
 * Provides what an application's image would contain: its programs, their packages and a Python interpreter.
 */
import { readFileSync } from "node:fs";

import { requireEnv, projectFile } from "../../support/kubectl/installed-operator.ts";
import type { ShellPod } from "./pods.ts";

export const SHOP = "/tmp/shop";
const EXCLUDES = ["*.map", "*.d.ts", "*.a", "*.pyc", "libicu*", "libpython*", "libstdc++*"].map(
  (name) => `--exclude=${name}`,
);

export async function copyShopFiles(pod: ShellPod): Promise<void> {
  const sources = [
    [projectFile("examples/binding"), "cart.mjs", "cart.py"],
    [projectFile("client/python"), "dynamokv"],
    [projectFile(""), ...withDependencies(["connect-redis", "express", "express-session", "redis"])],
    [requireEnv("DYNAMOKV_TEST_FIXTURES"), "cart-go", "python/bin", "python/lib"],
  ];
  await pod.copy(SHOP, ...EXCLUDES, ...sources.flatMap((source) => ["-C", ...source]));
  // The DynamoKV image already contains the compiled files of the npm package.
  await pod.copy(`${SHOP}/node_modules/dynamokv`, "-C", projectFile("client"), "package.json");
  await pod.run("ln", "-s", "/app/dist", `${SHOP}/node_modules/dynamokv/dist`);
}

/** Returns the directories of these packages and of their transitive dependencies. */
function withDependencies(names: readonly string[]): string[] {
  const { packages } = JSON.parse(readFileSync(projectFile("package-lock.json"), "utf8")) as {
    packages: Record<string, { dependencies?: object }>;
  };
  const directories = new Set(names.map((name) => `node_modules/${name}`));
  for (const directory of directories) {
    const inside = Object.entries(packages).filter(([path]) => `${path}/`.startsWith(`${directory}/`));
    for (const name of inside.flatMap(([, { dependencies = {} }]) => Object.keys(dependencies)))
      if (`node_modules/${name}` in packages) directories.add(`node_modules/${name}`);
  }
  return [...directories];
}
