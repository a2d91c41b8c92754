# Recipe: Debian's promtool, unpacked because installing its package would start Prometheus.
say "fetching promtool"
cd "$scratch" || exit
# Debian 13 moved the program into a package of its own.
download() { apt-get download promtool || apt-get download prometheus; }
{ download || { apt-get update && download; }; } >log 2>&1 || fail "cannot download promtool: $(tail -n 1 log)"
dpkg -x prom*.deb unpacked
mv unpacked/usr/bin/promtool "$staging"
