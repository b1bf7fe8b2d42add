import { expect } from "chai";
import { CommandWindow } from "../../../../node/redis/connection.ts";

/** Fills the window, completes every command with a latency of `latencyMs`, and returns how many fit. */
function round(
  window: CommandWindow,
  { tookMs, areWrites = true }: { tookMs: number; areWrites?: boolean },
): number {
  let count = 0;
  for (; !window.isFull; count++) {
    window.enter(10);
    window.endsWithWrite = areWrites;
  }
  for (let i = 0; i < count; i++) window.leave(10, tookMs);
  return count;
}

describe("the window of a Redis connection", () => {
  it("grows to 256 writes while they are quick, and shrinks when they are slow", () => {
    const window = new CommandWindow();
    const counts = [20, 40, 80, 300, 300].map((tookMs) => round(window, { tookMs }));
    expect(counts).to.deep.equal([64, 128, 256, 256, 64]);
  });

  it("stays at 64 for reads", () => {
    const window = new CommandWindow();
    expect([20, 20].map((tookMs) => round(window, { tookMs, areWrites: false }))).to.deep.equal([64, 64]);
  });
});
