import { mock } from "node:test";

const realNow = performance.now.bind(performance);

/** Controls `performance.now`, `setTimeout` and `setInterval`. Sockets and their idle timeouts stay real. */
export class FakeClock {
  #nowMs = 0;

  /**
   * Create it first in a `describe`, so that it restores real time after each test before the other hooks
   * run.
   */
  constructor() {
    afterEach(() => {
      mock.timers.reset();
      performance.now = realNow;
    });
  }

  /** Stops time until `advance` moves it. Call this before the code under test sets its timers. */
  freeze(): void {
    this.#nowMs = Math.ceil(realNow());
    performance.now = () => this.#nowMs;
    mock.timers.enable({ apis: ["setTimeout", "setInterval"] });
  }

  /**
   * Advances frozen time. After each millisecond, it runs the expired timers and one iteration of the event
   * loop.
   */
  async advance(durationMs: number): Promise<void> {
    for (let i = 0; i < durationMs; i++) {
      this.#nowMs += 1;
      mock.timers.tick(1);
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Makes `performance.now` jump ahead while time is not frozen. No timer fires early. */
  skip(durationMs: number): void {
    const now = performance.now.bind(performance);
    performance.now = () => now() + durationMs;
  }
}
