import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, realpathSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { compileShim } from "./preloaded-library.ts";

/**
 * Simulates power loss on the nodes' disks. power-loss.c keeps a shadow copy of everything that was synced,
 * and `dropUnsynced` replaces the data directories with it. Requires Linux and a C compiler (`cc`).
 */
type Disk = Pick<LocalNode, "dataDir">;

export class VolatileDisks {
  readonly #nodes: readonly Disk[];
  readonly #directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-power-"));
  readonly #library = path.join(this.#directory, "power-loss.so");
  readonly #shadow = path.join(this.#directory, "durable");
  readonly #root: string;

  /** @param root the directory that contains the nodes' directories */
  constructor(root: string, nodes: readonly Disk[]) {
    this.#root = realpathSync(root);
    this.#nodes = nodes;
    for (const node of nodes) mkdirSync(this.#shadowOf(node), { recursive: true });
  }

  /** Compiles the shim. Throws if there is no compiler. */
  prepare(): void {
    compileShim("power-loss", this.#directory);
  }

  /**
   * Returns the variables that make a process record its syncs, except for files whose names end in
   * `ignoredSuffix`.
   */
  environment({ ignoredSuffix = "" } = {}): Readonly<Record<string, string>> {
    return {
      LD_PRELOAD: this.#library,
      POWER_LOSS_ROOT: this.#root,
      POWER_LOSS_SHADOW: this.#shadow,
      POWER_LOSS_IGNORE_SUFFIX: ignoredSuffix,
      // Syncs through io_uring would bypass the shim.
      UV_USE_IO_URING: "0",
    };
  }

  /** Discards unsynced data, including renames whose directory was not synced. The nodes must be stopped. */
  dropUnsynced(nodes: readonly Disk[] = this.#nodes): void {
    for (const node of nodes) {
      const shadow = this.#shadowOf(node);
      for (const name of readdirSync(shadow)) {
        if (name.endsWith(".renamed")) rmSync(path.join(shadow, name));
      }
      rmSync(node.dataDir, { recursive: true, force: true });
      cpSync(shadow, node.dataDir, { recursive: true });
    }
  }

  remove(): void {
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #shadowOf(node: Disk): string {
    return path.join(this.#shadow, path.relative(this.#root, realpathAllowingMissing(node.dataDir)));
  }
}

/** Like realpath, but the last components of the path do not have to exist yet. */
function realpathAllowingMissing(directory: string): string {
  if (existsSync(directory)) return realpathSync(directory);
  return path.join(realpathAllowingMissing(path.dirname(directory)), path.basename(directory));
}
