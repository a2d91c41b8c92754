# The Docker engine for the Docker backend's tests.

docker_is_running() {
  curl -sf --noproxy '*' -o /dev/null --max-time 5 --unix-socket /var/run/docker.sock http://docker/_ping 2>/dev/null
}

# Needs root. The engine outlives ./dev. A failure is not fatal here, because the tests that need the engine report a skip.
start_docker() {
  local log=$cache/dockerd.log deadline=$((SECONDS + 60)) engine=''
  if docker_is_running; then return 0; fi
  if [[ -d /run/systemd/system ]]; then
    systemctl start docker || return 0
  else
    say "starting the Docker engine (log: $log)"
    mkdir -p "$cache"
    (cd / && PATH=$PATH:/usr/sbin:/sbin exec setsid dockerd </dev/null >"$log" 2>&1 9>&-) &
    engine=$!
  fi
  until docker_is_running; do
    if ((SECONDS >= deadline)) || { [[ -n $engine ]] && ! kill -0 "$engine" 2>/dev/null; }; then
      say "the Docker engine did not start: $(tail -n 1 "$log" 2>/dev/null || true)"
      return 0
    fi
    sleep 0.2
  done
}
