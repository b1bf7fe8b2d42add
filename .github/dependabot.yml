version: 2
updates:
  - package-ecosystem: npm
    directories: [/, /client, /docs, /tools/node]
    schedule:
      interval: weekly
    # Gives others time to notice a compromised version. Security updates are not delayed.
    cooldown:
      default-days: 7
    versioning-strategy: increase
    groups:
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
