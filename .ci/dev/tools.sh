# Pinned development tools. Each function installs a tool on first use and makes it available.

use_tool() { # NAME, as in .ci/tools/conda-packages.txt
  local directory
  directory=$(tool_directory "$1")
  install_once "$directory" "bin/$1" tool-prebuilt "$1" || install_once "$directory" "bin/$1" tool-fallback "$1"
  prepend_path "$directory/bin"
}

tool_directory() { echo "$cache/tools/$1-$(conda_pin "$1" | digest)"; }

# Sets $python_tools to a virtual environment with ruff, mypy and the packages that checked files import.
use_python_tools() {
  local requirements=("$root"/.ci/tools/{python-lint,conda-client}.txt)
  python_tools=$cache/tools/python-lint-$(cat "${requirements[@]}" | digest)
  install_once "$python_tools" bin/python venv "${requirements[@]}"
}

# Sets $node_tools to a directory whose node_modules has ESLint and tsc.
use_node_tools() {
  node_tools=$cache/tools/node-lint-$(digest <.ci/tools/package-lock.json)
  install_once "$node_tools" node_modules/.bin/eslint npm
}

# Optional: benchmarks and chaos runs compare Whisp with etcd.
use_etcd() {
  ! have etcd || return 0
  install_once "$cache/tools/etcd" usr/bin/etcd etcd || say "continuing without etcd"
  PATH=$PATH:$cache/tools/etcd/usr/bin
}

# Benchmarks compare Whisp with nginx, and a test runs the manual's configuration.
nginx_directory=$cache/tools/nginx

install_nginx() {
  if have nginx || ! have apt-get; then return 0; fi
  with_package_lock install_once "$nginx_directory" usr/sbin/nginx nginx
}
