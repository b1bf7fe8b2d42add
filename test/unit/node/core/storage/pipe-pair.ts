import type { MessagePipe } from "../../../../../node/core/ports/runtime.ts";

/** Both ends of a pipe in one thread. Messages are queued until `deliver` is called, and arrive in order. */
export class PipePair {
  /** The main thread's end. */
  readonly main: QueueEnd;
  /** The storage thread's end. */
  readonly worker: QueueEnd;

  constructor() {
    this.main = new QueueEnd();
    this.worker = new QueueEnd();
    this.main.other = this.worker;
    this.worker.other = this.main;
  }
}

export class QueueEnd implements MessagePipe {
  other: QueueEnd | undefined;
  readonly queued: Uint8Array[] = [];
  #handler: ((message: Uint8Array) => void) | undefined;

  post(message: Uint8Array): void {
    // Like a transferred message, this one arrives in its own buffer.
    this.other!.queued.push(message.slice());
  }

  onMessage(handler: (message: Uint8Array) => void): void {
    this.#handler = handler;
  }

  /** Delivers all messages queued at this end, and returns how many there were. */
  deliver(): number {
    const messages = this.queued.splice(0);
    for (const message of messages) this.#handler!(message);
    return messages.length;
  }
}
