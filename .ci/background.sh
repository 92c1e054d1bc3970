# shellcheck shell=bash
# Runs steps beside each other.

background_groups=()

# in_background LOG COMMAND...: the command gets its own process group, so that it can be stopped together with this script.
in_background() {
  set -m
  "${@:2}" >"$1" 2>&1 &
  set +m
  background_groups+=($!)
}

# wait_for_background LOG...
wait_for_background() {
  wait
  background_groups=()
  cat "$@"
}

stop_background() {
  for group in "${background_groups[@]}"; do kill -TERM -- "-$group" 2>/dev/null; done
}
