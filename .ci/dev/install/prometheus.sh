# Recipe: Debian's Prometheus server, unpacked because installing its package would start it.
say "fetching Prometheus"
cd "$scratch" || exit
{ apt-get download prometheus || { apt-get update && apt-get download prometheus; }; } >log 2>&1 ||
  fail "cannot download Prometheus: $(tail -n 1 log)"
dpkg -x prometheus*.deb unpacked
mv unpacked/usr/bin/prometheus "$staging"
