import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/**
 * What a node tells V8's garbage collector (docs/explanation/decisions/0018-memory.md). V8 reads these flags
 * again at each collection, or when a thread starts. So they need no launcher.
 */
export const HEAP_FLAGS = [
  // After a burst, V8 takes the objects of requests for long-lived. They then wait for a full collection.
  "--no-allocation-site-pretenuring",
  // A small young generation is collected before a second thread has begun, above all on busy cores.
  "--no-parallel-scavenge",
  // The launcher's value is for the network thread. It would override the limits of the storage threads.
  "--max-semi-space-size=0",
  // For the first full collection.
  "--expose-gc",
  "--heap-growing-percent=30",
];

/** Call this before any thread starts. */
export function tuneHeap(): void {
  for (const flag of HEAP_FLAGS) setFlagsFromString(flag);
  // V8 has measured nothing yet, and would let the heap grow to four times what lives in it.
  runInNewContext("gc()");
  // From now on V8 decides. With a fixed share, an overloaded node would spend its time in collections.
  setFlagsFromString("--heap-growing-percent=0");
}
