#!/usr/bin/env bash
# A Kubernetes node with the controllers and add-ons that pods need. Usage: worker.sh TOOLS ADDRESS POD_NETWORK
#
# worker.rs runs this as the first process of new PID, mount, UTS and cgroup namespaces, in a network namespace of the
# test's own. The working directory has `kubeconfig` and `images.tar`, and gets one log per program.
set -euo pipefail

tools=$1 address=$2 pod_network=$3
PATH=$tools/bin:$PATH:/usr/sbin:/sbin

# Mounted anew, each hierarchy begins at the test's group.
mount_own_cgroups() {
  local mounts target type options
  mounts=$(awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/self/mounts)
  umount --recursive /sys/fs/cgroup
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs none /sys/fs/cgroup
  while read -r target type options; do
    mount --mkdir -t "$type" -o "$options" cgroup "$target"
  done <<<"$mounts"
}

# The kubelet insists on some settings that no namespace covers. It finds them in plain files.
protect_sysctls() {
  local setting directory
  for directory in /proc/sys/{fs,kernel,vm}; do mount --bind -o ro "$directory" "$directory"; done
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} \
    kernel/{panic=10,panic_on_oops=1,keys/root_maxkeys=1000000,keys/root_maxbytes=25000000}; do
    install -D /dev/stdin "sysctls/${setting%=*}" <<<"${setting#*=}"
    mount --bind "sysctls/${setting%=*}" "/proc/sys/${setting%=*}"
  done
}

mount_own_directories() {
  local directory
  for directory in /var/lib /var/log; do
    mkdir -p ".$directory"
    mount --bind ".$directory" "$directory"
  done
  # containerd's mounts of network namespaces must reach the processes that it has already started.
  mount --make-rshared /
}

configure() {
  local everywhere=0.0.0.0/0
  [[ $address != *:* ]] || everywhere=::/0
  mkdir cni
  cat >cni/pods.conflist <<EOF
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
  "ipam": { "type": "host-local", "subnet": "$pod_network", "routes": [{ "dst": "$everywhere" }] }
}] }
EOF
  cat >containerd.toml <<EOF
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:latest"
restrict_oom_score_adj = true
cni = { bin_dir = "$tools/cni", conf_dir = "$PWD/cni" }
EOF
  cat >kubelet.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: ["$address"]
clusterDomain: cluster.local
resolvConf: ""
evictionHard: { nodefs.available: 0% }
imageGCHighThresholdPercent: 100
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
volumePluginDir: $PWD/plugins
EOF
  cat >Corefile <<EOF
. {
  bind $address
  kubernetes cluster.local {
    kubeconfig $PWD/kubeconfig
  }
}
EOF
}

start() { # PROGRAM ARGUMENT...
  {
    "$@" >"$1.log" 2>&1 || true
    echo "$1 exited:"
    tail -n 20 "$1.log"
  } &
}

# Everything below would change the machine if it ran outside the namespaces.
(($$ == 1))
hostname worker
mount_own_cgroups
protect_sysctls
mount_own_directories
configure

start containerd --config containerd.toml
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --flex-volume-plugin-dir plugins
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start coredns
until ctr version >/dev/null 2>&1; do sleep 0.1; done
ctr --namespace k8s.io images import images.tar
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip "$address"
start kube-proxy --kubeconfig kubeconfig --cluster-cidr "$pod_network" --oom-score-adj 0 --conntrack-max-per-core 0 \
  --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
wait -n
exit 1
