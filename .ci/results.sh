# shellcheck shell=bash
# Runs the checks, and records their results.

results=target/ci/results

# Sets PROGRESS to a directory with a file for each check that has passed on this commit, with these options.
begin_results() {
  inputs=$(hash_inputs)
  PROGRESS=$PWD/target/ci/progress/${inputs:-uncommitted}
  if [ -n "$RESUME" ] && [ -z "$inputs" ]; then
    echo "--resume needs a Git checkout without changes. Commit or stash them." >&2
    exit 2
  fi
  mkdir -p "$PROGRESS"
  : >"$results"
}

# Prints nothing if the checkout has changes.
hash_inputs() {
  local changes
  changes=$(git status --porcelain 2>/dev/null) && [ -z "$changes" ] || return 0
  { git rev-parse HEAD && echo "$SETTINGS"; } | sha256sum | cut -c1-16
}

has_passed() {
  ! grep -q '^failed ' "$results"
}

# check NAME COMMAND...: runs the command, and records whether it passed.
check() {
  local name=$1 log=target/ci/$1.log started=$SECONDS result=passed skipped
  shift
  if [ -n "$RESUME" ] && [ -f "$PROGRESS/$name" ]; then
    echo "passed $name ($(<"$PROGRESS/$name") s, in an earlier run)" | tee -a "$results"
    return
  fi
  rm -f "$PROGRESS/$name"
  printf '\n=== %s: %s\n' "$name" "$*"
  "$@" 2>&1 | tee "$log" || result=failed
  # A test prints this if the machine lacks something (see tests/support/skip.rs).
  skipped=$(sed -n "/SKIPPED: /{s/SKIPPED: //; s/  */ /g; s/^/skipped $name: /p}" "$log")
  if [ -n "$skipped" ]; then
    echo "$skipped" >>"$results"
    [ -z "$STRICT" ] || { echo "error: --strict does not allow skipping a test" | tee -a "$log"; result=failed; }
  elif [ "$result" = passed ] && is_checkout_unchanged; then
    echo $((SECONDS - started)) >"$PROGRESS/$name"
  fi
  echo "$result $name ($((SECONDS - started)) s)" | tee -a "$results"
}

# check_build NAME COMMAND...: for a check of the programs or the image, which may be left over from another commit.
check_build() {
  local directory
  directory=$PROGRESS/$(cat "$WRAPPER_PROGRAM" "$MAIN_PROGRAM" "$IMAGE_ARCHIVE" 2>/dev/null | sha256sum | cut -c1-16)
  mkdir -p "$directory" && PROGRESS=$directory check "$@"
}

# check_again NAME COMMAND...: for a check that --resume must repeat, such as a build whose files later checks use.
check_again() {
  RESUME='' check "$@"
}

is_checkout_unchanged() {
  [ "$(hash_inputs)" = "$inputs" ]
}

# skip NAME REASON
skip() {
  if [ -n "$STRICT" ]; then
    check_again "$1" refuse_to_skip "$2"
    return
  fi
  printf '\n=== %s: skipped: %s\n' "$1" "$2"
  echo "skipped $1: $2" >>"$results"
}

refuse_to_skip() {
  echo "error: --strict does not allow skipping this step: $1" >&2
  return 1
}

print_summary() {
  printf '\n=== in %d s on %s, %s, %s processors\n' "$SECONDS" "$(rustc --version)" "$(uname -sr)" "$(nproc)"
  # Repeats the failures, for readers who only see the end of the output.
  sed -n 's/^failed \([a-z0-9_.]*\) .*/\1/p' "$results" | while read -r name; do
    printf '\n=== %s failed:\n' "$name"
    grep -A4 -E '^(---- |error)|panicked at' "target/ci/$name.log" | cut -c1-600 | head -60
  done
  sort -s -k1,1r "$results" | sed 's/^\([a-z]*\) /\1: /'
}
