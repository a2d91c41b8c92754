# The conda-forge packages pinned in .ci/tools/conda-packages.txt.

conda_pin() { # NAME
  grep "^$1 " "$root/.ci/tools/conda-packages.txt" || fail "$1 is not listed in .ci/tools/conda-packages.txt"
}

conda_version() { conda_pin "$1" | cut -d ' ' -f 2; }

conda_supports_host() { [[ $(uname -m) == x86_64 ]]; }

# Downloads, verifies and unpacks one package, without its dependencies.
conda_extract() { # NAME DIRECTORY
  local requirements=$root/.ci/tools/conda-client.txt client pin
  client=$cache/tools/conda-client-$(digest <"$requirements")
  install_once "$client" bin/python venv "$requirements"
  read -ra pin < <(conda_pin "$1")
  "$client/bin/python" "$root/.ci/dev/conda_extract.py" "${pin[@]}" "$2"
}
