# Runs .ci/run on a hosted runner. The other workflows call this one.
name: Run CI steps

on:
  workflow_call:
    inputs:
      arguments:
        description: The options and steps for .ci/run, separated by spaces
        type: string
        default: ''
      dkron_version:
        description: A release of dkron, or `latest`, to test with instead of the fake dkron
        type: string
        default: ''
      dkron_4_1_version:
        description: A release of dkron 4.1, for the cluster scenarios that mix releases
        type: string
        default: ''
      dkron_3_version:
        description: A release of dkron 3, for the tests of the step `wrapper` that need that version
        type: string
        default: ''

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          # Tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare the runner
        run: |
          # Tests run programs from the checkout as another user, and in user namespaces that do not map its owner.
          chmod o+x "$HOME"
          # The image's package lists can name versions that `apt-get download` no longer finds.
          sudo apt-get update -qq
          # The builds alone take more than 10 GB.
          [ "$(df --output=avail -B1G . | tail -n 1)" -ge 40 ] || sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: stable
          cache: false
      # With micromamba, the scripts download Kubernetes and other tools instead of compiling them.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        with:
          init-shell: none
          post-cleanup: none
      - name: Cache compiled dependencies and downloaded tools
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          key: ${{ inputs.arguments }}
          workspaces: |
            . -> target
            . -> target/image
          cache-directories: ~/.cache/dkron-ha
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - name: Download dkron
        if: inputs.dkron_version != '' || inputs.dkron_3_version != ''
        env:
          GH_TOKEN: ${{ github.token }}
          VERSION: ${{ inputs.dkron_version }}
          VERSION_4_1: ${{ inputs.dkron_4_1_version }}
          VERSION_3: ${{ inputs.dkron_3_version }}
        run: |
          # download VARIABLE VERSION [PLUGIN...]
          download() {
            local archive=dkron_$2_linux_amd64.tar.gz
            mkdir "$RUNNER_TEMP/$1"
            cd "$RUNNER_TEMP/$1"
            gh release download "v$2" --repo dkron-io/dkron --pattern "$archive" --pattern '*checksums.txt'
            sha256sum --check --ignore-missing ./*checksums.txt
            tar -xzf "$archive" dkron "${@:3}"
            echo "$1=$PWD/dkron" >>"$GITHUB_ENV"
          }
          [ "$VERSION" != latest ] || VERSION=$(gh release view --repo dkron-io/dkron --json tagName --jq '.tagName | ltrimstr("v")')
          [ -z "$VERSION" ] || download DKRON_BIN "$VERSION"
          [ -z "$VERSION_4_1" ] || download DKRON_BIN_V4_1 "$VERSION_4_1"
          # dkron 4 has these executors built in. dkron 3 looks for them beside its own program.
          [ -z "$VERSION_3" ] || download DKRON_BIN_V3 "$VERSION_3" dkron-executor-{shell,http}
      # The steps `cluster` and `dockerfile` need root, and Ubuntu denies user namespaces to other users.
      - name: Run .ci/run
        # GitHub cancels a job after 360 minutes. Stopping earlier leaves time to save the logs.
        timeout-minutes: 345
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: |
          read -ra arguments <<<"$ARGUMENTS"
          # The image raises the limit on open files for every user but root.
          sudo --preserve-env prlimit --nofile=65536 env "HOME=$HOME" "PATH=$PATH" .ci/run --install "${arguments[@]}"
      - name: Let the cache action read what root has written
        if: ${{ !cancelled() }}
        run: mkdir -p ~/.cache && sudo chown -R "$USER" target ~/.cache ~/.cargo
      - name: Report skipped steps
        if: ${{ !cancelled() }}
        run: sed -n 's/^skipped /::warning::Skipped /p' target/ci/results
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: logs ${{ inputs.arguments }} ${{ inputs.dkron_version }}
          path: |
            target/ci/*.log
            target/tmp/*-logs/**/*.log
