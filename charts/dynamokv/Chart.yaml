apiVersion: v2
name: dynamokv
description: Kubernetes operator for DynamoKV, an always-writable key-value store based on Amazon's Dynamo.
type: application
version: 0.12.0
appVersion: 0.12.0
kubeVersion: ">=1.29.0-0"
