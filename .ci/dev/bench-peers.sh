# The programs that only the benchmarks compare Whisp with. Each is optional: the report names those that are missing.

use_nginx() {
  install_nginx || say "continuing without nginx"
  PATH=$PATH:$nginx_directory/usr/sbin
}

use_current_etcd() {
  local directory
  directory=$cache/tools/etcd-current-$(digest <.ci/tools/etcd/go.sum)
  install_once "$directory" etcd-current etcd-current || say "continuing without a current etcd"
  prepend_path "$directory"
}

# The native program goes on the path, because the package's `workerd` command is a Node.js wrapper around it.
use_workerd() {
  local directory native=node_modules/@cloudflare/workerd-linux-64/bin
  [[ $(uname -m) != aarch64 ]] || native=node_modules/@cloudflare/workerd-linux-arm64/bin
  directory=$cache/tools/workerd-$(digest <.ci/tools/workerd/package-lock.json)
  install_once "$directory" "$native/workerd" npm .ci/tools/workerd workerd || say "continuing without workerd"
  prepend_path "$directory/$native"
}

use_restate() {
  local directory native=node_modules/@restatedev/restate-server-linux-x64/bin
  [[ $(uname -m) != aarch64 ]] || native=node_modules/@restatedev/restate-server-linux-arm64/bin
  directory=$cache/tools/restate-$(digest <.ci/tools/restate/package-lock.json)
  install_once "$directory" "$native/restate-server" npm .ci/tools/restate Restate || say "continuing without Restate"
  prepend_path "$directory/$native"
}

use_caddy() {
  local directory
  directory=$(tool_directory caddy)
  install_once "$directory" bin/caddy tool-prebuilt caddy || say "continuing without Caddy"
  prepend_path "$directory/bin"
}

# Its Python stays off the path, where the node would find it.
use_dask() {
  local directory
  directory=$cache/tools/dask-$(digest <.ci/tools/dask.txt)
  install_once "$directory" bin/dask venv "$root/.ci/tools/dask.txt"
  export DASK_PYTHON=$directory/bin/python
}
