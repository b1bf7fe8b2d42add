import type { Mutant } from "./mutant.ts";

const SALVAGE_FILE = "node/core/storage/salvage.ts";
const STALE_DATA_FILE = "node/core/repair/recovery/stale-data.ts";

/** Mutants of how a node evaluates its peers' claims. */
export const METADATA_MUTANTS: readonly Mutant[] = [
  {
    name: "one_gc_epoch_trusted",
    breaks: "a node treats its data as stale based on the GC epoch of a single peer",
    edits: [{ file: STALE_DATA_FILE, search: "const [, second = 0] =", replace: "const [second = 0] =" }],
  },
  {
    name: "copied_gc_epoch_witnessed",
    breaks: "a node that took its GC epoch from a single peer counts as a second witness of it",
    script: "test/unit/node/core/repair/recovery/stale-data.test.ts",
    edits: [{ file: STALE_DATA_FILE, search: "this.#accepted.isUnconfirmed === true", replace: "false" }],
  },
  {
    name: "hints_quarantined_on_one_claim",
    breaks: "a recovering node discards its hints because of one peer's false GC epoch",
    needs: ["unconfirmed_quarantine", "default_quorums", "five_members"],
    edits: [
      {
        file: "node/core/repair/recovery/stale-data.ts",
        search: "(this.isStale && isSingleClaim)",
        replace: "(!this.isStale && isSingleClaim)",
      },
    ],
  },
  {
    name: "one_peer_outvotes",
    breaks: "a node stops serving because a single peer is behind it",
    needs: ["pre_gc_restore"],
    edits: [
      {
        file: STALE_DATA_FILE,
        search: "this.peersBehind.length > Math.max(1, members / 2);",
        replace: "members > 0 && this.#membersWhere(({ isBehind }) => isBehind).length > 0;",
      },
    ],
  },
  {
    name: "rows_exchanged_in_gc_conflict",
    breaks: "a restored node exchanges rows with a peer that is ahead until a second one confirms",
    needs: ["registers", "pre_gc_restore"],
    edits: [
      {
        file: STALE_DATA_FILE,
        search: " || isBehind || isAhead",
        replace: "",
      },
    ],
  },
  {
    name: "late_loss_claim_trusted",
    breaks:
      "a running node accepts a peer's claim of data loss after that peer has confirmed that there is none",
    edits: [
      {
        file: "node/core/repair/recovery/recovery.ts",
        search: "if (!this.#checkedPeers.has(from)) this.#local",
        replace: "this.#local",
      },
    ],
  },
  {
    name: "metadata_checksum_ignored",
    breaks: "a node uses its identity row and its acknowledgments without verifying their checksums",
    edits: [
      {
        file: "node/core/codec/json.ts",
        search: "compareBytes(bytes, wrap(content, hash)) === 0 ? JSON.parse(content) : undefined",
        replace: "JSON.parse(content)",
      },
    ],
  },
  {
    name: "salvage_discards_rows",
    breaks: "a salvage discards intact rows, and relies on the other replicas",
    needs: ["unconfirmed_quarantine"],
    edits: [{ file: SALVAGE_FILE, search: 'checked.state === "corrupt"', replace: "true" }],
  },
  {
    name: "salvage_omits_unreadable_rows",
    breaks: "a row that a salvage cannot read is absent afterwards",
    needs: ["unconfirmed_quarantine"],
    edits: [{ file: SALVAGE_FILE, search: 'this.#deps.name === "hints"', replace: "true" }],
  },
  {
    name: "salvage_skips_recovery",
    breaks: "a node does not recover although its salvage has lost unknown rows",
    needs: ["unconfirmed_quarantine"],
    edits: [{ file: SALVAGE_FILE, search: 'name === "data" && !isComplete', replace: "false" }],
  },
];
