import { execFileSync } from "node:child_process";
import { mkdirSync, statfsSync } from "node:fs";
import path from "node:path";
import { assertPrivateNetwork } from "../private-network.ts";

const VOLUME_BYTES = 320 * 1024 * 1024;
const POOL_BYTES = 2 * VOLUME_BYTES;

/**
 * A thinly provisioned volume: ext4 on a loop device whose file lies on a tmpfs, the pool. While the pool is exhausted,
 * a write to a new block succeeds, its writeback fails, and the kernel marks the page clean. Unlike the failed syncs of
 * failing-disk.c, these really lose their pages.
 *
 * It needs root, because a user namespace cannot set up a loop device. All methods throw if a command fails.
 */
export class ThinDisk {
  readonly #mountPoint: string;
  readonly #pool: string;
  readonly #image: string;

  /** Creates the directory `mountPoint`, and the pool next to it. */
  constructor(mountPoint: string) {
    assertPrivateNetwork();
    this.#mountPoint = mountPoint;
    this.#pool = `${mountPoint}-pool`;
    this.#image = path.join(this.#pool, "image");
    for (const directory of [mountPoint, this.#pool]) mkdirSync(directory);
    run("mount", "-t", "tmpfs", "-o", `size=${POOL_BYTES}`, "tmpfs", this.#pool);
    run("truncate", "--size", String(VOLUME_BYTES), this.#image);
    run("mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", this.#image);
    // The journal must stay writable, or ext4 would become read-only and so reveal the fault by itself.
    run("fallocate", "--length", String(VOLUME_BYTES), this.#image);
    this.#mount();
  }

  /** From now on, only the blocks that are already in use can be written. */
  exhaustPool(): void {
    run("sync", "--file-system", this.#mountPoint);
    run("fstrim", this.#mountPoint);
    const { blocks, bfree, bsize } = statfsSync(this.#pool);
    this.#resizePool((blocks - bfree) * bsize);
  }

  growPool(): void {
    this.#resizePool(POOL_BYTES);
  }

  /** Drops the page cache, so that later reads see what has reached the disk. No file may be open. */
  remount(): void {
    run("umount", this.#mountPoint);
    this.#mount();
  }

  /** This also frees the loop device. */
  remove(): void {
    for (const directory of [this.#mountPoint, this.#pool]) run("umount", "--lazy", directory);
  }

  #mount(): void {
    try {
      run("mount", "-o", "loop", this.#image, this.#mountPoint);
    } catch (cause) {
      throw new Error("cannot mount a loop device, for which this test needs root", { cause });
    }
  }

  #resizePool(bytes: number): void {
    run("mount", "-o", `remount,size=${bytes}`, this.#pool);
  }
}

function run(command: string, ...args: readonly string[]): void {
  execFileSync(command, args, { stdio: "pipe", timeout: 60_000 });
}
