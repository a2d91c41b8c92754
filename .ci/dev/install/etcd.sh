# Recipe: Debian's etcd, unpacked because installing the package would start a service.

say "fetching etcd"
cd "$scratch" || exit
apt-get download etcd-server >log 2>&1 || fail "cannot download etcd: $(tail -n 1 log)"
dpkg -x etcd-server_*.deb "$staging"
