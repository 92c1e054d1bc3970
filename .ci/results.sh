# shellcheck shell=bash
# Runs the checks, and records their results.

results=target/ci/results

begin_results() {
  mkdir -p target/ci
  : >"$results"
}

has_passed() {
  ! grep -q '^failed ' "$results"
}

# check NAME COMMAND...: runs the command, and records whether it passed.
check() {
  local name=$1 started=$SECONDS result=passed
  shift
  printf '\n=== %s: %s\n' "$name" "$*"
  "$@" 2>&1 | tee "target/ci/$name.log" || result=failed
  echo "$result $name ($((SECONDS - started)) s)" | tee -a "$results"
}

# skip NAME REASON
skip() {
  if [ -n "$STRICT" ]; then
    check "$1" refuse_to_skip "$2"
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
