# shellcheck shell=bash

step_reproducible() {
  [ -x "$WRAPPER_PROGRAM" ] || { skip reproducible "the step 'programs' has not built the programs"; return; }
  check_build reproducible build_wrapper_elsewhere
}

# Building the main program twice would take too long.
build_wrapper_elsewhere() {
  local elsewhere=target/ci/elsewhere
  # The second directory keeps its build cache between runs.
  mkdir -p "$elsewhere"
  find "$elsewhere" -mindepth 1 -maxdepth 1 ! -name target -exec rm -rf {} +
  git ls-files -z | tar -c --null -T - | tar -x -C "$elsewhere"
  (cd "$elsewhere" && image/compile amd64 dkron-ha-init) && cmp "$WRAPPER_PROGRAM" "$elsewhere/$WRAPPER_PROGRAM" || return 1
  echo "$WRAPPER_PROGRAM: the same bytes in two directories, $(sha256sum <"$WRAPPER_PROGRAM")"
}
