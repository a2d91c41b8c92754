# shellcheck shell=bash
# Settings and API calls that the example scripts share. The defaults match `./dev run`.

: "${WHISP_HOST:=http://127.0.0.1:3233}"
: "${WHISP_AUTH:=23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP}"

fail() {
  echo "$*" >&2
  exit 1
}

command -v jq >/dev/null || fail "the examples need jq; on Debian: sudo apt-get install jq"

# Calls the API in the key's namespace and prints the response body.
# Fails unless the status is 2xx or ALSO_EXPECTED.
api() { # METHOD PATH [JSON] [ALSO_EXPECTED]
  local response status
  response=$(curl -sS -u "$WHISP_AUTH" -X "$1" "$WHISP_HOST/api/v1/namespaces/_/$2" \
    -H 'Content-Type: application/json' ${3:+--data-binary "$3"} -w '%{http_code}') \
    || fail "no response from $WHISP_HOST; is ./dev run running?"
  status=${response: -3}
  [[ $status == 2?? || $status == "${4:-}" ]] || fail "$1 $2 failed with status $status: ${response%???}"
  echo "${response%???}"
}

# Creates or replaces an entity.
put() { # PATH JSON
  api PUT "$1?overwrite=true" "$2" >/dev/null
}

# Creates or replaces an action from a source file. FIELDS is a JSON object with further fields of the action.
put_action() { # NAME KIND FILE [FIELDS]
  local action
  action=$(jq -n --arg kind "$2" --rawfile code "$3" --argjson fields "${4:-null}" \
    '{exec: {kind: $kind, code: $code}} + $fields')
  put "actions/$1" "$action"
}

# Invokes an action and prints its activation record. An action that returns an error has status 502.
invoke() { # NAME JSON
  api POST "actions/$1?blocking=true" "$2" 502
}

# Prints an activation record. Records are stored asynchronously, so this polls for up to 30 s.
await_record() { # ACTIVATION_ID
  local record deadline=$((SECONDS + 30))
  while ((SECONDS < deadline)); do
    record=$(api GET "activations/$1" '' 404) || exit
    jq -e 'select(.activationId)' <<<"$record" && return
    sleep 0.1
  done
  fail "activation $1 has no record after 30 s"
}

# Prints the name and status of each step in the record of a sequence or conductor, whose logs are activation IDs.
print_steps() { # RECORD
  local id
  for id in $(jq -r '.logs[]' <<<"$1"); do
    await_record "$id" | jq -r '"  \(.name): \(.response.status)"'
  done
}
