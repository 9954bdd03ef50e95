#!/usr/bin/env bash
# Starts Kubernetes in the current folder. It must run in new namespaces for mounts, network, host name and processes.
set -euo pipefail
[ "$(cat /proc/1/comm)" = catatonit ] || { echo "this is not the namespace of the test"; exit 1; }
dir=$PWD node=192.0.2.1
mkdir logs
start() { "$@" >"logs/$1.log" 2>&1 </dev/null & }
await() { for _ in $(seq 600); do "$@" >logs/await.log 2>&1 && return; sleep 1; done; tail logs/*; exit 1; }

for folder in /run /var/lib /var/log; do mount -t tmpfs tmpfs $folder; done
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
  cat /proc/sys/$setting >/run/${setting##*/} # the kubelet would change them for the whole machine
  mount --bind /run/${setting##*/} /proc/sys/$setting
done
mount --make-rshared /
hostname node
{ echo 127.0.0.1 localhost; echo $node node waxwing-{0..6}.mq.test; } >hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip link add node0 up type bridge
ip address add $node/24 dev node0
ip route add default dev node0

mkdir cni
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "/var/lib/containerd"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {bin_dir = "/usr/lib/cni", conf_dir = "$dir/cni"}
END
start containerd -c containerd.toml

echo admin,admin,admin,system:masters >tokens
openssl genrsa -out accounts.key 2048
start etcd --data-dir /var/lib/etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node --cert-dir "$dir/api" \
  --token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 \
  --service-account-issuer https://kubernetes.default.svc --service-account-{key,signing-key}-file=accounts.key
cat >"$KUBECONFIG" <<END
{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin}}],
 clusters: [{name: test, cluster: {server: "https://$node:6443", certificate-authority: $dir/api/apiserver.crt}}],
 users: [{name: admin, user: {token: admin}}]}
END
await kubectl get --raw /readyz
start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
  --root-ca-file api/apiserver.crt --service-account-private-key-file accounts.key
start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0

mkdir pause # the image that holds the namespaces of a pod
tar cf pause/layer.tar -C /usr/bin catatonit
cat >pause/config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Entrypoint": ["/catatonit", "-P"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum pause/layer.tar | cut -c-64)"]}}
END
echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >pause/manifest.json
tar cf pause.tar -C pause manifest.json config.json layer.tar
for image in pause.tar */*.oci.tar; do ctr -n k8s.io images import "$image"; done

cat >kubelet.yaml <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, clusterDomain: cluster.local,
 clusterDNS: [$node], resolvConf: "", containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow},
 failCgroupV1: false, failSwapOn: false, cgroupsPerQOS: false, enforceNodeAllocatable: [], oomScoreAdj: 0,
 makeIPTablesUtilChains: false, localStorageCapacityIsolation: false, imageGCHighThresholdPercent: 100,
 evictionHard: {memory.available: 1Mi}}
END
start kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $node \
  --node-labels topology.kubernetes.io/zone=zone-a
await kubectl wait --for condition=Ready node/node
start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
  --conntrack-tcp-timeout-{established,close-wait}=0
cat >Corefile <<END
cluster.local {
  bind $node
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG
  }
}
END
start coredns

# Local volumes without a provisioner. One that was released is never bound again, so a new claim gets an empty one.
{
  echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
    metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
  for i in $(seq 16); do
    mkdir -p volumes/$i
    echo "---
      {apiVersion: v1, kind: PersistentVolume, metadata: {name: local-$i}, spec: {storageClassName: local,
       capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce], local: {path: $dir/volumes/$i}, nodeAffinity: {required:
       {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
  done | sed 's/^ *{api/{api/'
} | kubectl apply -f -
kubectl create -f crds
kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
await kubectl get serviceaccount/default configmap/kube-root-ca.crt
await curl -sk --max-time 2 https://10.96.0.1/readyz
