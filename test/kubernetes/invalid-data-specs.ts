/**
 * Invalid bucket, backup and restore settings. Each entry has a description, the spec and the expected error.
 */
export const INVALID_DATA_SPECS: readonly (readonly [string, object, string])[] = [
  [
    "a maximum age below the TTL",
    { size: 3, buckets: [{ name: "sessions", ttlSeconds: 60, maxAgeSeconds: 59 }] },
    "maxAgeSeconds requires ttlSeconds and must be at least ttlSeconds",
  ],
  [
    "a quota for a pattern of buckets",
    { size: 3, buckets: [{ name: "carts-*", quotaKeys: 1_000 }] },
    "patterns are not supported",
  ],
  [
    "a quota of zero",
    { size: 3, buckets: [{ name: "carts", quota: 0 }] },
    "spec.buckets[0].quota in body should be greater than or equal to 1",
  ],
  [
    "duplicate settings for one bucket",
    { size: 3, buckets: [{ name: "a" }, { name: "a" }] },
    "Duplicate value",
  ],
  [
    "a path in place of a Secret's name",
    {
      size: 3,
      backup: { schedule: "@daily", destination: { s3: { bucket: "bucket", secretName: "../other" } } },
    },
    "spec.backup.destination.s3.secretName in body should match",
  ],
  [
    "a backup without a destination",
    { size: 3, backup: { schedule: "@daily", destination: {} } },
    "backup.destination requires exactly one",
  ],
  [
    "a restore without a source",
    { size: 3, restoreFrom: {} },
    "restoreFrom requires exactly one of s3 and volumeClaim",
  ],
  [
    "a restore that both checks and skips the signature",
    {
      size: 3,
      restoreFrom: { volumeClaim: "nas", signedBy: `MCowBQYDK2VwAyEA${"A".repeat(43)}=`, unverified: true },
    },
    "signedBy and unverified are mutually exclusive",
  ],
  [
    "a private key in place of a public key",
    {
      size: 3,
      backup: {
        schedule: "@daily",
        destination: { volumeClaim: "a" },
        encryptionRecipients: ["AGE-SECRET-KEY-1QQPQ"],
      },
    },
    "spec.backup.encryptionRecipients[0] in body should match",
  ],
];
