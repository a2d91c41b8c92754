# Recipe: Kubernetes, Helm and CoreDNS from conda-forge and Debian's etcd in bin/, and Debian's CNI plugins in cni/.

say "installing Kubernetes and Helm"
for package in kubernetes-{client,helm,node,server} coredns; do conda_extract "$package" "$scratch/$package"; done
staging=$scratch/etcd source "$root/.ci/dev/install/etcd.sh"
install -D -t "$staging/bin" "$scratch"/{coredns/bin/coredns,etcd/usr/bin/etcd} \
  "$scratch"/kubernetes-{client/bin/kubectl,helm/bin/helm,node/bin/{kubelet,kube-proxy}} \
  "$scratch"/kubernetes-server/bin/kube-{apiserver,controller-manager,scheduler}

cd "$scratch" || exit
apt-get download containernetworking-plugins >log 2>&1 || fail "cannot download the CNI plugins: $(tail -n 1 log)"
dpkg -x containernetworking-plugins_*.deb plugins
install -D -t "$staging/cni" plugins/usr/lib/cni/{bridge,host-local,loopback}
