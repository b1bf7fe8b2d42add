import type { Mutant } from "./mutant.ts";

const DOCUMENT_FILE = "node/core/auth/acl-document.ts";

/** Mutants of how concurrent changes to the ACL are merged. */
export const ACL_MUTANTS: readonly Mutant[] = [
  {
    name: "acl_with_more_updates_wins",
    breaks: "a node chooses one of two concurrent ACLs instead of merging them",
    edits: [
      {
        file: DOCUMENT_FILE,
        search: "  const isSeenBy = (",
        replace:
          "  const count = (each: AclDocument) => Object.values(each.vector).reduce((x, y) => x + y, 0);\n" +
          "  const lead = count(a) - count(b);\n" +
          "  if (lead === 0) return JSON.stringify(a) > JSON.stringify(b) ? a : b;\n" +
          "  if (lead !== 0) return lead > 0 ? a : b;\n" +
          "  const isSeenBy = (",
      },
    ],
  },
  {
    name: "acl_conflict_takes_one_side",
    breaks: "of two concurrent changes to a user, one takes effect even if the other is more restrictive",
    edits: [
      {
        file: DOCUMENT_FILE,
        search: "lists.slice(1).reduce(intersectBuckets, lists[0] ?? [])",
        replace: "lists.at(-1) ?? []",
      },
      { file: DOCUMENT_FILE, search: "(passwords.length === 1)", replace: "(passwords.length >= 1)" },
    ],
  },
  {
    name: "acl_rotations_cancel_out",
    breaks: "after concurrent rotations of a password, only the old one works",
    edits: [
      {
        file: DOCUMENT_FILE,
        search: "additions.some(({ value }) => value === additionOf(sha256, exists)) ||",
        replace: "",
      },
    ],
  },
];
