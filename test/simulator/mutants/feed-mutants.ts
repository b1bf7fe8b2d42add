import type { Mutant } from "./mutant.ts";

const page = "node/core/coordinator/changes/page.ts";
const member = "node/core/coordinator/changes/member.ts";
const log = "node/core/storage/change-log.ts";
const batch = "node/core/storage/writer/batch.ts";
const commands = "node/core/storage/writer/commands.ts";
const groupCommit = "node/core/storage/writer/group-commit.ts";
const script = "test/unit/node/core/coordinator/changes/feed.test.ts";

/** Mutants of the change feed. */
export const FEED_MUTANTS: readonly Mutant[] = [
  {
    name: "merge_not_logged",
    breaks: "a record from repair, a hint, a refill or a transfer is not logged",
    script,
    edits: [
      {
        file: groupCommit,
        search: "incoming.rewrite));\n",
        replace: "incoming.rewrite));\n    this.#commandDeps.changeLog.rollback();\n",
      },
    ],
  },
  {
    name: "overwrite_not_logged",
    breaks: "a change of an existing row is taken for one of its metadata",
    edits: [
      { file: batch, search: "before ? hasSameVersions(before, after) :", replace: "before ? true :" },
      { file: batch, search: "    this.#changeLog?.changed(name);\n", replace: "" },
    ],
  },
  {
    name: "swap_not_logged",
    breaks: "a replica does not log a record that it swaps",
    script: "test/unit/node/core/storage/writer/swap.test.ts",
    edits: [{ file: batch, search: "    this.#changeLog?.changed(name);\n", replace: "" }],
  },
  {
    name: "cleanup_not_logged",
    breaks: "dropping a misplaced row is not logged",
    script,
    edits: [
      { file: commands, search: "data.recordChanged(position, checked.record, undefined);", replace: ";" },
    ],
  },
  {
    name: "expiry_not_logged",
    breaks: "sweeping an expired value is not logged",
    script,
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "    table.recordChanged(position, checked.record, undefined);\n",
        replace: "",
      },
    ],
  },
  {
    name: "restored_log_continues",
    breaks: "a disk that is known to be rolled back keeps its log",
    script,
    edits: [{ file: commands, search: "deps.changeLog.restart();", replace: ";" }],
  },
  {
    name: "log_tag_ignored",
    breaks: "a cursor reads on in a log that was rolled back and has grown again",
    script,
    edits: [{ file: log, search: "if (next < offset && mark.tag !== tag)", replace: "if (false)" }],
  },
  {
    name: "every_new_log_complete",
    breaks: "a log that begins beside existing rows counts as complete",
    script,
    edits: [
      { file: log, search: "lastOffset > 0 || this.#data.lastRowId() > 0 ?", replace: "lastOffset > 0 ?" },
    ],
  },
  {
    name: "new_disk_logs_late",
    breaks: "a new disk stores rows before it has its logs, so cursors expire",
    needs: ["registers", "changes", "lost_database", "default_quorums"],
    edits: [
      {
        file: member,
        search: "    this.#configured = this.#maintain();\n",
        replace: "    this.#configured = sleep(2_000, this.#deps.timers);\n",
      },
    ],
  },
  {
    name: "silent_log_skipped",
    breaks: "the cursor jumps over the log of a member that is down",
    script,
    edits: [
      {
        file: page,
        search: "    let hasMore = scanned !== undefined;\n",
        replace:
          '    let hasMore = scanned !== undefined;\n    for (const [node] of origins) origins.set(node, "end");\n',
      },
    ],
  },
  {
    name: "caught_up_without_a_member",
    breaks: "a page has `caughtUp` although a member has not responded",
    script,
    edits: [
      {
        file: page,
        search: "!hasMore && survivorsOf(ring).every(({ id }) => this.#isIntact(id));",
        replace: "!hasMore;",
      },
    ],
  },
  {
    name: "lister_not_read",
    breaks: "a key is not read from the former owner that has logged it",
    script,
    edits: [{ file: page, search: ".writeOwners, ...key.listers]", replace: ".writeOwners]" }],
  },
  {
    name: "only_lister_read",
    breaks: "a key is read only from the members that have logged it",
    needs: ["registers", "changes", "default_quorums", "network_partition"],
    edits: [
      {
        file: page,
        search: "[...this.#routesOf(key).writeOwners, ...key.listers]",
        replace: "key.listers.size > 0 ? key.listers : this.#routesOf(key).writeOwners",
      },
      {
        file: page,
        search: "this.#hasMajority(key) && this.#writeBack(key, merged[i]!.bytes)",
        replace: "true",
      },
    ],
  },
  {
    name: "recovering_owner_in_feed_majority",
    breaks: "a recovering owner counts toward the majority of a page",
    script,
    edits: [
      { file: page, search: " && this.#deps.countsForQuorum(node, partitions);", replace: ";" },
      { file: member, search: "counted[i]! && counts(position) && ", replace: "" },
    ],
  },
  {
    name: "corrupt_row_in_feed_majority",
    breaks: "a corrupt row counts toward the majority of a page",
    script,
    edits: [{ file: member, search: " && !damaged.has(toLatin1(position))", replace: "" }],
  },
  {
    name: "feed_without_write_back",
    breaks: "a record is reported before a majority has it",
    script,
    edits: [{ file: page, search: "    if (isMajority()) return true;\n", replace: "    return true;\n" }],
  },
  {
    name: "replaced_holder_counts",
    breaks: "a member counts as holding a record although it has lost its disk during the page",
    script,
    edits: [
      {
        file: "node/core/coordinator/changes/feed.ts",
        search: "connections.get(node) !== this.#connections.get(node)",
        replace: "false",
      },
    ],
  },
  {
    name: "new_log_read_from_end",
    breaks: "a log that the cursor does not know is read from its end",
    script,
    edits: [{ file: log, search: "isKnown ? from : { offset: 0, tag: 0 }", replace: "isKnown ? from : end" }],
  },
  {
    name: "trim_ignored",
    breaks: "a log that is trimmed past the cursor is read from its oldest entry",
    script,
    edits: [
      {
        file: log,
        search: "isKnown ? from : { offset: 0, tag: 0 }",
        replace: "isKnown ? (from.offset < start.offset ? start : from) : { offset: 0, tag: 0 }",
      },
    ],
  },
  {
    name: "any_lost_log_tolerated",
    breaks: "lost logs are not counted",
    script,
    edits: [{ file: page, search: "return lostLogs + lost.length;", replace: "return lostLogs;" }],
  },
  {
    name: "lost_log_forgotten_early",
    breaks: "a lost log is forgotten at the next page",
    script,
    edits: [{ file: page, search: "return lostLogs + lost.length;", replace: "return lost.length;" }],
  },
  {
    name: "lost_log_never_forgotten",
    breaks: "a lost log still counts after the cursor has caught up",
    needs: ["registers", "changes", "lost_database", "default_quorums"],
    edits: [{ file: page, search: "{ lostLogs: 0, owners", replace: "{ lostLogs, owners" }],
  },
  {
    name: "member_down_at_start_not_counted",
    breaks: "a member that is down when a cursor starts does not count as a lost log",
    script,
    edits: [{ file: page, search: "survivorsOf(ring).length - this.#logs.size :", replace: "0 :" }],
  },
  {
    name: "missing_logs_outlast_ring",
    breaks: "a cursor that began without a zone survives a ring in which those nodes can be a majority",
    script,
    edits: [{ file: page, search: "compareRings(given.ring, ring) !== 0", replace: "false" }],
  },
  {
    name: "cursor_ignores_future_owners",
    breaks: "a cursor starts without a zone although the owners are changing",
    script,
    edits: [{ file: page, search: "ring.change !== null", replace: "false" }],
  },
  {
    name: "scan_before_offsets",
    breaks: "a cursor takes its positions in the logs after the scan",
    edits: [
      {
        file: page,
        search: 'cursor === undefined ? "end"',
        replace: 'cursor === undefined || cursor.scanned !== undefined ? "end"',
      },
    ],
  },
  {
    name: "failed_member_advances",
    breaks: "a page is not read again without a member that has failed to read its rows",
    script,
    edits: [{ file: page, search: 'return "member failed";', replace: ";" }],
  },
  {
    name: "log_trimmed_while_cut_off",
    breaks: "a node trims entries that no consumer could read",
    script,
    edits: [{ file: member, search: "allHealthyMs() >= UNTRIMMED", replace: "monotonicMs >= UNTRIMMED" }],
  },
];
