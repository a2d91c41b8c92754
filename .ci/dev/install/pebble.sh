# Recipe: a release of Pebble with renewal information, which Debian's lacks.
say "building Pebble"
cd "$scratch" || exit
go=go
# Go fetches the toolchain that a module needs, but only since 1.21. Debian 12 has 1.19.
if [[ -z $(go env GOTOOLCHAIN) ]]; then
  toolchain=golang.org/toolchain@v0.0.1-go1.24.2.linux-$(go env GOARCH)
  GOMODCACHE=$scratch/modules go mod download -modcacherw "$toolchain" || fail "cannot download a newer Go"
  chmod -R u+x "$scratch/modules/$toolchain"/{bin,pkg/tool}
  cp "$scratch/modules/$toolchain"/src/{_go.mod,go.mod}
  go=$scratch/modules/$toolchain/bin/go
fi
GOBIN=$staging GOTOOLCHAIN=auto "$go" install github.com/letsencrypt/pebble/v2/cmd/pebble@v2.10.1 ||
  fail "cannot build Pebble"
