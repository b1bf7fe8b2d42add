name: Feature request
description: Something that you need and DynamoKV cannot do.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: What are you trying to do?
      description: Describe the application, and what you do today instead.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: What would help?
      description: If you have a design in mind, say how it should behave while nodes are down or partitioned.
