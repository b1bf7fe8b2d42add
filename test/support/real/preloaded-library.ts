import { execFileSync } from "node:child_process";
import path from "node:path";
import { fileURLToPath } from "node:url";

/** Compiles an LD_PRELOAD shim and returns its path. Requires Linux and a C compiler (`cc`). */
export function compileShim(
  name: "failing-disk" | "malloc-probe" | "power-loss" | "slow-disk",
  directory: string,
): string {
  const source = fileURLToPath(new URL(`${name}.c`, import.meta.url));
  const library = path.join(directory, `${name}.so`);
  try {
    execFileSync("cc", ["-shared", "-fPIC", "-O2", "-Wall", "-o", library, source, "-ldl", "-lpthread"]);
  } catch (cause) {
    throw new Error(`cannot compile ${source}; this test needs a C compiler named cc`, { cause });
  }
  return library;
}
