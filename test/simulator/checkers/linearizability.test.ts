import { expect } from "chai";
import { checkLinearizable, MISMATCH, type Operation } from "./linearizability.ts";

describe("simulator: the linearizability search", () => {
  const during = (startMs: number, endMs: number, skewMs = 0) => ({
    label: `${startMs} to ${endMs}`,
    startMs,
    endMs,
    minClockMs: startMs - skewMs,
    maxClockMs: endMs + skewMs,
  });
  type Times = ReturnType<typeof during>;
  const create = (times: Times, text: string, expiryMs = Infinity): Operation => ({
    ...times,
    kind: "write",
    step: (value) => (value ? MISMATCH : { text, minExpiryMs: expiryMs, maxExpiryMs: expiryMs }),
  });
  const uncertain = (operation: Operation): Operation => ({ ...operation, kind: "uncertain" });
  const read = (times: Times, text?: string, kind: Operation["kind"] = "read"): Operation => ({
    ...times,
    kind,
    step: (value) => (value?.text === text ? value : MISMATCH),
  });

  const first = create(during(0, 10), "a");
  const slow = create(during(0, 100), "a");
  const lease = create(during(0, 10), "a", 100);
  const legal: Record<string, Operation[]> = {
    "a read that overlaps a write and misses it": [first, read(during(5, 15)), read(during(20, 30), "a")],
    "an uncertain write that took effect": [uncertain(first), read(during(20, 30), "a")],
    "an uncertain write that did not": [uncertain(first), create(during(20, 30), "b")],
    "a plain get that lags behind a read": [
      slow,
      read(during(10, 20), "a"),
      read(during(30, 40), undefined, "majority get"),
    ],
    "a lease that ends early by the skew": [lease, create(during(80, 90, 10), "b")],
    "a plain get that hides a lease first": [
      lease,
      read(during(80, 90, 10), undefined, "majority get"),
      read(during(92, 95, 10), "a"),
    ],
  };
  const illegal: Record<string, Operation[]> = {
    "two creates": [first, create(during(5, 15), "b")],
    "a read that goes back": [slow, read(during(10, 20), "a"), read(during(30, 40))],
    "an uncertain write that appears after a read has missed it": [
      uncertain(first),
      read(during(20, 30)),
      read(during(40, 50), "a"),
    ],
    "a majority get that misses an acknowledged write": [
      first,
      read(during(20, 30), undefined, "majority get"),
    ],
    "a sloppy get of a value that nobody wrote": [first, read(during(20, 30), "b", "sloppy get")],
    "a lease that ends early": [lease, create(during(70, 80, 10), "b")],
    "a lease that ends late": [lease, read(during(110, 120, 10), "a")],
    "a lease that comes back": [lease, read(during(90, 95, 10)), read(during(96, 99, 10), "a")],
  };

  for (const [name, history] of Object.entries(legal))
    it(`accepts ${name}`, () => expect(checkLinearizable(history).kind).to.equal("linearizable"));
  for (const [name, history] of Object.entries(illegal))
    it(`rejects ${name}`, () => expect(checkLinearizable(history).kind).to.equal("not linearizable"));
});
