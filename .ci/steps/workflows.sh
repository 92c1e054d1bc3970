# shellcheck shell=bash

actionlint_version=1.7.12

step_workflows() {
  local root=$PWD/target/ci/actionlint
  local PATH=$PATH:$root/bin
  # actionlint also uses shellcheck, for the commands in the workflows.
  if has shellcheck || install_debian shellcheck; then
    check shellcheck shellcheck .ci/run .ci/figures .ci/*.sh .ci/steps/*.sh tests/compatibility/record tests/e2e/cluster/unoptimised-image \
      image/{assemble,release,released,sign} tests/image/{arm64,dockerfile,quick-start,signed-release}
  else
    skip shellcheck "shellcheck is not installed"
  fi
  if has actionlint || install_actionlint "$root"; then
    check workflows actionlint .github/workflows/*.yml
  else
    skip workflows "actionlint is not installed"
  fi
  check pinned_actions actions_are_pinned
  check nightly_steps workflow_runs nightly.yml "$(compgen -A function step_ | sed 's/^step_//') --nightly"
  check pull_request_steps workflow_runs pull-request.yml "$(sed -n '/^# Steps of the default run:$/,/^#$/s/^#   \([a-z_]*\) .*/\1/p' .ci/run)"
}

# The owner of an action can move its tags to other code, but cannot change a commit.
actions_are_pinned() {
  local unpinned
  unpinned=$(grep -rnE '^[^#]*\buses.? *:' .github/workflows |
    grep -vE '^[^ ]+ +(- )?uses: (\./[^ ]+|[^ @]+@[0-9a-f]{40} # v[0-9.]+)$')
  [ -n "$unpinned" ] || return 0
  printf '%s\n' "Pin these actions by commit, as in 'uses: OWNER/NAME@COMMIT # v1.2.3':" "$unpinned" >&2
  return 1
}

# install_actionlint DIRECTORY
install_actionlint() {
  { has micromamba && install_with micromamba create -q -y -p "$1" -c conda-forge "actionlint==$actionlint_version"; } ||
    { has go && install_with env GOBIN="$1/bin" go install "github.com/rhysd/actionlint/cmd/actionlint@v$actionlint_version"; }
}

# workflow_runs FILE STEPS: the workflows name the steps, because they spread them over several jobs.
workflow_runs() {
  local listed step status=0
  listed=$(grep -E '^ +(- [a-z0-9_ =/-]+|- run: .*|arguments: .*)$' ".github/workflows/$1")
  for step in ${2:?no steps}; do
    grep -qE " $step( |$)" <<<"$listed" || { echo "$1 does not run '$step'" >&2; status=1; }
  done
  return "$status"
}
