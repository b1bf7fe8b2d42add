import { expect } from "chai";
import fc from "fast-check";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { isError } from "../../../../../node/core/errors.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { type Cell, toPath } from "../../../../../node/core/version/cells.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  type AppliedOperations,
  applyDocumentOperations,
  canReplaceExactly,
  compactCounters,
  type DocumentOperation,
  writeDocument,
} from "../../../../../node/core/version/document-update.ts";
import { readDocument, visibleValues } from "../../../../../node/core/version/document.ts";
import { applyGc, isCovered, toGcCandidate } from "../../../../../node/core/version/gc.ts";
import { lastWriteWins } from "../../../../../node/core/version/last-write-wins.ts";
import {
  emptyRecord,
  type ConflictPolicy,
  keepSiblings,
  type KeyRecord,
  merge,
  mergeLifetimes,
  put,
  recordVisibleUntil,
  renewRecord,
  retryDot,
} from "../../../../../node/core/version/record.ts";
import {
  type Dot,
  emptyVectorClock,
  maxCounter,
  parseActorId,
} from "../../../../../node/core/version/vector-clock.ts";

const DAY_MS = defaultSettings.documentIdleMs;
const MAX_AGE_MS = 1_000;
const EMPTY = emptyRecord({ bucket: encodeUtf8("carts"), key: encodeUtf8("bob") });

const set = (path: string[], value: unknown): DocumentOperation => ({
  op: "set",
  path,
  value: JSON.stringify(value),
});
const increment = (path: string[], by = 1n): DocumentOperation => ({ op: "increment", path, by });
const add = (path: string[], ...members: string[]): DocumentOperation => ({ op: "add", path, members });
const remove = (path: string[], members?: string[]): DocumentOperation => ({ op: "remove", path, members });

interface Options {
  /** The coordinator. Each may write only one branch of a history, as `DotAllocator` ensures. */
  readonly node?: number;
  readonly nowMs?: number;
  readonly id?: number;
  /** Without it, the document keeps its expiry. */
  readonly ttlMs?: number;
  readonly compact?: boolean;
  readonly policy?: ConflictPolicy;
}

function nextDot({ vectorClock }: KeyRecord, node: number): Dot {
  const actor = parseActorId(`${String(node).padStart(16, "0")}#1`);
  return { actor, n: maxCounter(vectorClock, actor) + 1 };
}

let lastId = 1_000;

/** Throws the error code if the operations are rejected. The result has been encoded and decoded. */
function update(record: KeyRecord, operations: DocumentOperation[], options: Options = {}): KeyRecord {
  const { node = 1, nowMs = 1, id = ++lastId, ttlMs, policy = keepSiblings } = options;
  const [dot, settings] = [nextDot(record, node), defaultSettings];
  const { cells, sources, others } = readDocument(record, nowMs, policy);
  const before = options.compact === true ? compactCounters(cells, nowMs, settings) : cells;
  const applied = applyDocumentOperations(before, operations, { dot, nowMs, settings });
  if (isError(applied)) throw new Error(applied.code);
  const increments = operations.flatMap((each) =>
    each.op === "increment" ? { path: toPath(each.path), by: each.by } : [],
  );
  const request = { id, stampMs: nowMs, isRetry: false, increments };
  const kept =
    sources.length === 0 ? undefined : sources.map(({ lifetime }) => lifetime).reduce(mergeLifetimes);
  const expiry = ttlMs === undefined ? kept : { expiresAtMs: nowMs + ttlMs, renewableUntilMs: MAX_AGE_MS };
  const originMs = (sources.length > 0 && policy.timestamps(record).originMs) || undefined;
  const version = {
    cells: applied.cells,
    request,
    sources,
    others,
    dot,
    nowMs,
    modifiedMs: nowMs,
    originMs,
    expiry,
    policy,
  };
  return decodeRecord(encodeRecord(writeDocument(record, { ...version, settings })));
}

function plain(text: string, requestId = "", contentType = "application/json") {
  return { tombstone: false, value: encodeUtf8(text), contentType, requestId, modifiedMs: 1 };
}

function putBlind(record: KeyRecord, text: string, contentType?: string): KeyRecord {
  return put(record, {
    seen: emptyVectorClock,
    dot: nextDot(record, 8),
    value: plain(text, "", contentType),
  });
}

function deleteSeen(record: KeyRecord, node = 9): KeyRecord {
  const value = { ...plain(""), tombstone: true };
  return put(record, { seen: record.vectorClock, dot: nextDot(record, node), value });
}

/** Writes to `record` with the context of `read`. Without `text`, it is a delete. */
function replace(
  record: KeyRecord,
  read: KeyRecord,
  text: string | undefined,
  {
    node = 8,
    nowMs = 1,
    ttlMs,
    policy = keepSiblings,
    isLogout = false,
  }: Options & { isLogout?: boolean } = {},
): KeyRecord {
  const tombstone = text === undefined;
  const value = {
    ...plain(text ?? ""),
    tombstone,
    modifiedMs: nowMs,
    originMs: (!tombstone && policy.timestamps(read).originMs) || undefined,
    expiry: ttlMs === undefined ? undefined : { expiresAtMs: nowMs + ttlMs, renewableUntilMs: MAX_AGE_MS },
    sparesUpdates: !isLogout,
  };
  const seen = { seen: read.vectorClock, seenUntilMs: recordVisibleUntil(read) };
  return decodeRecord(encodeRecord(put(record, { ...seen, dot: nextDot(record, node), value, policy })));
}

function shown(record: KeyRecord, nowMs = 1, policy = keepSiblings): string {
  return visibleValues(record, nowMs, policy)
    .map(({ value }) => decodeUtf8(value))
    .join(" | ");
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

    it("keeps only the update that a delete has not seen", () => {
      expect(shown(merge(deleteSeen(cart), update(cart, [increment(["milk"])])))).to.equal('{"milk":1}');
    });
  });

  describe("rejected operations", () => {
    const cases: [DocumentOperation, string][] = [
      [increment(["city"]), "wrong_type"],
      [increment(["tags"]), "wrong_type"],
      [increment([]), "wrong_type"],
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
      const restored = putBlind(EMPTY, shown(large));
      expect(JSON.parse(shown(update(restored, [remove([], ["a1"])])))).to.have.length(3_999);
    });

    it("limits the stored size as well, in which every cell repeats its path", () => {
      const operation = increment(["x".repeat(500_000)]);
      const execution = (node: number) => ({
        dot: nextDot(EMPTY, node),
        nowMs: 1,
        settings: defaultSettings,
      });
      let cells: readonly Cell[] = [];
      for (let node = 1; node <= 16; node++)
        ({ cells } = applyDocumentOperations(cells, [operation], execution(node)) as AppliedOperations);
      expect(applyDocumentOperations(cells, [operation], execution(17))).to.include({
        code: "record_too_large",
      });
    });
  });

  describe("plain values", () => {
    it("returns any JSON as it was set, also after a conversion", () => {
      const names = fc.oneof(
        fc.string({ unit: "binary", maxLength: 2 }),
        fc.constantFrom("\0", "\x01", "__proto__", "\ud800"),
      );
      const json = fc.oneof(
        fc.jsonValue({ maxDepth: 10 }),
        fc.dictionary(names, fc.oneof(fc.integer(), fc.uniqueArray(names))),
      );
      fc.assert(
        fc.property(json, (value) => {
          const first = shown(update(EMPTY, [set(["x"], value), set(["y"], 1)]));
          expect(JSON.parse(first)).to.deep.equal(JSON.parse(JSON.stringify({ x: value, y: 1 })));
          expect(shown(update(putBlind(EMPTY, first), [set(["y"], 1)]))).to.equal(first);
        }),
      );
    });

    it("keeps names with control characters apart", () => {
      const value = { "": 1, "\0": { "\x01": 2 }, "\0\x01": 3, "\x01\x01": 4, a: { "\ud800": 5 } };
      expect(shown(update(EMPTY, [set([], value)]))).to.equal(JSON.stringify(value));
    });

    it("does not round the numbers of a value that it converts", () => {
      const numbers = '"a":9007199254740993,"b":[0.12345678901234567890123,1e400]';
      expect(shown(update(putBlind(EMPTY, `{${numbers}}`), [set(["c"], 1)]))).to.equal(`{${numbers},"c":1}`);
    });

    it("keeps the text of every number, by which other languages tell a float from an integer", () => {
      const number = fc.stringMatching(/^-?(0|[1-9]\d{0,20})(\.0{0,8}\d{1,9})?([eE][+-]?\d{1,3})?$/);
      const examples = ["1.0", "-0", "2.50", "1e+16", "0.0000001", "9007199254740993"].map(
        (each): [string] => [each],
      );
      const readsBack = (text: string): void => {
        for (const value of [text, `[${text},1]`, `{"a":${text}}`]) {
          expect(shown(update(EMPTY, [{ op: "set", path: [], value }]))).to.equal(value);
          expect(shown(update(putBlind(EMPTY, value), [add(["other"])]))).to.equal(value);
        }
      };
      fc.assert(fc.property(number, readsBack), { examples });
    });

    it("increments an integer that is written like a float", () => {
      const value = putBlind(EMPTY, '{"a":5.0,"b":-0,"c":-0.0}');
      const increments = ["a", "b", "c"].map((name) => increment([name]));
      expect(shown(update(value, increments))).to.equal('{"a":6,"b":1,"c":1}');
    });

    it("counts an integer exactly beyond 2^53", () => {
      const counter = update(putBlind(EMPTY, "9007199254740993", "text/plain"), [increment([])]);
      expect(shown(counter)).to.equal('"9007199254740994"');
      expect(shown(update(putBlind(EMPTY, shown(counter)), [increment([], -3n)]))).to.equal(
        "9007199254740991",
      );
    });

    it("converts a value once if two nodes do so, and deletes it with its context", () => {
      const value = putBlind(EMPTY, '{"n":5,"old":true}');
      const both = concurrently(value, increment(["n"]), remove(["old"]));
      expect(shown(merge(both, value))).to.equal('{"n":6}');
      expect(shown(merge(both, deleteSeen(value)))).to.equal('{"n":1}');
    });

    it("keeps a retried put whose two attempts were converted by different nodes", () => {
      const value = plain('{"old":true}', "request");
      const first = put(EMPTY, { seen: emptyVectorClock, dot: nextDot(EMPTY, 8), value });
      const retry = put(EMPTY, { seen: emptyVectorClock, dot: retryDot(value), value });
      const converted = update(first, [set(["a"], 1)], { node: 2 });
      // The storage writer drops a delayed retry, and `merge` a delayed first attempt.
      const left = { ...merge(converted, retry), siblings: converted.siblings };
      const right = merge(update(retry, [set(["b"], 1)], { node: 3 }), first);
      expect(shown(merge(left, right))).to.equal('{"a":1,"b":1,"old":true}');
    });

    it("does not bring back the removed cell of a retried put next to an equal cell", () => {
      const value = plain('["x"]', "request");
      const converted = update(put(EMPTY, { seen: emptyVectorClock, dot: retryDot(value), value }), [
        add([], "y"),
      ]);
      const added = merge(converted, update(EMPTY, [add([], "x")], { node: 2 }));
      const both = merge(update(converted, [remove([], ["x"])], { node: 3 }), added);
      expect(encodeRecord(merge(both, added))).to.deep.equal(encodeRecord(both));
    });

    it("merges a blind put of JSON into the document, and keeps any other value as a sibling", () => {
      const record = putBlind(putBlind(update(EMPTY, [set(["a"], 1)]), '{"b":2}'), "text", "text/plain");
      expect(shown(record)).to.equal('{"a":1,"b":2} | text');
      expect(shown(update(record, [remove(["a"])]))).to.equal('{"b":2} | text');
    });

    it("keeps JSON as a sibling if the document has no room for its cells", () => {
      const fields = Object.fromEntries(Array.from({ length: 100 }, (_, i) => [i, i]));
      const [first, second] = ["a", "b"].map((name) => JSON.stringify({ [name.repeat(50_000)]: fields }));
      const record = update(putBlind(putBlind(EMPTY, first!), second!), [remove(["missing"])]);
      expect(record.document!.cells).to.have.length(100);
      expect(shown(record).split(" | ")[1]).to.equal(second);
    });
  });

  describe("arrays and empty objects", () => {
    const text = '{"empty":[],"list":["b","a","a"],"numbers":[1],"options":{}}';
    const value = putBlind(EMPTY, text);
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

  for (const [name, policy] of Object.entries({ keepSiblings, lastWriteWins }))
    describe(`puts and deletes beside updates, under ${name}`, () => {
      const session = update(EMPTY, [set([], { user: 7, lang: "en" })], { policy, ttlMs: 500 });
      const viewed = update(session, [increment(["views"])], { policy, node: 2, nowMs: 5 });
      const read = (record: KeyRecord, nowMs = 10): string => shown(record, nowMs, policy);

      for (const nowMs of [2, 8]) {
        it(`merges a put with timestamp ${nowMs} and an update with timestamp 5`, () => {
          const saved = replace(session, session, '{"user":7,"lang":"fr"}', { policy, nowMs });
          expect(read(merge(saved, viewed))).to.equal('{"lang":"fr","user":7,"views":1}');
        });

        it(`keeps a put with timestamp ${nowMs} that cannot merge`, () => {
          for (const text of ["not JSON", "[1]", "5"])
            expect(read(merge(replace(session, session, text, { policy, nowMs }), viewed))).to.equal(
              policy === keepSiblings ? `{"views":1} | ${text}` : text,
            );
        });
      }

      it("ends a concurrent update with the put that replaced its document", () => {
        const both = merge(replace(session, session, '{"user":7}', { policy, nowMs: 2, ttlMs: 50 }), viewed);
        expect(read(both, 60)).to.equal("");
        expect(read(merge(update(both, [increment(["views"])], { policy, nowMs: 10 }), viewed), 60)).to.equal(
          "",
        );
      });

      const busy = repeat(16, EMPTY, { policy });
      const later = update(busy, [increment([], 5n)], { policy });

      it("keeps the increments of a busy counter that a context has not seen", () => {
        expect(read(replace(later, busy, "100", { policy, nowMs: 2 }))).to.equal("105");
        const deleted = replace(later, busy, undefined, { policy, nowMs: 2 });
        expect(read(merge(deleted, later))).to.equal("5");
        expect(read(merge(deleted, repeat(1, later, { policy })))).to.equal("6");
        expect(read(repeat(1, deleted, { policy, nowMs: 3 }))).to.equal("6");
        expect(read(merge(deleted, replace(later, busy, undefined, { policy, node: 9 })))).to.equal("5");
      });

      it("no longer treats a counter as busy after a delete has removed most of its increments", () => {
        const seen = repeat(20, busy, { policy });
        const deleted = replace(repeat(1, seen, { policy }), seen, undefined, { policy, nowMs: 2 });
        const removed = replace(deleted, deleted, undefined, { policy, node: 9, nowMs: 3 });
        expect(read(merge(removed, repeat(1, deleted, { policy, nowMs: 3 })))).to.equal("1");
      });
    });

  describe("in a last-write-wins bucket", () => {
    const policy = lastWriteWins;
    const session = replace(EMPTY, EMPTY, '{"user":7}', { policy, nowMs: 2 });
    const viewed = update(session, [increment(["views"])], { policy, nowMs: 9 });

    it("hides an update that races with a logout, also after a new login", () => {
      const deleted = replace(session, session, undefined, { policy, nowMs: 5, isLogout: true });
      expect(shown(merge(deleted, viewed), 10, policy)).to.equal("");
      const login = replace(deleted, deleted, '{"user":8}', { policy, nowMs: 6 });
      expect(shown(merge(login, viewed), 10, policy)).to.equal('{"user":8}');
      expect(shown(update(login, [set(["a"], 1)], { policy, node: 2, nowMs: 7 }), 10, policy)).to.equal(
        '{"a":1,"user":8}',
      );
    });

    it("merges a put only if it would have won against the converted value", () => {
      const dot = nextDot(EMPTY, 9);
      const newer = put(EMPTY, {
        seen: emptyVectorClock,
        dot,
        policy,
        value: { ...plain('{"a":1}'), modifiedMs: 3, originMs: 1 },
      });
      expect(shown(merge(newer, viewed), 10, policy)).to.equal('{"a":1,"user":7,"views":1}');
      const older = replace(EMPTY, EMPTY, '{"admin":true}', { policy, node: 9, nowMs: 1 });
      expect(shown(merge(older, viewed), 10, policy)).to.equal('{"user":7,"views":1}');
    });
  });

  it("knows when a context is too old to tell the increments of a cell apart", () => {
    const isExact = ({ document }: KeyRecord, { vectorClock }: KeyRecord, nowMs = 1): boolean =>
      canReplaceExactly(document!, vectorClock, nowMs, defaultSettings);
    const busy = repeat(16, EMPTY);
    expect([128, 129].map((times) => isExact(repeat(times, busy), busy))).to.deep.equal([true, false]);
    const [first, nowMs] = [repeat(1, EMPTY), 2 * DAY_MS];
    const idle = repeat(1, first, { node: 2, nowMs: 2 });
    const compacted = update(idle, [increment([])], { node: 3, nowMs, compact: true });
    expect([idle, first].map((read) => isExact(compacted, read, nowMs))).to.deep.equal([true, false]);
  });

  describe("a renewal", () => {
    const bases = {
      document: update(EMPTY, [set(["a"], 1)], { ttlMs: 10 }),
      "plain value": replace(EMPTY, EMPTY, '{"a":1}', { ttlMs: 10 }),
    };
    for (const [name, base] of Object.entries(bases))
      it(`of a ${name} holds against concurrent updates, unless they shorten its life`, () => {
        const renewed = renewRecord(base, 2, 100);
        const updated = update(update(base, [increment(["n"])]), [increment(["n"])], { ttlMs: 20 });
        expect([99, 100].map((nowMs) => shown(merge(renewed, updated), nowMs))).to.deep.equal([
          '{"a":1,"n":2}',
          "",
        ]);
        expect(shown(merge(renewed, update(renewed, [increment(["n"])], { ttlMs: 20 })), 50)).to.equal("");
      });
  });

  describe("a retried put that is stored under a second dot", () => {
    const value = plain('{"note":"x","status":"open","user":7}', "request");
    const first = put(EMPTY, { seen: emptyVectorClock, dot: nextDot(EMPTY, 8), value });
    const retry = put(EMPTY, {
      seen: emptyVectorClock,
      dot: retryDot(value),
      value: { ...value, modifiedMs: 9 },
    });
    const paid = update(first, [set(["status"], "paid"), remove(["note"])], { nowMs: 5 });

    it("does not undo an update of the first attempt", () => {
      expect(shown(merge(paid, retry))).to.equal('{"status":"paid","user":7}');
    });

    it("does not undo it if another node has converted the retry", () => {
      const other = update(retry, [increment(["n"])], { node: 2, nowMs: 10 });
      expect(shown(merge(paid, other))).to.equal('{"n":1,"status":"paid","user":7}');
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

    it("does not bring back what was removed after either execution", () => {
      const removed = update(second, [remove(["milk"]), remove(["tags"], ["c"])]);
      expect(shown(merge(first, removed))).to.equal('{"city":"Rome","tags":["a","b"]}');
      expect(shown(merge(first, deleteSeen(second)))).to.equal("");
    });

    it("counts once after a Redis command, which logs no request, has compacted the counter", () => {
      const both = merge(
        ...([2, 3].map((node) => repeat(1, EMPTY, { node, id: 7 })) as [KeyRecord, KeyRecord]),
      );
      const [nowMs, settings] = [2 * DAY_MS, defaultSettings];
      const view = readDocument(both, nowMs, lastWriteWins);
      const cells = compactCounters(view.cells, nowMs, settings);
      const head = {
        ...view,
        dot: nextDot(both, 4),
        request: { id: 8, stampMs: nowMs, isRetry: false, increments: [] },
        nowMs,
        modifiedMs: nowMs,
        expiry: undefined,
        policy: lastWriteWins,
      };
      expect(shown(merge(both, writeDocument(both, { ...head, cells, settings })))).to.equal("1");
    });

    it("is remembered after a delete on a node that knew it only from the context", () => {
      const value = { ...plain(""), tombstone: true };
      const deleted = put(cart, { seen: second.vectorClock, dot: nextDot(cart, 9), value });
      expect(shown(merge(merge(second, deleted), first))).to.equal("");
    });
  });

  describe("size", () => {
    it("gives a busy counter one more cell per actor, and a bounded log", () => {
      const { cells, requests } = repeat(200, repeat(200, EMPTY), { node: 2 }).document!;
      expect([cells.length, requests.length]).to.deep.equal([17, 128]);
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
      expect(pruned.vectorClock.vector.size).to.equal(2);
      expect(shown(decodeRecord(encodeRecord(pruned)))).to.equal('{"kept":1,"x":49}');
    });

    it("keeps the dot of a logged retry, so that a later context covers it", () => {
      const value = plain('{"x":0}', "restore");
      let record = put(EMPTY, { seen: emptyVectorClock, dot: retryDot(value), value });
      record = update(record, [set(["x"], 1)]);
      for (let node = 10; node < 50; node++) record = deleteSeen(record, node);
      record = update(record, [set(["x"], 2)]);
      const pruned = applyGc(record, toGcCandidate(record, 1)!, 1) as KeyRecord;
      expect([...pruned.vectorClock.vector.keys()])
        .to.include(retryDot(value).actor)
        .and.have.length(2);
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

  it("starts from nothing after the document has expired, even if an old copy returns", () => {
    const expiring = update(EMPTY, [increment(["old"])], { ttlMs: 10 });
    expect(shown(expiring, 11)).to.equal("");
    const successor = update(EMPTY, [increment(["new"])], { node: 2, nowMs: 20 });
    expect(shown(merge(expiring, successor), 20)).to.equal('{"new":1}');
  });

  it("merges commutatively, associatively and idempotently, to equal bytes", () => {
    const path = fc.array(fc.constantFrom("a", "b"), { maxLength: 2 });
    const member = fc.constantFrom("x", "y");
    const operation = fc.oneof(
      fc
        .tuple(path, fc.constantFrom<unknown>(1, "text", ["y", "x"], [], {}, { a: 1 }))
        .map(([at, value]) => set(at, value)),
      path.map((at) => increment(at)),
      fc.tuple(path, member).map(([at, name]) => add(at, name)),
      fc.tuple(path, fc.option(fc.tuple(member), { nil: undefined })).map(([at, names]) => remove(at, names)),
    );
    const node = fc.nat(2);
    const action = fc.oneof(
      { weight: 5, arbitrary: fc.record({ request: fc.nat(19), repeats: fc.constantFrom(1, 1, 9) }) },
      { weight: 3, arbitrary: fc.record({ from: node }) },
      { weight: 1, arbitrary: fc.constantFrom("delete", "put", "late delete") },
    );
    const history = fc.array(fc.tuple(node, action), { minLength: 5, maxLength: 25 });
    const picks = fc.tuple(fc.nat(), fc.nat(), fc.nat());
    fc.assert(
      fc.property(
        fc.array(operation, { minLength: 20, maxLength: 20 }),
        history,
        picks,
        (requests, steps, indexes) => {
          const replicas = [EMPTY, EMPTY, EMPTY];
          const copies = steps.map(([i, step], nowMs) => {
            let record = replicas[i]!;
            if (step === "delete") record = deleteSeen(record, i);
            else if (step === "late delete")
              record = replace(record, replicas[(i + 1) % 3]!, undefined, { node: i + 3 });
            else if (step === "put")
              record = put(record, {
                seen: emptyVectorClock,
                dot: nextDot(record, i),
                value: plain('{"a":{"b":2}}'),
              });
            else if ("from" in step) record = merge(record, replicas[step.from]!);
            else {
              const operations = [requests[step.request]!];
              const execution = { dot: nextDot(record, i), nowMs, settings: defaultSettings };
              const isValid = (): boolean =>
                !isError(
                  applyDocumentOperations(
                    readDocument(record, nowMs, keepSiblings).cells,
                    operations,
                    execution,
                  ),
                );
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
  }).timeout(20_000);
});
