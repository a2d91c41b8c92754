# Runs the steps of a command and reports each one's result and duration.

phase_results=()
failed_phases=0

# Records a failure and continues. Never call this in a condition: bash would then ignore `set -e` inside the phase.
phase() { # NAME COMMAND...
  local started=$SECONDS status
  say "$1"
  set +e
  (
    set -e
    exec 9>&- # A process that outlives its test must not keep the target directory locked.
    "${@:2}"
  )
  status=$?
  set -e
  record_status "$1" $((SECONDS - started)) "$status"
}

# Records the result of a background job, unless that has been done.
await_phase() { # JOB
  local status=0
  has_job "$1" || return 0
  await_job "$1" || status=$?
  record_status "$1" "$(job_seconds "$1")" "$status"
}

record_status() { # NAME SECONDS EXIT_STATUS
  local result=ok
  (($3 == 0)) || result=FAILED failed_phases=$((failed_phases + 1))
  record_phase "$1" "$2" "$result"
}

record_phase() { # NAME SECONDS RESULT
  phase_results+=("$(printf '  %-22s %5d s  %s' "$@")")
}

stop_if_failed() { ((failed_phases == 0)) || report_and_exit; }

report_and_exit() {
  local result=ok
  ((failed_phases == 0)) || result=FAILED
  record_phase total "$SECONDS" "$result"
  printf '%s\n' '' "${phase_results[@]}" >&2
  exit $((failed_phases > 0))
}
