# Debian packages and the Rust toolchain.

# Needed to download the prebuilt RocksDB and link it statically.
prebuilt_rocksdb_packages=(python3-venv libsnappy-dev libzstd-dev zlib1g-dev)

# Looks for what the package provides instead of asking dpkg, so other distributions work too.
has_package() { # NAME
  case $1 in
    binutils) have strip ;;
    ca-certificates) [[ -d /etc/ssl/certs ]] && have curl ;;
    debian-archive-keyring) [[ -f /usr/share/keyrings/debian-archive-keyring.gpg ]] ;;
    default-jdk-headless) have javac ;;
    default-jre-headless) have java ;;
    docker.io) have dockerd ;;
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
    nodejs) have node ;;
    passt) have pasta ;;
    php-cli) have php ;;
    postgresql) have initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ;;
    procps) have ps ;;
    python3-venv) python3 -c 'import ensurepip' 2>/dev/null ;;
    systemd-container) have systemd-nspawn ;;
    tzdata) [[ -e /usr/share/zoneinfo/UTC ]] ;;
    wine64) have wine64 || [[ -x /usr/lib/wine/wine64 ]] ;;
    xz-utils) have xz ;;
    zlib1g-dev) [[ -f $(static_library z) ]] ;;
    *) have "$1" ;;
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

# Installs missing packages as root; tells other users how to.
require_packages() { # NAME...
  local missing output
  mapfile -t missing < <(missing_packages "$@" | sort -u)
  ((${#missing[@]} > 0)) || return 0
  have apt-get || fail "install the equivalents of these Debian packages and try again: ${missing[*]}"
  ((EUID == 0)) || fail "packages are missing; install them and try again: sudo apt-get install -y ${missing[*]}"
  say "installing ${missing[*]}"
  if ! output=$(apt-get update 2>&1 && DEBIAN_FRONTEND=noninteractive \
    apt-get -o DPkg::Lock::Timeout=600 install -y --no-install-recommends "${missing[@]}" 2>&1 9>&-); then
    echo "$output" >&2
    fail "apt-get could not install ${missing[*]}"
  fi
}

# Provides what building and running a node need, and the named packages.
require_toolchain() { # [PACKAGE...]
  local packages=(g++ make pkg-config libclang-dev libssl-dev zlib1g-dev curl ca-certificates iptables iproute2 passt python3 nodejs npm rsync "$@")
  # The optional packages are added so that a fresh machine needs only one apt-get command.
  [[ -z $(missing_packages "${packages[@]}") ]] || require_packages "${packages[@]}" "${prebuilt_rocksdb_packages[@]}"
  # A shell opened before rustup was installed lacks its directory.
  have cargo || PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
  have cargo || fail "no Rust toolchain found: see https://rustup.rs, then try again"
}

require_rust_component() { # COMPONENT CARGO_SUBCOMMAND
  ! cargo "$2" --version >/dev/null 2>&1 || return 0
  have rustup || fail "this Rust toolchain has no $1; install it and try again"
  say "installing $1"
  rustup component add "$1"
}
