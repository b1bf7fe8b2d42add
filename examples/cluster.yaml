apiVersion: dynamokv.io/v1beta1
kind: DynamoCluster
metadata:
  name: demo
spec:
  size: 3
