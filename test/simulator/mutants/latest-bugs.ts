import type { PlantedBug } from "./planted-bug.ts";

/**
 * Bugs in bucket settings, and in buckets that show the latest value. A model catches more of them
 * (test/unit/node/core/version/latest-model.ts). planted-bug.ts says what a planted bug is.
 */
export const LATEST_BUGS: readonly PlantedBug[] = [
  {
    name: "settings_set_while_members_change",
    breaks: "the settings of buckets can be set while nodes join or leave",
    edits: [
      {
        file: "node/core/ring-change/change-steps.ts",
        search: "  const { buckets: _, ...rest } = ring;\n  if (ring.change !== null)",
        replace: "  const { buckets: _, ...rest } = ring;\n  if (ring.change !== null && ring.epoch < 1)",
      },
    ],
  },
  {
    name: "latest_drops_only_what_it_has_read",
    breaks: "a put in a bucket that shows the latest value drops only siblings that it has read",
    edits: [
      {
        file: "node/core/version/latest.ts",
        search: "return unseen.filter((each) => each === value || each === tombstone);",
        replace: "return [...unseen];",
      },
    ],
  },
  {
    name: "latest_drops_only_older_siblings",
    breaks: "such a put drops only what is older than itself, though requests arrive out of order",
    edits: [
      {
        file: "node/core/version/latest.ts",
        search: "return unseen.filter((each) => each === value || each === tombstone);",
        replace:
          "return unseen.filter((each) => each === value || each === tombstone || isNewer(each, write));",
      },
    ],
  },
  {
    name: "latest_drops_unseen_tombstones",
    breaks: "such a put also drops a delete that its client has not seen",
    edits: [
      {
        file: "node/core/version/latest.ts",
        search: "return unseen.filter((each) => each === value || each === tombstone);",
        replace: "return unseen.filter((each) => each === value && each !== tombstone);",
      },
    ],
  },
];
