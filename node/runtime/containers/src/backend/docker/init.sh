#!/bin/sh
# The first process of a container that runs the shell command $1. A plain `sh -c` would ignore SIGTERM there.
# Passes the signal to the command and to each process that it leaves behind, and exits after the last of them.

terminate() {
    signalled=' '
    children=$!
    while [ -n "$children" ]; do
        for child in $children; do
            case $signalled in
                *" $child "*) ;;
                *) kill "$child" && signalled="$signalled$child " ;;
            esac
        done
        sleep 0.1 || sleep 1
        children=
        read -r children <"/proc/$$/task/$$/children"
    done
    exit 143
}

trap 'terminate 2>/dev/null' TERM
/bin/sh -c "$1" &
wait $!
