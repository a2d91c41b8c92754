# Recipe: Debian's nginx, unpacked because installing the package would start a service.

say "fetching nginx"
cd "$scratch" || exit
{ apt-get download nginx || { apt-get update && apt-get download nginx; }; } >log 2>&1 ||
  fail "cannot download nginx: $(tail -n 1 log)"
dpkg -x nginx_*.deb "$staging"
