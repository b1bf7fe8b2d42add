import { expect } from "chai";
import { CommandWindow } from "../../../../node/redis/connection.ts";

/** Fills the window, completes every command with a latency of `latencyMs`, and returns how many fit. */
function round(
  window: CommandWindow,
  { latencyMs, areWrites = true }: { latencyMs: number; areWrites?: boolean },
): number {
  let count = 0;
  for (; !window.isFull; count++) {
    window.enter(10);
    window.endsWithWrite = areWrites;
  }
  for (let i = 0; i < count; i++) window.leave(10, latencyMs);
  return count;
}

describe("CommandWindow", () => {
  it("grows to 256 writes while they are fast, and shrinks when they are slow", () => {
    const window = new CommandWindow();
    const counts = [20, 40, 80, 300, 300].map((latencyMs) => round(window, { latencyMs }));
    expect(counts).to.deep.equal([64, 128, 256, 256, 64]);
  });

  it("stays at 64 for reads", () => {
    const window = new CommandWindow();
    expect([20, 20].map((latencyMs) => round(window, { latencyMs, areWrites: false }))).to.deep.equal([
      64, 64,
    ]);
  });
});
