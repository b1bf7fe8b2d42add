// Preloaded into every thread of a node. It regularly collects garbage, and saves the bytes that remain in a file of
// HEAP_DIRECTORY. It is JavaScript, because stripping types would load a compiler into each thread.
const { renameSync, writeFileSync } = require("node:fs");
const { Socket } = require("node:net");
const { threadId } = require("node:worker_threads");

const file = `${process.env.HEAP_DIRECTORY}/${threadId}`;
setInterval(() => {
  // Buffers are freed in the background, and the second collection waits for that.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  writeFileSync(`${file}.new`, String(heapUsed + arrayBuffers));
  renameSync(`${file}.new`, `${file}.bytes`);
}, 10_000).unref();

const leakBytes = Number(process.env.LEAK_BYTES ?? 0);
if (leakBytes > 0) {
  const leaked = [];
  Socket.prototype.write = new Proxy(Reflect.get(Socket.prototype, "write"), {
    apply(write, socket, args) {
      leaked.push(Array.from({ length: leakBytes / 8 }));
      return Reflect.apply(write, socket, args);
    },
  });
}
