version: 2
# The image and tools/node must have the same version of Node.js, so one pull request raises both.
multi-ecosystem-groups:
  nodejs:
    schedule:
      interval: weekly
updates:
  - package-ecosystem: npm
    directories: [/, /client, /docs]
    schedule:
      interval: weekly
    # Gives others time to notice a compromised version. Security updates are not delayed.
    cooldown:
      default-days: 7
    versioning-strategy: increase
    groups:
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: npm
    directory: /tools/node
    multi-ecosystem-group: nodejs
    patterns: ["*"]
    cooldown:
      default-days: 7
    ignore:
      - dependency-name: "*"
        update-types: ["version-update:semver-major"]
  - package-ecosystem: maven
    directories: [/client/java, /examples/spring-boot]
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: docker
    directory: /
    multi-ecosystem-group: nodejs
    patterns: ["*"]
    cooldown:
      default-days: 7
    ignore:
      - dependency-name: "*"
        update-types: ["version-update:semver-major"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
