name: Bug report
description: Something behaves differently from what the documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Report vulnerabilities privately instead, under **Security**, then **Report a vulnerability**.
        If you suspect data loss, keep a copy of every node's data directory before you change anything.
  - type: textarea
    id: behavior
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: Commands against `make up` are ideal. For a simulator failure, the seed is enough.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version and environment
      description: The output of `dynamokv --version`, the number of nodes, and the Kubernetes version or operating system.
    validations:
      required: true
  - type: textarea
    id: diagnostics
    attributes:
      label: Diagnostics
      description: The output of `dynamokv doctor`, relevant logs, and the DynamoCluster. Remove secrets and console URLs.
      render: text
