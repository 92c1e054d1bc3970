# Runs every step, and the tests at the level `nightly`, spread over several jobs. Also tries what needs Docker.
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
          - format lint dependencies workflows demo
          - --nightly programs test slow_tests wrapper_memory
          - --nightly wrapper_program random_cases
          - --nightly simulation
          - --nightly programs apiserver
          - macos installed peers wrapper_program reproducible arm64
          - programs image signed
          - dockerfile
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
        steps:
          - wrapper
          - start_styles
          - --shard=1/3 programs image cluster
          - --shard=2/3 programs image cluster
          - --shard=3/3 programs image cluster
    uses: ./.github/workflows/run.yml
    with:
      arguments: --strict --nightly ${{ matrix.steps }}
      dkron_version: 4.2.1
      dkron_4_1_version: 4.1.2
      dkron_3_version: 3.2.7

  # Whichever release is the newest, and the older ones that are still supported. Those lack what some scenarios need.
  other-dkrons:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {version: latest, steps: wrapper}
          - {version: latest, steps: programs image cluster}
          - {version: 4.1.2, steps: wrapper}
          - {version: 4.0.9, steps: wrapper}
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
