# Steps that run in the background, such as downloads beside the compiler. None outlives ./dev.

declare -A job_pids=()
temporary_directory=''
trap stop_jobs EXIT

# Sets $temporary_directory, which is removed on exit.
use_temporary_directory() {
  [[ -n $temporary_directory ]] || temporary_directory=$(mktemp -d)
}

# Never call this in a condition: bash would then ignore `set -e` inside the job.
start_job() { # NAME COMMAND...
  use_temporary_directory
  # Its own process group lets stop_jobs reach the programs that it has started.
  set -m
  run_job "$@" </dev/null 9>&- &
  job_pids[$1]=$!
  set +m
}

run_job() { # NAME COMMAND...
  local started=$SECONDS status
  set +e
  (
    set -e
    "${@:2}"
  )
  status=$?
  echo $((SECONDS - started)) >"$temporary_directory/$1.seconds"
  return "$status"
}

has_job() { [[ -n ${job_pids[$1]:-} ]]; } # NAME

# Returns the job's exit status, or 0 if it has been awaited already.
await_job() { # NAME
  local status=0
  has_job "$1" || return 0
  wait "${job_pids[$1]}" || status=$?
  unset "job_pids[$1]"
  return "$status"
}

job_seconds() { cat "$temporary_directory/$1.seconds"; } # NAME

stop_jobs() {
  local pid
  for pid in "${job_pids[@]}"; do
    kill -- "-$pid" 2>/dev/null || true
    wait "$pid" 2>/dev/null || true
  done
  [[ -z $temporary_directory ]] || rm -rf "$temporary_directory"
}

# Prints the command's output only once it has ended, so that the output of concurrent jobs does not interleave.
buffered() { # COMMAND...
  local log status
  log=$(mktemp -p "$temporary_directory")
  set +e
  (
    set -e
    "$@"
  ) >"$log" 2>&1
  status=$?
  cat "$log" >&2
  return "$status"
}
