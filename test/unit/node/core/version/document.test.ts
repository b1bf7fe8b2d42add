import { expect } from "chai";
import * as fc from "fast-check";
import { isError } from "../../../../../node/core/errors.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  applyDocumentOperations,
  type ChangedCells,
  type DocumentOperation,
} from "../../../../../node/core/version/document-update.ts";
import { readDocument } from "../../../../../node/core/version/document.ts";
import { applyGc, isCovered, toGcCandidate } from "../../../../../node/core/version/gc.ts";
import { type KeyRecord, merge, removableAt } from "../../../../../node/core/version/record.ts";
import {
  add,
  EMPTY_DOCUMENT as EMPTY,
  executionOn,
  increment,
  type Options,
  remove,
  set,
  shown,
  take,
  update,
} from "./document-writes.ts";

const DAY_MS = defaultSettings.documentIdleMs;

function put(record: KeyRecord, value: string, options: Options = {}): KeyRecord {
  return update(record, [{ op: "set", path: [], value }], { node: 8, ...options, startsOver: true });
}

function deleted(record: KeyRecord, options: Options = {}): KeyRecord {
  return update(record, [], { node: 9, nowMs: 2, ...options, startsOver: true });
}

function concurrently(base: KeyRecord, left: DocumentOperation, right: DocumentOperation): KeyRecord {
  return merge(update(base, [left], { node: 2, nowMs: 2 }), update(base, [right], { node: 3, nowMs: 3 }));
}

function repeat(times: number, record: KeyRecord, options: Options = {}): KeyRecord {
  return Array.from({ length: times }).reduce<KeyRecord>(
    (each) => update(each, [increment([])], options),
    record,
  );
}

describe("documents", () => {
  const cart = update(EMPTY, [increment(["milk"], 2n), add(["tags"], "a", "b"), set(["city"], "Rome")]);

  describe("concurrent operations", () => {
    const cases: [string, DocumentOperation, DocumentOperation, object][] = [
      ["both increments count", increment(["milk"]), increment(["milk"], 4n), { milk: 7 }],
      ["a remove spares an increment", remove(["milk"]), increment(["milk"]), { milk: 1 }],
      ["a take spares an increment", take(["milk"], 2n), increment(["milk"], 5n), { milk: 5 }],
      ["two removes remove once", remove(["milk"]), take(["milk"], 2n), { milk: undefined }],
      ["an increment adds to a set value", set(["milk"], 10), increment(["milk"]), { milk: 11 }],
      ["an add wins over a remove", add(["tags"], "a"), remove(["tags"]), { tags: ["a"] }],
      ["the later register wins", set(["city"], "Oslo"), set(["city"], "Bern"), { city: "Bern" }],
      ["objects merge", set(["city"], { a: 1 }), set(["city"], { b: [2] }), { city: { a: 1, b: [2] } }],
      ["a map hides a set", set(["tags"], { a: 1 }), add(["tags"], "c"), { tags: { a: 1 } }],
      ["an array hides a counter", set(["milk"], ["x"]), increment(["milk"]), { milk: ["x"] }],
      ["an array joins a set", set(["tags"], ["z", "a"]), add(["tags"], "c"), { tags: ["a", "c", "z"] }],
    ];
    for (const [name, left, right, changed] of cases)
      it(name, () => {
        const expected = { city: "Rome", milk: 2, tags: ["a", "b"], ...changed };
        expect(shown(concurrently(cart, left, right))).to.equal(JSON.stringify(expected));
      });

    it("does not show a hidden value again when what hid it is removed", () => {
      const both = concurrently(EMPTY, set(["x"], { a: 1 }), set(["x"], "hidden"));
      expect(shown(update(both, [remove(["x", "a"])]))).to.equal("");
    });
  });

  describe("take", () => {
    const taken = (by: bigint, base = cart) => update(base, [take(["milk"], by)], { node: 2 });
    const milkOf = (record: KeyRecord): unknown => (JSON.parse(shown(record)) as { milk?: number }).milk;

    it("subtracts, and removes the field at zero or below", () => {
      expect([1n, 2n, 3n].map((by) => milkOf(taken(by)))).to.deep.equal([1, undefined, undefined]);
      expect(milkOf(taken(7n, put(EMPTY, '{"milk":7,"tea":1}')))).to.equal(undefined);
    });

    it("leaves no debt if it finds too little or nothing", () => {
      for (const record of [taken(3n), taken(1n, taken(2n))])
        for (const node of [1, 2])
          expect(milkOf(update(record, [increment(["milk"])], { node }))).to.equal(1);
    });

    it("takes once if two nodes execute the same request", () => {
      const twice = [2, 3].map((node) => update(cart, [take(["milk"], 1n)], { node, id: 7 }));
      expect(milkOf(twice.reduce(merge))).to.equal(1);
    });
  });

  describe("a removed counter", () => {
    const counter = repeat(200, EMPTY);
    const removed = update(counter, [remove([])], { node: 2 });
    const countDead = (record: KeyRecord): number => readDocument(record, 1).deadCounters.length;

    it("spares the increments that its actor has added concurrently, however busy it is", () => {
      expect([shown(removed), shown(merge(removed, counter))]).to.deep.equal(["", ""]);
      expect(shown(merge(removed, repeat(3, counter)))).to.equal("3");
    });

    it("starts from 0 in the same cell when its actor increments it again", () => {
      const again = merge(repeat(2, removed), counter);
      expect([shown(again), again.document!.cells.length]).to.deep.equal(["2", 1]);
    });

    it("keeps its cell for three quarters of the idle time", () => {
      const base = update(cart, [remove(["milk"])]);
      const writtenAt = (nowMs: number) => update(base, [set(["city"], "Oslo")], { nowMs });
      expect([0.75 * DAY_MS, 0.75 * DAY_MS + 1].map(writtenAt).map(countDead)).to.deep.equal([1, 0]);
    });

    it("spares a concurrent increment after its cell is dropped, because its actor no longer continues an idle cell", () => {
      const forgotten = update(counter, [remove([])], { node: 2, nowMs: DAY_MS });
      expect(shown(merge(forgotten, repeat(1, counter, { nowMs: DAY_MS / 2 + 1 })))).to.equal("1");
    });

    it("keeps its cell only if it is among the latest 1,000", () => {
      const many = Array.from({ length: 1_000 }, (_, i) => increment(["many", String(i)]));
      const record = update(update(cart, many, { nowMs: 2 }), [remove(["milk"]), remove(["many"])], {
        nowMs: 3,
      });
      const { deadCounters } = readDocument(record, 3);
      expect(deadCounters.map(({ modifiedMs }) => modifiedMs)).to.deep.equal(many.map(() => 2));
    });

    it("keeps its cell only if the paths of the latest would fit in a document", () => {
      let record = EMPTY;
      for (const nowMs of [1, 2, 3]) {
        const path = [String(nowMs).repeat(200_000)];
        record = update(update(record, [increment(path)], { nowMs }), [remove(path)], { nowMs });
      }
      expect(readDocument(record, 3).deadCounters.map(({ modifiedMs }) => modifiedMs)).to.deep.equal([2, 3]);
    });
  });

  describe("heads", () => {
    const tea = [increment(["tea"])];
    const updated = update(cart, tea, { nowMs: 5 });

    it("are one for each concurrent writer, until the next write", () => {
      const both = concurrently(cart, increment(["milk"]), increment(["milk"]));
      expect([cart, both, update(both, tea)].map(({ siblings }) => siblings.length)).to.deep.equal([1, 2, 1]);
    });

    it("let a put or delete end the later updates of the document that it replaced", () => {
      expect(shown(merge(deleted(cart), updated))).to.equal("");
      const replaced = merge(put(cart, '{"new":1}', { nowMs: 2 }), updated);
      expect(shown(replaced)).to.equal('{"new":1}');
      expect(shown(merge(update(replaced, [remove(["new"])], { node: 2, nowMs: 6 }), updated))).to.equal("");
    });

    it("let a delete end an earlier document that it has not seen, but not a later one", () => {
      const created = (nowMs: number) => merge(deleted(EMPTY, { nowMs: 5 }), update(EMPTY, tea, { nowMs }));
      expect([4, 6].map((nowMs) => shown(created(nowMs)))).to.deep.equal(["", '{"tea":1}']);
    });

    it("keep a deleted document ended after a new one has replaced the delete", () => {
      const recreated = update(deleted(cart), [set(["new"], 1)], { node: 2, nowMs: 3 });
      expect(shown(merge(recreated, updated))).to.equal('{"new":1}');
    });

    it("let one of two concurrent puts win whole, also within a millisecond", () => {
      for (const nowMs of [2, 3]) {
        const both = merge(
          put(cart, '{"a":1}', { node: 2, nowMs: 2 }),
          put(cart, '{"b":1}', { node: 3, nowMs }),
        );
        expect(shown(both)).to.equal('{"b":1}');
      }
    });

    it("make concurrent creations one document, which expires as a whole at the later time", () => {
      const both = merge(
        update(EMPTY, [set(["a"], 1)], { ttlMs: 10 }),
        update(EMPTY, [set(["b"], 1)], { node: 2, nowMs: 5, ttlMs: 95 }),
      );
      expect([99, 100].map((nowMs) => shown(both, nowMs))).to.deep.equal(['{"a":1,"b":1}', ""]);
    });

    it("start from nothing after the document has expired, even if an old copy returns", () => {
      const expiring = update(EMPTY, [increment(["old"])], { ttlMs: 10 });
      expect(shown(expiring, 11)).to.equal("");
      const successor = update(EMPTY, [increment(["new"])], { node: 2, nowMs: 20 });
      expect(shown(merge(expiring, successor), 20)).to.equal('{"new":1}');
    });

    it("retain the record until the document that a put has replaced would have expired", () => {
      const long = update(EMPTY, tea, { ttlMs: 999 });
      expect(removableAt(put(long, "1", { nowMs: 2, ttlMs: 10 }))).to.equal(1_000);
    });
  });

  describe("rejected operations", () => {
    const cases: [DocumentOperation, string][] = [
      [increment(["city"]), "wrong_type"],
      [increment(["tags"]), "wrong_type"],
      [increment([]), "wrong_type"],
      [take(["city"], 1n), "wrong_type"],
      [add(["milk"], "a"), "wrong_type"],
      [remove(["city"], ["a"]), "wrong_type"],
      [set(["city", "name"], 1), "wrong_type"],
      [set(["tags", "a"], 1), "wrong_type"],
      [increment(["milk"], 2n ** 63n - 2n), "out_of_range"],
      [add(["tags"], ...Array.from({ length: 1_997 }, (_, i) => String(i))), "record_too_large"],
      [set(["city"], "é".repeat(defaultSettings.maxDocumentBytes / 2)), "record_too_large"],
    ];
    for (const [i, [operation, code]] of cases.entries())
      it(`${i}: ${operation.op} at /${operation.path.join("/")} fails with ${code}`, () => {
        expect(() => update(cart, [operation])).to.throw(code);
      });

    it("lets a document that a merge has grown beyond the limit change but not grow", () => {
      const members = (prefix: string) => Array.from({ length: 2_000 }, (_, i) => prefix + i);
      const large = concurrently(EMPTY, add([], ...members("a")), add([], ...members("b")));
      expect(() => update(large, [add([], "c")])).to.throw("record_too_large");
      const restored = put(EMPTY, shown(large));
      expect(JSON.parse(shown(update(restored, [remove([], ["a1"])])))).to.have.length(3_999);
    });

    it("lets a document that merges have grown beyond twice the limit only lose something", () => {
      const copies = [1, 2, 3].map((node) =>
        update(EMPTY, [set([`n${node}`], "x".repeat(400_000))], { node }),
      );
      const large = copies.reduce(merge);
      expect(() => update(large, [remove(["n1"]), set(["other"], 1)])).to.throw("record_too_large");
      const smaller = update(large, [remove(["n1"])]);
      expect(shown(update(smaller, [set(["n2"], 1), remove(["n3"])]))).to.equal('{"n2":1}');
    });

    it("does not turn arrays into sets that exceed twice the limits", () => {
      const members = Array.from({ length: 3_000 }, (_, i) => String(i));
      const long = "x".repeat(2_000);
      const arrays = put(EMPTY, JSON.stringify({ a: members, b: members, [long]: members }));
      expect(() => update(arrays, [remove([long], ["0"])])).to.throw("record_too_large");
      const converted = update(arrays, [remove(["a"], ["0"])]);
      expect(() => update(converted, [remove(["b"], ["0"])])).to.throw("record_too_large");
    });

    it("searches no array of more than 4,000 strings, nor many shorter ones in one update", () => {
      const strings = (length: number) => Array.from({ length }, (_, i) => String(i));
      const names = strings(5);
      const arrays = put(
        EMPTY,
        JSON.stringify({
          long: strings(4_001),
          short: Object.fromEntries(names.map((name) => [name, strings(4_000)])),
        }),
      );
      expect(() => update(arrays, [remove(["long"], ["-"])])).to.throw("wrong_type");
      const removes = names.map((name) => remove(["short", name], ["-"]));
      expect(() => update(arrays, removes)).to.throw("record_too_large");
      expect(shown(update(arrays, removes.slice(1)))).to.equal(shown(arrays));
    });

    it("does not join an array to a concurrent set if every member would repeat a long path", () => {
      const path = ["x".repeat(2_000)];
      const members = Array.from({ length: 3_000 }, (_, i) => String(i));
      const written = update(concurrently(EMPTY, set(path, members), add(path, "a")), [set(["other"], 1)]);
      expect(encodeRecord(written).length).to.be.below(50_000);
    });

    it("limits the stored size as well, in which every cell repeats its path", () => {
      const operation = increment(["x".repeat(500_000)]);
      const apply = (found: Pick<ChangedCells, "cells" | "deadCounters">, node: number) =>
        applyDocumentOperations(found, [operation], executionOn(EMPTY, { node }));
      let found: Pick<ChangedCells, "cells" | "deadCounters"> = { cells: [], deadCounters: [] };
      for (let node = 1; node <= 16; node++) found = apply(found, node) as ChangedCells;
      expect(apply(found, 17)).to.include({ code: "record_too_large" });
    });
  });

  describe("JSON", () => {
    it("returns any JSON as it was set, also after it is put back", async () => {
      const names = fc.oneof(
        fc.string({ unit: "binary", maxLength: 2 }),
        fc.constantFrom("\0", "\x01", "__proto__", "\ud800"),
      );
      const json = fc.oneof(
        fc.jsonValue({ maxDepth: 10 }),
        fc.dictionary(names, fc.oneof(fc.integer(), fc.uniqueArray(names))),
      );
      await fc.assert(
        fc.property(json, (value) => {
          const first = shown(update(EMPTY, [set(["x"], value), set(["y"], 1)]));
          expect(JSON.parse(first)).to.deep.equal(JSON.parse(JSON.stringify({ x: value, y: 1 })));
          expect(shown(update(put(EMPTY, first), [set(["y"], 1)]))).to.equal(first);
        }),
      );
    });

    it("keeps names with control characters apart", () => {
      const value = { "": 1, "\0": { "\x01": 2 }, "\0\x01": 3, "\x01\x01": 4, a: { "\ud800": 5 } };
      expect(shown(update(EMPTY, [set([], value)]))).to.equal(JSON.stringify(value));
    });

    it("does not round numbers", () => {
      const numbers = '"a":9007199254740993,"b":[0.12345678901234567890123,1e400]';
      expect(shown(update(put(EMPTY, `{${numbers}}`), [set(["c"], 1)]))).to.equal(`{${numbers},"c":1}`);
    });

    it("keeps the text of every number, by which other languages tell a float from an integer", async () => {
      const number = fc.stringMatching(/^-?(0|[1-9]\d{0,20})(\.0{0,8}\d{1,9})?([eE][+-]?\d{1,3})?$/);
      const examples = ["1.0", "-0", "2.50", "1e+16", "0.0000001", "9007199254740993"].map(
        (each): [string] => [each],
      );
      const readsBack = (text: string): void => {
        for (const value of [text, `[${text},1]`, `{"a":${text}}`]) {
          expect(shown(update(EMPTY, [{ op: "set", path: [], value }]))).to.equal(value);
        }
      };
      await fc.assert(fc.property(number, readsBack), { examples });
    });

    it("increments an integer that is written like a float", () => {
      const value = put(EMPTY, '{"a":5.0,"b":-0,"c":-0.0}');
      const increments = ["a", "b", "c"].map((name) => increment([name]));
      expect(shown(update(value, increments))).to.equal('{"a":6,"b":1,"c":1}');
    });

    it("counts an integer exactly beyond 2^53", () => {
      const counter = update(put(EMPTY, "9007199254740993"), [increment([])]);
      expect(shown(counter)).to.equal('"9007199254740994"');
      expect(shown(update(put(EMPTY, shown(counter)), [increment([], -3n)]))).to.equal("9007199254740991");
    });
  });

  describe("arrays and empty objects", () => {
    const text = '{"empty":[],"list":["b","a","a"],"numbers":[1],"options":{}}';
    const value = put(EMPTY, text);
    const cases: [string, DocumentOperation, object][] = [
      ["stay as they are when another path changes", increment(["z"]), { z: 1 }],
      ["stay if a remove finds no member", remove(["list"], ["c"]), {}],
      ["stay if a remove finds no field", remove(["options", "x"]), {}],
      ["stay if no member is added", add(["list"]), {}],
      ["become a set with an add", add(["list"], "c"), { list: ["a", "b", "c"] }],
      ["become a set with a remove", remove(["list"], ["a"]), { list: ["b"] }],
      ["take a first member", add(["empty"], "c"), { empty: ["c"] }],
      ["take a first field", increment(["options", "x"]), { options: { x: 1 } }],
    ];
    for (const [name, operation, changed] of cases)
      it(name, () => {
        expect(shown(update(value, [operation]))).to.equal(
          JSON.stringify({ ...JSON.parse(text), ...changed }),
        );
      });

    it("take no member unless all elements are strings", () => {
      expect(() => update(value, [add(["numbers"], "a")])).to.throw("wrong_type");
    });

    it("become one set if two nodes convert them, and a third has not", () => {
      const base = update(EMPTY, [set([], ["c", "b", "a"])]);
      const both = concurrently(base, add([], "d"), remove([], ["b"]));
      expect(shown(merge(both, base))).to.equal('["a","c","d"]');
    });

    it("keep the elements of a request that ran twice and was converted once", () => {
      const [first, second] = [2, 3].map((node) => update(EMPTY, [set([], ["b", "a"])], { node, id: 7 }));
      expect(shown(merge(update(first!, [remove([], ["a"])]), second!))).to.equal('["b"]');
    });
  });

  describe("a request that two nodes execute", () => {
    const request = [increment(["milk"]), add(["tags"], "c")];
    const [first, second] = [2, 3].map((node) => update(cart, request, { node, id: 7 })) as [
      KeyRecord,
      KeyRecord,
    ];

    it("counts once, also after the log has forgotten it", () => {
      const later = update(merge(first, second), [remove(["city"])], { nowMs: 2 * DAY_MS });
      const last = update(later, [remove(["tags"])], { nowMs: 4 * DAY_MS });
      expect(shown(merge(merge(last, first), second))).to.equal('{"milk":3}');
    });

    it("keeps the cell of the duplicate until compaction, so that nothing is lost with it", () => {
      const later = update(merge(first, second), [remove(["city"])], { nowMs: 0.8 * DAY_MS });
      expect(shown(later)).to.equal('{"milk":3,"tags":["a","b","c"]}');
      const last = update(later, [remove(["tags"])], { nowMs: 2 * DAY_MS });
      const continued = [first, second].map((each, i) =>
        update(each, [increment(["milk"])], { node: i + 2 }),
      );
      expect(shown(continued.reduce(merge, last))).to.equal('{"milk":5}');
      const compacted = update(last, [remove(["tags"])], { nowMs: 3 * DAY_MS, compact: true });
      expect(compacted.document!.cells).to.have.lengthOf(1);
    });

    it("does not bring back what was removed after either execution", () => {
      const removed = update(second, [remove(["milk"]), remove(["tags"], ["c"])]);
      expect(shown(merge(first, removed))).to.equal('{"city":"Rome","tags":["a","b"]}');
      expect(shown(merge(first, deleted(second)))).to.equal("");
    });

    it("keeps the strings of an array that both have written when an update addresses it", () => {
      const [a, b] = [2, 3].map((node) => update(EMPTY, [set([], ["x", "y"])], { node, id: 7 }));
      const results = [add([], "z"), remove([], ["x"]), remove([], ["z"])].map((operation) =>
        shown(update(merge(a!, b!), [operation])),
      );
      expect(results).to.deep.equal(['["x","y","z"]', '["y"]', '["x","y"]']);
    });

    it("keeps a field that two requests have overwritten in opposite orders", () => {
      const run = (node: number, startMs: number, ids: number[]): KeyRecord =>
        ids.reduce(
          (record, id, i) => update(record, [set(["city"], id)], { node, id, nowMs: startMs + i }),
          cart,
        );
      const crossed = merge(run(2, 10, [1, 2]), run(3, 20, [2, 1]));
      expect(JSON.parse(shown(crossed))).to.include({ city: 1 });
    });

    it("keeps what it has written after a delete that ended its first execution", () => {
      const again = update(deleted(cart, { nowMs: 5 }), request, { node: 3, id: 7, nowMs: 6 });
      expect(shown(merge(first, again))).to.equal('{"milk":1,"tags":["c"]}');
    });
  });

  describe("size", () => {
    it("gives a busy counter one cell per actor, and a bounded log", () => {
      const { cells, requests } = repeat(200, repeat(200, EMPTY), { node: 2 }).document!;
      expect([cells.length, requests.length]).to.deep.equal([2, 128]);
    });

    it("compacts idle counter cells, also on two nodes at once", () => {
      const idle = repeat(5, repeat(5, EMPTY), { node: 2 });
      const [left, right] = [3, 4].map((node) => repeat(1, idle, { node, nowMs: 2 * DAY_MS, compact: true }));
      const merged = merge(merge(left!, idle), right!);
      expect([shown(merged), merged.document!.cells.length]).to.deep.equal(["12", 3]);
    });

    it("collects a document that two concurrent removes have emptied, once no copy is behind", () => {
      const base = update(EMPTY, [add([], "a", "b")]);
      const left = update(base, [remove([], ["a"])], { node: 2 });
      const emptied = merge(left, update(base, [remove([], ["b"])], { node: 3 }));
      expect(toGcCandidate(left, 1)).to.equal(undefined);
      const candidate = toGcCandidate(emptied, 1)!;
      expect(isCovered(left, candidate, 1)).to.equal(false);
      expect(applyGc(emptied, candidate, 1)).to.equal("drop");
    });

    it("keeps the actors of cells when it prunes the vector clock", () => {
      let record = update(EMPTY, [set(["kept"], 1)]);
      for (let node = 10; node < 50; node++)
        record = update(record, [set(["x"], node)], { node, nowMs: node * 2 * DAY_MS });
      const pruned = applyGc(record, toGcCandidate(record, 1)!, 1) as KeyRecord;
      expect(pruned.vectorClock.vector.length).to.equal(2);
      expect(shown(decodeRecord(encodeRecord(pruned)))).to.equal('{"kept":1,"x":49}');
    });

    it("does not prune while a copy has a cell that a concurrent update removed", () => {
      let base = update(EMPTY, [set(["removed"], 1)]);
      for (let node = 10; node < 50; node++)
        base = update(base, [set(["x"], node)], { node, nowMs: node * 2 * DAY_MS });
      const behind = update(base, [set(["y"], 1)], { node: 2 });
      const merged = merge(behind, update(base, [remove(["removed"])], { node: 3 }));
      const candidate = toGcCandidate(merged, 1)!;
      expect([merged, behind].map((copy) => isCovered(copy, candidate, 1))).to.deep.equal([true, false]);
    });
  });

  it("merges commutatively, associatively and idempotently, to equal bytes", async () => {
    const path = fc.array(fc.constantFrom("a", "b"), { maxLength: 2 });
    const member = fc.constantFrom("x", "y");
    const operation = fc.oneof(
      fc
        .tuple(path, fc.constantFrom<unknown>(1, "text", ["y", "x"], [], {}, { a: 1 }))
        .map(([at, value]) => set(at, value)),
      path.map((at) => increment(at)),
      path.map((at) => take(at, 2n)),
      fc.tuple(path, member).map(([at, name]) => add(at, name)),
      fc.tuple(path, fc.option(fc.tuple(member), { nil: undefined })).map(([at, names]) => remove(at, names)),
    );
    const node = fc.nat(2);
    const action = fc.oneof(
      { weight: 5, arbitrary: fc.record({ request: fc.nat(19), repeats: fc.constantFrom(1, 1, 9) }) },
      { weight: 3, arbitrary: fc.record({ from: node }) },
      { weight: 1, arbitrary: fc.constantFrom("delete", "put") },
    );
    const history = fc.array(fc.tuple(node, action), { minLength: 5, maxLength: 25 });
    const picks = fc.tuple(fc.nat(), fc.nat(), fc.nat());
    await fc.assert(
      fc.property(
        fc.array(operation, { minLength: 20, maxLength: 20 }),
        history,
        picks,
        (requests, steps, indexes) => {
          const replicas = [EMPTY, EMPTY, EMPTY];
          const copies = steps.map(([i, step], nowMs) => {
            let record = replicas[i]!;
            if (step === "delete") record = deleted(record, { node: i, nowMs });
            else if (step === "put") record = put(record, '{"a":{"b":2}}', { node: i, nowMs });
            else if ("from" in step) record = merge(record, replicas[step.from]!);
            else {
              const operations = [requests[step.request]!];
              const execution = executionOn(record, { node: i, nowMs });
              const isValid = (): boolean =>
                !isError(applyDocumentOperations(readDocument(record, nowMs), operations, execution));
              for (let n = 0; n < step.repeats && isValid(); n++)
                record = update(record, operations, { node: i, nowMs, id: 10 * step.request + n });
            }
            return (replicas[i] = record);
          });
          const [a, b, c] = indexes.map((index) => copies[index % copies.length]!) as [
            KeyRecord,
            KeyRecord,
            KeyRecord,
          ];
          const bytes = (record: KeyRecord): string => Buffer.from(encodeRecord(record)).toString("hex");
          expect(bytes(merge(a, a))).to.equal(bytes(a));
          expect(bytes(merge(a, b))).to.equal(bytes(merge(b, a)));
          expect(bytes(merge(merge(a, b), c))).to.equal(bytes(merge(a, merge(b, c))));
        },
      ),
      { numRuns: 200 },
    );
  });
});
