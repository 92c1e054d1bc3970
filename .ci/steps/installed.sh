# shellcheck shell=bash

step_installed() {
  check installed install_and_run_demo
}

install_and_run_demo() (
  local root=$PWD/target/ci/installed sources
  rm -rf "$root" && mkdir -p "$root/empty" && cargo package --quiet --locked --no-verify || return 1
  tar -xf target/package/dkron-ha-*.crate -C "$root" || return 1
  sources=(--path="$(echo "$root"/dkron-ha-*)")
  # Cargo cannot install from a shallow clone.
  [ "$(git rev-parse --is-shallow-repository)" != false ] || sources+=(--git="file://$PWD")
  for source in "${sources[@]}"; do
    # A debug build in the usual directory shares its compiled dependencies with the other steps.
    cargo install --quiet --locked --debug --force --target-dir target --root "$root" "$source" &&
      (cd "$root/empty" && ../bin/dkron-ha demo >/dev/null) || return 1
    echo "$source: the demo runs in an empty directory"
  done
)
