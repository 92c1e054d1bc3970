name: Pull request

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Together these jobs run every step of a plain `.ci/run`. The step `workflows` fails if one is missing here.
  # They also build and test the shipped image, and check that the CLI compiles for macOS.
  ci:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format lint macos dependencies workflows
          - demo test slow_tests simulation
          - wrapper_program wrapper
          - apiserver
          - programs image cluster
    uses: ./.github/workflows/run.yml
    with:
      arguments: --strict ${{ matrix.steps }}
