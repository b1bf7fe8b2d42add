import {
  constants,
  type NodeGCPerformanceDetail,
  type PerformanceEntry,
  PerformanceObserver,
} from "node:perf_hooks";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** A heap may grow by this much between two full collections. V8 alone allows up to 300 %. */
const SMALL_STEPS = "--heap-growing-percent=20";
const STEPS_OF_V8 = "--heap-growing-percent=0";
/** Small steps cost too much if full collections stop the network thread for a larger share of the time. */
const PAUSED_SHARE_MAX = 0.02;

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
  SMALL_STEPS,
];

type Collection = PerformanceEntry & { readonly detail: NodeGCPerformanceDetail };

/** Call this before any thread starts. */
export function tuneHeap(): void {
  for (const flag of HEAP_FLAGS) setFlagsFromString(flag);
  // V8 has set its first limit without these flags.
  runInNewContext("gc()");
  let lastMs = performance.now();
  new PerformanceObserver((list) => {
    for (const { startTime, duration, detail } of list.getEntries() as Collection[]) {
      if (detail.kind !== constants.NODE_PERFORMANCE_GC_MAJOR) continue;
      setFlagsFromString(growthFlag({ pauseMs: duration, sinceLastMs: startTime - lastMs }));
      lastMs = startTime;
    }
  }).observe({ type: "gc" });
}

/**
 * How the heap grows after a full collection like this one. Requests wait in an overloaded node, so their
 * objects grow old. Its time is then worth more than its memory. V8 applies the flag at the next full
 * collection, in all threads.
 */
export function growthFlag({ pauseMs, sinceLastMs }: { pauseMs: number; sinceLastMs: number }): string {
  return pauseMs > PAUSED_SHARE_MAX * sinceLastMs ? STEPS_OF_V8 : SMALL_STEPS;
}
