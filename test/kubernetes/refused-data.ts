/**
 * Invalid bucket, backup and restore settings. Each entry has a description, the spec and the expected error.
 */
export const REFUSED_DATA: readonly (readonly [string, object, string])[] = [
  [
    "renewals that end before the value",
    { size: 3, buckets: [{ name: "sessions", ttlSeconds: 60, maxAgeSeconds: 59 }] },
    "maxAgeSeconds needs a ttlSeconds beside it, and must not be less",
  ],
  ["settings of one bucket twice", { size: 3, buckets: [{ name: "a" }, { name: "a" }] }, "Duplicate value"],
  ["a backup to nowhere", { size: 3, backup: { schedule: "@daily", to: {} } }, "backup.to needs either"],
  [
    "a restore from nowhere",
    { size: 3, restoreFrom: {} },
    "restoreFrom needs either s3 or volumeClaim. Name one of them",
  ],
  [
    "a private key where a public one belongs",
    {
      size: 3,
      backup: { schedule: "@daily", to: { volumeClaim: "a" }, encryptTo: ["MC4CAQAwBQYDK2VuBCIEI"] },
    },
    "spec.backup.encryptTo[0] in body should match",
  ],
];
