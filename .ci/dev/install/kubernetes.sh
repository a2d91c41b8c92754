# Recipe: Helm and Kubernetes' API server from conda-forge, and Debian's etcd for the server, in bin/.

say "installing Helm and kube-apiserver"
conda_extract kubernetes-helm "$scratch/helm"
conda_extract kubernetes-server "$scratch/server"
staging=$scratch/etcd source "$root/.ci/dev/install/etcd.sh"
install -D -t "$staging/bin" "$scratch"/{helm/bin/helm,server/bin/kube-apiserver,etcd/usr/bin/etcd}
