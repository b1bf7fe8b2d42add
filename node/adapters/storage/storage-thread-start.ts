import { MessageChannel, type MessagePort, Worker } from "node:worker_threads";
import { DatabaseFailure, type DatabaseFailureCode } from "../../core/ports/database.ts";
import { CLOSE, type ThreadFacts, type ThreadOpened } from "./storage-thread-serve.ts";

/** A running storage thread, seen from the network thread. */
export interface StorageThread {
  /** This side's end of the pipe for packed commands and replies. */
  readonly port: MessagePort;
  readonly facts: ThreadFacts;
  /** Resolves when the thread has closed its files and ended. */
  close(): Promise<void>;
}

export interface StartThread {
  readonly name: string;
  readonly script: URL;
  /** Passed to the thread as workerData, beside `port`. */
  readonly data: Readonly<Record<string, unknown>>;
  /** The thread died after it was ready. The process must end: the state of what it accepted is unknown. */
  onFatal(error: Error): void;
}

/** Nearly all objects of a storage thread end with their batch. V8 would give each thread 48 MiB for them. */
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
