# The conda-forge packages pinned in .ci/tools/conda-packages.txt.

conda_pin() { # NAME
  grep "^$1 " "$root/.ci/tools/conda-packages.txt" || fail "$1 is not listed in .ci/tools/conda-packages.txt"
}

conda_version() { conda_pin "$1" | cut -d ' ' -f 2; }

conda_supports_host() { [[ $(uname -m) == x86_64 ]]; }

# Sets $conda_client to a virtual environment with the conda client library.
use_conda_client() {
  local requirements=$root/.ci/tools/conda-client.txt
  conda_client=$cache/tools/conda-client-$(digest <"$requirements")
  install_once "$conda_client" bin/python venv "$requirements"
}

# Downloads, verifies and unpacks one package, without its dependencies.
conda_extract() { # NAME DIRECTORY
  local pin
  use_conda_client
  read -ra pin < <(conda_pin "$1")
  "$conda_client/bin/python" "$root/.ci/dev/conda_extract.py" "${pin[@]}" "$2"
}
