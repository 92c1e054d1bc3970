# Runs .ci/run on a hosted runner. The other workflows call this one.
name: Run CI steps

on:
  workflow_call:
    inputs:
      arguments:
        description: The options and steps for .ci/run, separated by spaces
        type: string
        default: ''

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          # Tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      # With micromamba, the scripts download Kubernetes and other tools instead of compiling them.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          post-cleanup: none
      # The steps `cluster` and `dockerfile` need root, and Ubuntu denies user namespaces to other users.
      - name: Run .ci/run
        # GitHub cancels a job after 360 minutes. Stopping earlier leaves time to save the logs.
        timeout-minutes: 345
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: |
          read -ra arguments <<<"$ARGUMENTS"
          sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" .ci/run --install "${arguments[@]}"
      - name: Report skipped steps
        if: ${{ !cancelled() }}
        run: sed -n 's/^skipped /::warning::Skipped /p' target/ci/results
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs ${{ inputs.arguments }}
          path: target/ci/*.log
