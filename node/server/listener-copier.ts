import type { Serializable } from "node:child_process";

/**
 * The helper process for `copyListeners` (listener.ts). It receives listening handles and sends each one back
 * the requested number of times. The kernel duplicates a handle that is passed between processes, and Node.js
 * offers no other way to duplicate one. This process never listens itself.
 */
process.on("message", ({ index, copies }: { index: number; copies: number }, handle: unknown) => {
  const send = process.send!.bind(process) as (message: Serializable, handle: unknown) => void;
  for (let copy = 1; copy <= copies; copy++) send(index, handle);
});
