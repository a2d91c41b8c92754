# Recipe: packages/, an APT source with Debian 13's versions of what debian-root has once the package is installed.

require_packages mmdebstrap dpkg-dev debian-archive-keyring
say "downloading the upgrade to Debian 13 for the package tests"

base=apt,systemd,systemd-sysv,dbus,sudo,curl
for_whisp=ca-certificates,e2fsprogs,g++,git,iptables,make,nodejs,npm,python3,python3-dev,python3-venv

# Nothing is installed: the variant only downloads and unpacks.
# shellcheck disable=SC2016 # mmdebstrap passes the tree to its hooks as $1.
unshare --mount mmdebstrap --quiet --variant=extract --include='?essential' --include='?priority(required)' \
  --include="$base,$for_whisp" --extract-hook="mkdir '$staging/packages'" \
  --extract-hook='cp "$1"/var/cache/apt/archives/*.deb '"'$staging/packages'" trixie /dev/null
(cd "$staging/packages" && dpkg-scanpackages . >Packages 2>/dev/null)
