# Recipe: the etcd release that .ci/tools/etcd pins, built from its Go module. Debian and conda-forge only have 3.4.

have go || fail "building a current etcd needs Go: see https://go.dev/dl"
say "building a current etcd for comparison (a few minutes, once)"
CGO_ENABLED=0 go -C "$root/.ci/tools/etcd" build -mod=readonly -o "$staging/etcd-current" go.etcd.io/etcd/server/v3
