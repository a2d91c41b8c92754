# Recipe: a tool whose conda-forge package is unavailable. Argument: NAME

if [[ $1 == cargo-* || $1 == lychee || $1 == mdbook ]]; then
  say "compiling $1 instead, which takes several minutes"
  cargo install --quiet --locked "$1" --version "$(conda_version "$1")" --root "$staging" --target-dir "$scratch/target"
elif [[ $1 == actionlint ]]; then
  say "compiling $1 instead"
  require_packages golang-go
  GOBIN=$staging/bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$(conda_version "$1")"
else
  say "using the distribution's $1 instead"
  require_packages "$1"
  mkdir "$staging/bin"
  ln -s "$(command -v "$1")" "$staging/bin/$1"
fi
