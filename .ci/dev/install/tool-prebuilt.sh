# Recipe: a single executable from conda-forge. Argument: NAME

conda_supports_host || fail "there is no prebuilt $1 for $(uname -m)"
say "installing $1 $(conda_version "$1")"
conda_extract "$1" "$scratch/package"
install -D "$scratch/package/bin/$1" "$staging/bin/$1"
"$staging/bin/$1" --version >/dev/null || fail "the prebuilt $1 does not run on this machine"
