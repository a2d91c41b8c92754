# Debian packages.

# Needed to download the prebuilt RocksDB and link it statically.
prebuilt_rocksdb_packages=(python3-venv libsnappy-dev libzstd-dev zlib1g-dev)
# Installing these starts a service. The tests start their own instances.
service_packages=(docker-registry haproxy keepalived mosquitto postgresql redis-server)

# Looks for what the package provides before asking dpkg, so other distributions work too.
has_package() { # NAME
  case $1 in
    binutils) have strip ;;
    ca-certificates) [[ -d /etc/ssl/certs ]] && have curl ;;
    debian-archive-keyring) [[ -f /usr/share/keyrings/debian-archive-keyring.gpg ]] ;;
    default-jdk-headless) have javac ;;
    default-jre-headless) have java ;;
    docker.io) have dockerd || docker_is_running ;;
    dpkg-dev) have dpkg-shlibdeps ;;
    e2fsprogs) PATH=$PATH:/usr/sbin:/sbin have mkfs.ext4 ;;
    gcc-mingw-w64-x86-64-win32) have x86_64-w64-mingw32-gcc ;;
    golang-go) have go ;;
    iproute2) have ip ;;
    libclang-dev) has_libclang ;;
    libfaketime) compgen -G '/usr/lib/*/faketime' >/dev/null || compgen -G '/usr/lib*/faketime' >/dev/null ;;
    libsnappy-dev) [[ -f $(static_library snappy) ]] ;;
    libssl-dev) pkg-config --exists openssl 2>/dev/null ;;
    libzstd-dev) [[ -f $(static_library zstd) ]] ;;
    linux-perf) have perf ;;
    man-db) have lexgrog ;;
    maven) have mvn ;;
    mosquitto-clients) have mosquitto_pub ;;
    musl-tools) have musl-gcc ;;
    nftables) have nft ;;
    nghttp2-client) have nghttp ;;
    nodejs) have node ;;
    passt) have pasta ;;
    php-cli) have php ;;
    postgresql) have initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ;;
    procps) have ps ;;
    python3-venv) python3 -c 'import ensurepip' 2>/dev/null ;;
    qemu-system-x86) have qemu-system-x86_64 ;;
    systemd-container) have systemd-nspawn ;;
    tinyproxy-bin) have tinyproxy ;;
    tzdata) [[ -e /usr/share/zoneinfo/UTC ]] ;;
    wine64) have wine64 || [[ -x /usr/lib/wine/wine64 ]] ;;
    xz-utils) have xz ;;
    zlib1g-dev) [[ -f $(static_library z) ]] ;;
    *) have "$1" || [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$1" 2>/dev/null) == installed ]] ;;
  esac
}

# The pattern excludes libclang-cpp, a different library that many packages install.
has_libclang() {
  compgen -G '/usr/lib/llvm-*/lib/libclang[.-][0-9s]*' >/dev/null \
    || ldconfig -p 2>/dev/null | grep 'libclang[.-][0-9s]' >/dev/null
}

static_library() { g++ -print-file-name="lib$1.a" 2>/dev/null; }

missing_packages() { # NAME...
  local package
  for package; do has_package "$package" || echo "$package"; done
}

has_packages() { [[ -z $(missing_packages "$@") ]]; } # NAME...

can_install_packages() { ((EUID == 0)) && have apt-get; }

install_command() { echo "sudo apt-get update && sudo apt-get install -y $*"; } # NAME...

# Prints "NAME VERSION" for each package that APT can install.
candidates() { # NAME...
  have apt-cache || return 0
  LC_ALL=C apt-cache policy "$@" 2>/dev/null |
    awk '/^[^ ]/ { sub(/:$/, ""); name = $0 } $1 == "Candidate:" && $2 != "(none)" { print name, $2 }'
}

candidate_version() { candidates "$1" | awk -v name="$1" '$1 == name { print $2 }'; } # NAME

# Installs missing packages as root; tells other users how to.
require_packages() { # NAME...
  local missing
  mapfile -t missing < <(missing_packages "$@" | sort -u)
  ((${#missing[@]} > 0)) || return 0
  have apt-get || fail "install the equivalents of these Debian packages and try again: ${missing[*]}"
  can_install_packages || fail "packages are missing; install them and try again: $(install_command "${missing[@]}")"
  with_package_lock install_packages all "${missing[@]}"
}

# As root, installs those missing packages that the distribution has. Fails only if that fails.
try_packages() { # NAME...
  if ! can_install_packages || has_packages "$@"; then return 0; fi
  with_package_lock install_packages available "$@"
}

# `apt-get update` fails instead of waiting for another.
with_package_lock() ( # COMMAND...
  mkdir -p "$cache"
  exec 9>"$cache/packages.lock"
  flock 9
  "$@"
)

install_packages() { # all|available NAME...
  local missing
  mapfile -t missing < <(missing_packages "${@:2}") # The previous lock holder may have installed them.
  ((${#missing[@]} > 0)) || return 0
  say "installing ${missing[*]}"
  run_apt update
  if [[ $1 == available ]]; then
    mapfile -t missing < <(candidates "${missing[@]}" | cut -d ' ' -f 1 | grep -Fx "${missing[@]/#/-e}")
    ((${#missing[@]} > 0)) || return 0
  fi
  run_apt install -y --no-install-recommends "${missing[@]}"
  disable_services "${missing[@]}"
}

run_apt() { # ARGUMENT...
  local output
  output=$(DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 "$@" 2>&1 9>&-) ||
    fail "apt-get $* failed:"$'\n'"$output"
}

disable_services() { # NEW_PACKAGE...
  local package PATH=$PATH:/usr/sbin:/sbin
  for package; do
    [[ " ${service_packages[*]} " == *" $package "* ]] || continue
    invoke-rc.d --quiet "$package" stop >/dev/null
    update-rc.d "$package" disable
  done
}
