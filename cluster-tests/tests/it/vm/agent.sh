#!/bin/sh
# Runs in the virtual machine, on a serial port. Each input line is a shell script in base64, and is answered by a line
# with its exit status and its output in base64.

stty raw -echo
echo ready
while read -r script; do
  output=$(sh -ec "$(echo "$script" | base64 -d)" 2>&1 </dev/null)
  echo "$? $(printf %s "$output" | base64 -w 0)"
done
