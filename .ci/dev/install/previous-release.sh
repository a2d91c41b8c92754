# Recipe: a debug build of whisp at COMMIT.

commit=$1
git -C "$root" cat-file -e "$commit^{commit}" 2>/dev/null ||
  fail "the upgrade tests need commit $commit: use a full clone, or run 'git fetch --unshallow'"
say "building whisp at commit ${commit:0:7} for the upgrade tests"

# -m dates the sources now. Cargo compares modification times, and would otherwise reuse artifacts of newer sources.
mkdir "$scratch/source"
git -C "$root" archive "$commit" | tar -x -m -C "$scratch/source"

# Reuse the compiled dependencies through a copy: a build in place would overwrite the current workspace's artifacts.
compiled=${CARGO_TARGET_DIR:-$root/target}/debug
mkdir -p "$scratch/target/debug/deps"
if [[ -d $compiled/deps ]]; then
  cp -a --reflink=auto "$compiled"/{.fingerprint,build} "$scratch/target/debug"
  find "$compiled/deps" \( -name '*.rlib' -o -name '*.rmeta' -o -name '*.so' -o -name '*.d' \) \
    -exec cp -a --reflink=auto -t "$scratch/target/debug/deps" {} +
fi

# The copies are reusable only with the same profile and features. The profiles are the end of Cargo.toml. --examples
# enables the features of the dev-dependencies, as the test build does.
cd "$scratch/source" || exit
sed -i '/^\[profile\./,$d' Cargo.toml
sed -n '/^\[profile\./,$p' "$root/Cargo.toml" >>Cargo.toml
CARGO_TARGET_DIR=$scratch/target CARGO_INCREMENTAL=0 cargo build --locked --workspace --bin whisp --examples
strip --strip-debug -o "$staging/whisp" "$scratch/target/debug/whisp"
