import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** V8 then lets the heap grow by 15 % between full collections, instead of up to 300 %. */
const SMALL_HEAP = "--heap-growing-percent=15";
const FREE_HEAP = "--heap-growing-percent=0";

const ALWAYS = [
  // After a burst, V8 takes the objects of requests for long-lived. They then wait for a full collection.
  "--no-allocation-site-pretenuring",
  // A small young generation is collected before a second thread has begun, above all on busy cores.
  "--no-parallel-scavenge",
  // The launcher gives V8 one thread of its own. Dead buffers would wait while that thread compiles.
  "--no-concurrent-array-buffer-sweeping",
  // The launcher's value is for the network thread. It would override the limits of the storage threads.
  "--max-semi-space-size=0",
  // For the first full collection.
  "--expose-gc",
];

/**
 * All that a node tells V8's garbage collector (docs/explanation/decisions/0018-memory.md). V8 reads these
 * flags again at each collection, or when a thread starts. So they need no launcher.
 */
export const HEAP_FLAGS = [...ALWAYS, SMALL_HEAP, FREE_HEAP];

/** Call this before any thread starts. */
export function tuneHeap(): void {
  for (const flag of [...ALWAYS, SMALL_HEAP]) setFlagsFromString(flag);
  // Only a full collection sets the heap's limit by these flags.
  runInNewContext("gc()");
}

/**
 * Requests that wait in line live long enough to reach the old generation. With a small heap, an overloaded
 * node would spend a tenth of its time in full collections. So V8 decides while there is a line.
 */
export function tuneHeapFor({ hasLine }: { readonly hasLine: boolean }): void {
  setFlagsFromString(hasLine ? FREE_HEAP : SMALL_HEAP);
}
