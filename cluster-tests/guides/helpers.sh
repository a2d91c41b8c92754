# shellcheck shell=bash
# Functions for the scripts in this folder's TOML files. $TEXT is the current command or block of the page.

# Runs the page's command.
page() { eval "$TEXT"; }

# Runs the page's command with a placeholder filled in.
page_with() { # PLACEHOLDER VALUE
  eval "${TEXT//"$1"/"$2"}"
}

# Saves the page's block, or CONTENTS.
save() { # FILE [CONTENTS]
  mkdir -p "$(dirname "$1")"
  printf '%s\n' "${2-$TEXT}" >"$1"
}

# Continues in a new, empty folder.
new_folder() { cd "$(mktemp -d "$HOME/project-XXXX")" || return; }

prints() { # PATTERN COMMAND...
  local output status=0
  output=$("${@:2}" 2>&1) || status=$?
  echo "$output"
  ((status == 0)) && grep -Eq -- "$1" <<<"$output"
}

fails_with() { # PATTERN COMMAND...
  local output status=0
  output=$("${@:2}" 2>&1) || status=$?
  echo "$output"
  ((status != 0)) && grep -Eq -- "$1" <<<"$output"
}

# Waits for something that happens in the background.
eventually() { # COMMAND...
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then
      "$@"
      return
    fi
    sleep 0.2
  done
}

# Runs the page's command, which does not end by itself, until it has printed PATTERN.
page_until() { # PATTERN
  local log status=0
  log=$(mktemp)
  timeout 90 bash -c "$TEXT" >"$log" 2>&1 &
  eventually prints "$1" cat "$log" || status=$?
  kill $!
  wait $! || true
  return "$status"
}

# Creates actions that return their arguments. The source is hello.js.
actions() { # NAME...
  local name
  save hello.js 'function main(args) { console.log("order 17"); return args; }'
  for name; do whisp action update "$name" hello.js; done
}

# Saves a server whose answer is long enough to be compressed.
server() { # [FILE]
  save "${1:-server.js}" 'import("node:http").then((http) => http.createServer((request, response) => {
    console.log(request.method, request.url);
    response.setHeader("content-type", "text/plain").end(("Hello " + request.url).padEnd(2000));
  }).listen(process.env.PORT));'
}

# Deploys the app `shop` from the current folder, with a worker process that is not started.
shop() { # [FLAG...]
  server
  save Procfile $'web: node server.js\nworker: echo working && exec sleep 600'
  whisp app deploy shop "$@"
}

serves() { # APP PATTERN
  prints "$2" curl --silent --show-error --fail "${HOST/127.0.0.1/$1.localhost}/"
}

# Runs the page's command while a rollout of `shop` is in its release command.
page_during_rollout() {
  local log
  log=$(mktemp)
  whisp app deploy shop --release 'echo migrating && exec sleep 90' >"$log" 2>&1 &
  eventually prints releasing whisp app list
  page
  if wait $!; then return 1; fi
  prints cancelled cat "$log"
}

# Whether TRIGGER has fired with the page's JSON block. The values at the jq paths VARYING may differ.
fired() { # TRIGGER [VARYING]
  whisp activation list "$1" --full --json | jq --exit-status --argjson shown "$TEXT" \
    "def stable: (${2:-empty}) |= type; any(.[].response.result | debug; stable == (\$shown | stable))"
}

# Builds an executable jar with a server.
server_jar() { # FILE
  local classes
  classes=$(mktemp -d)
  save "$classes/Shop.java" 'public class Shop { public static void main(String[] arguments) throws Exception {
    var address = new java.net.InetSocketAddress(Integer.parseInt(System.getenv("PORT")));
    com.sun.net.httpserver.HttpServer.create(address, 0).start();
  } }'
  javac "$classes/Shop.java"
  mkdir -p "$(dirname "$1")"
  jar --create --file "$1" --main-class Shop -C "$classes" Shop.class
}
