import type { Mutant } from "./planted-bug.ts";

const OBSOLETE_COPIES = "node/core/repair/recovery/stale-data.ts";

/** Mutants of how a node evaluates its peers' claims. */
export const METADATA_BUGS: readonly Mutant[] = [
  {
    name: "one_gc_clock_believed",
    breaks: "a node takes its data for stale on the word of a single peer",
    edits: [{ file: OBSOLETE_COPIES, search: "const [, second = 0] =", replace: "const [second = 0] =" }],
  },
  {
    name: "one_peer_outvotes",
    breaks: "a node stops serving because a single peer is behind it",
    edits: [
      {
        file: OBSOLETE_COPIES,
        search: "this.peersBehind.length > Math.max(1, members / 2);",
        replace: "members > 0 && this.#membersWhere(({ isBehind }) => isBehind).length > 0;",
      },
    ],
  },
  {
    name: "rows_exchanged_in_gc_conflict",
    breaks: "a restored node exchanges rows with a peer that is ahead until a second one confirms",
    edits: [
      {
        file: OBSOLETE_COPIES,
        search: " || isBehind || isAhead",
        replace: "",
      },
    ],
  },
  {
    name: "late_loss_claim_believed",
    breaks: "a running node believes a peer that claims a loss after it has confirmed that there is none",
    edits: [
      {
        file: "node/core/repair/recovery/recovery.ts",
        search: "if (!this.#checkedPeers.has(from)) this.#own",
        replace: "this.#own",
      },
    ],
  },
  {
    name: "metadata_checksum_ignored",
    breaks: "a node uses its identity row and its acknowledgements without checking their checksums",
    edits: [
      {
        file: "node/core/codec/json.ts",
        search: "text === wrap(content, hash) ? JSON.parse(content) : undefined",
        replace: "JSON.parse(content)",
      },
    ],
  },
];
