// Preloaded into every thread of a node. It regularly saves the size of the thread's heap and of its buffers in a file of
// MEMORY_DIRECTORY. With --expose-gc it first collects the garbage. It is JavaScript, because stripping types would load
// a compiler into each thread.
const { renameSync, writeFileSync } = require("node:fs");
const { Socket } = require("node:net");
const { getHeapStatistics } = require("node:v8");
const { threadId, threadName } = require("node:worker_threads");

const file = `${process.env.MEMORY_DIRECTORY}/thread-${threadId}`;
setInterval(() => {
  // Buffers are freed in the background, and the second collection waits for that.
  globalThis.gc?.();
  globalThis.gc?.();
  const { total_physical_size: resident, used_heap_size: used } = getHeapStatistics();
  const { arrayBuffers: buffers } = process.memoryUsage();
  const name = threadId === 0 ? "main" : threadName;
  writeFileSync(`${file}.new`, JSON.stringify({ name, resident, used, buffers }));
  renameSync(`${file}.new`, `${file}.json`);
}, 5_000).unref();

const leakBytes = Number(process.env.LEAK_BYTES ?? 0);
if (leakBytes > 0 && globalThis.gc !== undefined) {
  const leaked = [];
  Socket.prototype.write = new Proxy(Reflect.get(Socket.prototype, "write"), {
    apply(write, socket, args) {
      leaked.push(Array.from({ length: leakBytes / 8 }));
      return Reflect.apply(write, socket, args);
    },
  });
}
