# Runs every step of `.ci/run --all`, and checks for security advisories. One job would exceed GitHub's limit of six
# hours. The step `workflows` of .ci/run fails if a step is missing here.
name: Nightly

on:
  schedule:
    - cron: '23 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - advisories
          - format lint dependencies workflows macos installed demo test peers properties
          - programs reproducible arm64 pid_one
          - rotations rollouts
          - simulation
          - wrapper
          - job_runs
          - programs apiserver
          - programs image cluster
          - dockerfile
    uses: ./.github/workflows/run.yml
    with:
      arguments: --all ${{ matrix.steps }}

  release:
    runs-on: ubuntu-24.04
    # The same builder as in release.yml.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/run --install programs image release
