# Runs a make target against kind, because the tests' own Kubernetes needs cgroup v1, which the runners lack.
name: kind
on:
  workflow_call:
    inputs:
      kubernetes:
        description: A tag of the image kindest/node. Without one, kind uses the newest Kubernetes that it knows.
        type: string
      target:
        description: The arguments for make
        type: string
        required: true
permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      KUBECONFIG: /tmp/kubeconfig
      DYNAMOKV_TEST_IMAGE: dynamokv:test
      DYNAMOKV_TEST_IMAGE_NEXT: dynamokv:next
      DYNAMOKV_TEST_REGISTRY: localhost:5000
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          cache: npm
      - uses: helm/kind-action@v1
        with:
          version: v0.33.0
          install_only: true
      - uses: azure/setup-helm@v5
        with:
          version: v3.19.0
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - if: inputs.target == 'test-release'
        run: sudo ./install.sh release
      - name: Start three hosts, and a registry that they know as localhost:5000
        env:
          TAG: ${{ inputs.kubernetes }}
        run: |
          kind create cluster ${TAG:+--image "kindest/node:$TAG"} --wait 5m --config - <<END
          apiVersion: kind.x-k8s.io/v1alpha4
          kind: Cluster
          nodes: [{ role: control-plane }, { role: worker }, { role: worker }, { role: worker }]
          containerdConfigPatches:
            - |
              [plugins."io.containerd.grpc.v1.cri".registry]
              config_path = "/etc/containerd/certs.d"
          END
          docker run --detach --name registry --network kind --publish 127.0.0.1:5000:5000 registry:2
          for host in $(kind get nodes); do
            echo '[host."http://registry:5000"]' |
              docker exec -i "$host" install -D /dev/stdin /etc/containerd/certs.d/localhost:5000/hosts.toml
          done
      - run: docker build -t dynamokv:test -t dynamokv:next .
      - run: kind load docker-image dynamokv:test && kind load docker-image dynamokv:next
      - run: make ${{ inputs.target }}
