# The files that the tarball and the Debian package share, laid out as below /usr/local.

source .ci/dev/lint-scripts.sh
source .ci/dev/manual.sh

stage_files() { # BINARY PREFIX
  local whisp=$2/bin/whisp share=$2/share
  mkdir -p "$2/bin" "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  strip --remove-section=.comment -o "$whisp" "$1"
  chmod 755 "$whisp"

  "$whisp" man --out-dir "$share/man/man1" >/dev/null
  gzip -9n "$share"/man/man1/*
  "$whisp" completions bash >"$share/bash-completion/completions/whisp"
  "$whisp" completions zsh >"$share/zsh/site-functions/_whisp"
  "$whisp" completions fish >"$share/fish/vendor_completions.d/whisp.fish"

  install -D -m 644 -t "$2/lib/systemd/system" deploy/systemd/whisp.service
  install -D -m 644 -t "$2/lib/udev/rules.d" deploy/udev/59-whisp.rules
  install -D -m 644 -t "$share/whisp" deploy/systemd/{whisp.toml,unprivileged.conf} node/whisp.example.toml
  install -D -m 644 -t "$share/whisp/apparmor" deploy/apparmor/{whisp,whisp-signals}
  install -D -m 644 -t "$share/whisp/schemas" docs/schemas/*.json
  sed -i 's|^#:schema /usr/|&local/|' "$share"/whisp/*.toml
  install -D -m 644 -t "$share/whisp/monitoring" deploy/monitoring/{alerts.yml,alerts.test.yml,grafana.json,prometheus.yml}
  # Not in share/doc, which minimal Debian and Ubuntu images leave out.
  copy_tracked_files examples "$share/whisp"
  stage_manual "$share/doc/whisp/docs"
  chmod -R u=rwX,go=rX "$share/doc/whisp/docs"
  build_manual "$share/doc/whisp/html"
  install -m 644 -t "$share/doc/whisp" README.md LICENSE
  third_party_licenses "Whisp contains these crates. The dashboard lists its libraries at /dashboard/licenses.txt." \
    | gzip -9n >"$share/doc/whisp/third-party-licenses.txt.gz"
}

# Packs $scratch/NAME reproducibly into $scratch/out.
write_tarball() { # NAME GZIP_LEVEL
  tar -C "$scratch" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$1" \
    | gzip -n "-$2" >"$scratch/out/$1.tar.gz"
}

# Copies DIRECTORY without hidden files and those that Git ignores, which may hold a developer's secrets.
copy_tracked_files() { # DIRECTORY DESTINATION
  select_files "^$1/" '/\.'
  mkdir -p "$2"
  cp --parents -t "$2" "${files[@]}"
  chmod -R u=rwX,go=rX "$2/$1"
}

# Lists the crates in the binary, then their licence files and those of the C libraries that they bundle.
third_party_licenses() { # INTRODUCTION [CARGO_TREE_OPTION...]
  local crates name checksum file texts sources=()
  local -A first_with
  crates=$(cargo tree --locked --quiet -p whisp -e normal,no-proc-macro --prefix none --no-dedupe -f '{p}: {l}' "${@:2}" \
    | grep -vF " ($root" | LC_ALL=C sort -u)
  printf '%s\n\n%s\n' "$1" "$crates"
  shopt -s nullglob
  while read -r name; do
    sources+=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name"/)
  done < <(sed 's/:.*//; s/ v/-/' <<<"$crates")
  ((${#sources[@]} > 0)) || fail "the crates' sources are not in ${CARGO_HOME:-$HOME/.cargo}/registry; run cargo fetch"
  texts=$(find "${sources[@]}" -maxdepth 4 -type f \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) \
    ! -name '*.rs' -exec sha256sum {} + | LC_ALL=C sort -k 2)
  while read -r checksum file; do
    name=${file#*/registry/src/*/}
    if [[ -n ${first_with[$checksum]:-} ]]; then
      printf '\n==== %s: the same as %s\n' "$name" "${first_with[$checksum]}"
    else
      first_with[$checksum]=$name
      printf '\n==== %s\n\n%s\n' "$name" "$(<"$file")"
    fi
  done <<<"$texts"
}
