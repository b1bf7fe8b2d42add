import {
  MessageChannel,
  type MessagePort,
  parentPort,
  receiveMessageOnPort,
  Worker,
} from "node:worker_threads";
import { DatabaseFailure, type DatabaseFailureCode, type OpenedStore } from "../../core/ports/database.ts";
import type { MessagePipe } from "../../core/ports/runtime.ts";
import type { RowCounts } from "../../core/storage/rows.ts";

/** Worker thread plumbing for the storage threads: startup, shutdown and message passing, on both sides. */


/** The network thread's handle to a running storage thread. */
export interface StorageThread {
  /** This side of the channel for encoded commands and replies. */
  readonly port: MessagePort;
  readonly facts: ThreadFacts;
  /** Resolves when the thread has closed its files and exited. */
  close(): Promise<void>;
}

interface StartThread {
  readonly name: string;
  readonly script: URL;
  /** Passed to the thread as workerData, along with `port`. */
  readonly data: Readonly<Record<string, unknown>>;
  /**
   * Called if the thread dies after startup. The process must exit, because the state of its writes is
   * unknown.
   */
  onFatal(error: Error): void;
}

/**
 * Nearly all objects in a storage thread die with their batch, yet V8 would reserve 48 MiB per thread for
 * them.
 */
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 3 };
const ADVICE = "All acknowledged writes are on disk: start the node again";

/** Resolves when the thread has opened its files. Rejects with DatabaseFailure if it cannot. */
export async function startThread({ name, script, data, onFatal }: StartThread): Promise<StorageThread> {
  const { port1, port2 } = new MessageChannel();
  const workerData = { ...data, port: port2 };
  const worker = new Worker(script, {
    name,
    workerData,
    transferList: [port2],
    resourceLimits: RESOURCE_LIMITS,
  });
  const exited = new Promise<void>((resolve) => worker.once("exit", () => resolve()));
  const facts = await opened(worker, name);
  let closing = false;
  worker.on("error", (error) =>
    onFatal(new Error(`storage thread ${name} crashed: ${error.message}. ${ADVICE}`, { cause: error })),
  );
  worker.on("exit", (code) => {
    if (!closing) onFatal(new Error(`storage thread ${name} ended by itself with code ${code}. ${ADVICE}`));
  });
  const close = async (): Promise<void> => {
    closing = true;
    worker.postMessage(CLOSE);
    await exited;
    port1.close();
  };
  return { port: port1, facts, close };
}

function opened(worker: Worker, name: string): Promise<ThreadFacts> {
  return new Promise((resolve, reject) => {
    const onError = (error: Error): void => reject(error);
    const onExit = (code: number): void =>
      reject(new Error(`storage thread ${name} ended with code ${code} at start`));
    worker.once("error", onError);
    worker.once("exit", onExit);
    worker.once("message", (message: ThreadOpened) => {
      worker.off("error", onError);
      worker.off("exit", onExit);
      if (message.kind === "ready") resolve(message.facts);
      else reject(new DatabaseFailure(message.code as DatabaseFailureCode, message.message));
    });
  });
}

/**
 * The message with which a storage thread reports whether it could open its files. Later errors are not
 * caught, because the process must exit if a thread's state is unknown.
 */
type ThreadOpened =
  | { readonly kind: "ready"; readonly facts: ThreadFacts }
  | { readonly kind: "failed"; readonly code: string; readonly message: string };

/** What a thread found when it opened its files. Only the writer reports anything. */
interface ThreadFacts {
  readonly rows?: RowCounts;
  /** Bytes in use in hints.db. */
  readonly hintBytes?: number;
  readonly opened?: OpenedStore;
}

const CLOSE = "close";

interface ServedThread {
  readonly facts: ThreadFacts;
  close(): void;
}

export function serveThread(open: () => ServedThread): void {
  const port = parentPort;
  if (port === null) throw new Error("a storage thread runs in a worker only");
  try {
    const served = open();
    port.on("message", (message: unknown) => {
      if (message !== CLOSE) return;
      served.close();
      process.exit(0);
    });
    port.postMessage({ kind: "ready", facts: served.facts } satisfies ThreadOpened);
  } catch (error) {
    if (!(error instanceof DatabaseFailure)) throw error;
    port.postMessage({ kind: "failed", code: error.code, message: error.message } satisfies ThreadOpened);
    port.close();
  }
}

/**
 * A MessagePipe over a MessagePort that transfers buffers instead of cloning them. Each wake-up handles all
 * queued messages and then calls `onDrained`, which is where the writer cuts its batches.
 */
export class PortPipe implements MessagePipe {
  readonly #port: MessagePort;
  readonly #onDrained: (() => void) | undefined;
  #handler: ((message: Uint8Array) => void) | undefined;

  constructor(port: MessagePort, onDrained?: () => void) {
    this.#port = port;
    this.#onDrained = onDrained;
  }

  /**
   * `message` must own its entire buffer, because a view of a pooled or shared buffer cannot be transferred.
   */
  post(message: Uint8Array): void {
    this.#port.postMessage(message, [message.buffer as ArrayBuffer]);
  }

  onMessage(handler: (message: Uint8Array) => void): void {
    this.#handler = handler;
    this.#port.on("message", (message: Uint8Array) => {
      handler(message);
      this.drain();
      this.#onDrained?.();
    });
  }

  /** Handles all queued messages without returning to the event loop. */
  drain(): void {
    for (
      let next = receiveMessageOnPort(this.#port);
      next !== undefined;
      next = receiveMessageOnPort(this.#port)
    ) {
      this.#handler?.(next.message as Uint8Array);
    }
  }
}
