# Checks that this user may create the namespaces in which a node runs functions.

# What check_sandbox has found missing, or empty.
sandbox_lacks=''

# Reports to host.sh, with add_problem or REPORTER. BINARY is the absolute path of the program that will create them.
check_sandbox() { # BINARY [REPORTER]
  local error
  if can_create_namespaces >/dev/null 2>&1; then return 0; fi # Root needs neither a user namespace nor pasta.
  error=$(can_create_namespaces --user --map-root-user 2>&1) || report_refused_namespaces "$1" "${2:-add_problem}" "$error"
  if ! has_package passt; then
    add_pasta_note
  elif ! can_open_tun; then
    sandbox_lacks=${sandbox_lacks:-a network}
    add_note "Optional: without access to /dev/net/tun, functions have no network:" "sudo chmod 666 /dev/net/tun"
  fi
}

can_open_tun() { [[ -r /dev/net/tun && -w /dev/net/tun ]]; }

can_create_namespaces() { # [UNSHARE_OPTION...]
  unshare "$@" --mount --net --pid --fork mount -t proc proc /proc
}

report_refused_namespaces() { # BINARY REPORTER ERROR
  local settings=()
  [[ $(kernel_setting kernel/unprivileged_userns_clone) != 0 ]] || settings+=(kernel.unprivileged_userns_clone=1)
  [[ $(kernel_setting user/max_user_namespaces) != 0 ]] || settings+=(user.max_user_namespaces=65536)
  if [[ $(kernel_setting kernel/apparmor_restrict_unprivileged_userns) == 1 ]]; then
    # A profile for the binary allows it what `unshare` was denied.
    if ((${#settings[@]} == 0)) && grep -qsF "$1" /etc/apparmor.d/*; then return 0; fi
    settings+=(kernel.apparmor_restrict_unprivileged_userns=0)
  fi
  sandbox_lacks=namespaces
  if ((${#settings[@]} > 0)); then
    "$2" "Functions run in user namespaces, which only root can allow here. This allows them for all users until the next
  boot; docs/operate/hosts.md#apparmor has a narrower way for Ubuntu:" "sudo sysctl -w ${settings[*]}"
  else
    "$2" "Functions run in namespaces, which are refused here (${3%%$'\n'*}).
  A container needs --privileged or the options in docs/operate/run-in-docker.md#privileges."
  fi
}

# Prints nothing if the kernel lacks the setting.
kernel_setting() { cat "/proc/sys/$1" 2>/dev/null || true; } # PATH_BELOW_PROC_SYS

add_pasta_note() {
  sandbox_lacks=${sandbox_lacks:-a network}
  if [[ -n $(candidate_version passt) ]]; then
    add_note "Optional: without passt, functions have no network:" "$(install_command passt)"
  else
    add_note "Optional: without passt (https://passt.top), functions have no network."
  fi
}
