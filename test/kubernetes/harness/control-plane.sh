# shellcheck shell=bash
# Generates certificates and starts the control plane (etcd, API server, controller manager and scheduler), then the
# cluster services: DNS, kube-proxy and the volume provisioner. Sourced by up.sh.

# certificate NAME SUBJECT [ALTERNATIVE-NAMES]
certificate() {
  [ -f "$DIR/pki/$1.crt" ] && return
  openssl req -newkey rsa:2048 -nodes -keyout "$DIR/pki/$1.key" -subj "$2" -out "$DIR/pki/$1.csr" 2>/dev/null
  openssl x509 -req -in "$DIR/pki/$1.csr" -CA "$DIR/pki/ca.crt" -CAkey "$DIR/pki/ca.key" -CAcreateserial -days 3650 \
    -extfile <(printf 'extendedKeyUsage=serverAuth,clientAuth\n%s' "${3:+subjectAltName=$3}") \
    -out "$DIR/pki/$1.crt" 2>/dev/null
}

# kubeconfig NAME: writes a kubeconfig that authenticates with the certificate NAME.
kubeconfig() {
  cat >"$DIR/conf/$1.kubeconfig" <<END
apiVersion: v1
kind: Config
clusters: [{name: harness, cluster: {server: "https://127.0.0.1:$API_PORT", certificate-authority: $DIR/pki/ca.crt}}]
users: [{name: $1, user: {client-certificate: $DIR/pki/$1.crt, client-key: $DIR/pki/$1.key}}]
contexts: [{name: harness, context: {cluster: harness, user: $1}}]
current-context: harness
END
}

make_ca() {
  [ -f "$DIR/pki/ca.crt" ] && return
  openssl req -x509 -newkey rsa:2048 -nodes -keyout "$DIR/pki/ca.key" -subj /CN=harness -days 3650 -out "$DIR/pki/ca.crt" 2>/dev/null
  openssl genrsa -out "$DIR/pki/accounts.key" 2048 2>/dev/null
}

# A single bridge carries all pod and host addresses. Its MAC address is fixed because a bridge otherwise uses the
# lowest address of its ports, which changes as pods come and go. The remaining pods would then lose DNS and
# services for up to a minute, until their ARP entries expire. The CNI plugin sets the MAC address only if it also
# assigns the bridge's IP address.
make_network() {
  if ! ip link show $BRIDGE >/dev/null 2>&1; then
    ip link add $BRIDGE address 0a:58:0a:f4:00:01 type bridge
    ip link set $BRIDGE up
    ip addr add 10.244.0.1/16 dev $BRIDGE
  fi
  local number
  for number in "${!HOSTS[@]}"; do ip addr add "$HOST_NETWORK.$((number + 1))/32" dev $BRIDGE 2>/dev/null || true; done
  sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1 2>/dev/null || true
  cat >"$DIR/cni/10-bridge.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "$BRIDGE", "isGateway": true, "ipMasq": true, "hairpinMode": true, "ipam": {
    "type": "host-local", "dataDir": "$DIR/addresses", "routes": [{"dst": "0.0.0.0/0"}],
    "ranges": [[{"subnet": "$POD_NETWORK", "rangeStart": "10.244.1.1", "rangeEnd": "10.244.200.254", "gateway": "10.244.0.1"}]]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
}

# start_api_server BIND-ADDRESS: also starts its etcd.
start_api_server() {
  local pki=$DIR/pki etcd=http://127.0.0.1:$ETCD_PORT peers=http://127.0.0.1:$((ETCD_PORT + 1))
  make_ca
  certificate apiserver /CN=kube-apiserver "DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,DNS:localhost,IP:127.0.0.1,IP:$HOST_NETWORK.1,IP:10.96.0.1"
  certificate admin /O=system:masters/CN=admin
  kubeconfig admin
  # The data in etcd is disposable, so skip fsync.
  start etcd etcd --data-dir "$DIR/etcd" --unsafe-no-fsync --log-level warn \
    --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
    --listen-peer-urls "$peers" --initial-advertise-peer-urls "$peers" --initial-cluster "default=$peers"
  start kube-apiserver kube-apiserver --etcd-servers="$etcd" --secure-port="$API_PORT" --bind-address="$1" \
    --advertise-address=$HOST_NETWORK.1 --service-cluster-ip-range=$SERVICE_NETWORK \
    --authorization-mode=Node,RBAC --allow-privileged=true \
    --client-ca-file="$pki/ca.crt" --tls-cert-file="$pki/apiserver.crt" --tls-private-key-file="$pki/apiserver.key" \
    --service-account-key-file="$pki/accounts.key" --service-account-signing-key-file="$pki/accounts.key" \
    --service-account-issuer=https://kubernetes.default.svc \
    --kubelet-client-certificate="$pki/admin.crt" --kubelet-client-key="$pki/admin.key" \
    --kubelet-certificate-authority="$pki/ca.crt" --kubelet-preferred-address-types=InternalIP
  wait_until 300 "the API server" kubectl get --raw /readyz
}

start_control_plane() {
  local pki=$DIR/pki
  start_api_server 0.0.0.0
  # Tests wait for hosts to be marked NotReady, so shorten the grace period to 10 seconds, a fifth of the default.
  start kube-controller-manager kube-controller-manager --kubeconfig="$KUBECONFIG" --root-ca-file="$pki/ca.crt" \
    --service-account-private-key-file="$pki/accounts.key" --use-service-account-credentials=true \
    --leader-elect=false --node-monitor-grace-period=10s --node-monitor-period=1s
  start kube-scheduler kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false
}

start_cluster_services() {
  start storage node "$HARNESS/storage.ts" "$KUBECONFIG" "$DIR/volumes"
  kubectl apply --server-side -f - >/dev/null <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: local/directory
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: csi}
provisioner: local/directory
volumeBindingMode: WaitForFirstConsumer
END
  cat >"$DIR/conf/Corefile" <<END
.:53 {
  bind $HOST_NETWORK.1
  errors
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG harness
    pods insecure
    ttl $DNS_CACHE_SECONDS
  }
  cache $DNS_CACHE_SECONDS
}
END
  start registry crane registry serve --address="$REGISTRY"
  printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' $REGISTRY >"$DIR/conf/registries.conf"
  start coredns coredns -conf "$DIR/conf/Corefile"
  # kube-proxy retries a failed rule update only after the sync period, which defaults to 30 s.
  start kube-proxy kube-proxy --kubeconfig="$KUBECONFIG" --hostname-override="${HOSTS[0]}" --proxy-mode=iptables \
    --cluster-cidr=$POD_NETWORK --conntrack-max-per-core=0 --iptables-sync-period=5s
}
