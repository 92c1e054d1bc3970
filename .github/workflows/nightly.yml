# Spreads the release run, the measurements and the extended run over several jobs. Also checks for security advisories,
# and tries what needs Docker.
# The step `workflows` of .ci/run fails if a step is missing here.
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
        arguments:
          - advisories
          - --release format lint dependencies workflows demo test slow_tests
          - --extended properties rotations
          - --extended simulation
          - --release programs apiserver
          - --measurements programs test slow_tests pid_one rollouts
          - --measurements programs apiserver many_namespaces
          - --extended macos installed peers wrapper_program reproducible arm64
          - --extended programs apiserver
          - --extended programs image signed
          - --extended dockerfile
          # Pull requests run this step with the shipped image, and not with the unoptimised one.
          - cluster
    uses: ./.github/workflows/run.yml
    with:
      arguments: ${{ matrix.arguments }}

  # The step `wrapper` also checks that the fake dkron behaves like these official releases.
  real-dkron:
    strategy:
      fail-fast: false
      matrix:
        run:
          - --release
          - --measurements
          - --extended
        steps:
          - wrapper job_runs
          - programs image real_cluster
    uses: ./.github/workflows/run.yml
    with:
      arguments: --strict ${{ matrix.run }} ${{ matrix.steps }}
      dkron_version: 4.2.1
      dkron_4_1_version: 4.1.2
      dkron_3_version: 3.2.7

  # Whichever release is the newest, and the older ones that are still supported. Those lack what some scenarios need.
  other-dkrons:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {version: latest, steps: wrapper job_runs}
          - {version: latest, steps: programs image real_cluster}
          - {version: 4.1.2, steps: wrapper job_runs}
          - {version: 4.0.9, steps: wrapper job_runs}
    uses: ./.github/workflows/run.yml
    with:
      arguments: --release ${{ matrix.steps }}
      dkron_version: ${{ matrix.version }}
      dkron_4_1_version: 4.1.2

  # The commands of the README, exactly as they are written. The runner has Docker, kind, kubectl and rustup.
  quick-start:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: rustup toolchain install --no-self-update
      - run: tests/image/quick-start
      - if: failure()
        run: kubectl get pods,events --all-namespaces

  release:
    runs-on: ubuntu-24.04
    # The same builder as in release.yml.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: .ci/run --install programs image release
