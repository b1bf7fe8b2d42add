# `skaffold dev` builds the image, deploys the operator and an example cluster, and redeploys on every change.
# Unless the cluster is local, such as kind or minikube, add --default-repo with a registry to push to.
apiVersion: skaffold/v4beta13
kind: Config
metadata:
  name: dynamokv
build:
  artifacts:
    - image: dynamokv
      docker:
        dockerfile: Dockerfile
deploy:
  helm:
    releases:
      - name: dynamokv
        chartPath: charts/dynamokv
        namespace: dynamokv
        createNamespace: true
        wait: true
        setValueTemplates:
          image.repository: "{{.IMAGE_REPO_dynamokv}}"
          image.tag: "{{.IMAGE_TAG_dynamokv}}"
    hooks:
      after:
        # The cluster cannot be part of the chart, because Helm validates all kinds before it creates the CRD.
        - host:
            command:
              [
                sh,
                -c,
                'kubectl --context "$SKAFFOLD_KUBE_CONTEXT" --namespace default apply --filename examples/cluster.yaml',
              ]
profiles:
  # Needs no Docker engine, but a registry: skaffold run --profile buildah --default-repo registry.example.com/team
  - name: buildah
    build:
      artifacts:
        - image: dynamokv
          custom:
            buildCommand: buildah build --layers $BUILDAH_OPTIONS --tag "$IMAGE" . && buildah push "$IMAGE"
            dependencies:
              paths:
                [
                  Dockerfile,
                  package*.json,
                  tsconfig*.json,
                  release/bundle.ts,
                  cli,
                  client,
                  common,
                  node,
                  operator,
                ]
      local:
        push: true
