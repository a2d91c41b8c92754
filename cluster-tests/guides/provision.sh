# shellcheck shell=bash
# provision.sh NAME: prepares a new Debian machine for the guides.

hostname "$1"
chmod -R a+rX /mnt
chmod 777 /mnt

# These entries stand in for the DNS records.
cat >/etc/hosts <<END
127.0.0.1 localhost $1 node1
203.0.113.1 whisp.example.com fn.example.com www.example.com hello.example.app shop.example.app shop.apps.example.com
END

# The recommended compilers take most of an installation's time, and the package tests cover them.
echo 'APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/no-recommends
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/no-sync

install -D -m 644 /mnt/acme-root.pem /usr/local/share/ca-certificates/pebble.crt
if command -v update-ca-certificates; then update-ca-certificates; fi

# The machine cannot reach conda-forge.
systemctl set-environment WHISP_TOOLCHAINS_DOWNLOAD=false
echo WHISP_TOOLCHAINS_DOWNLOAD=false >>/etc/environment
echo 'Defaults env_keep += WHISP_TOOLCHAINS_DOWNLOAD' >/etc/sudoers.d/toolchains
