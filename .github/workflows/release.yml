# Publishes a release when a tag such as v0.3.0 is pushed. image/README.md lists the variables and secrets that it needs.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

env:
  DKRON_HA_RELEASE_IMAGE: ${{ vars.DKRON_HA_RELEASE_IMAGE }}
  DKRON_HA_RELEASE_DOCS: ${{ vars.DKRON_HA_RELEASE_DOCS }}

jobs:
  ci:
    uses: ./.github/workflows/run.yml

  build:
    runs-on: ubuntu-24.04
    # For arm64, image/compile links C code against musl that it has compiled with glibc's headers. That is only known to
    # work with the headers and compiler defaults of Debian 12.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Check the tag
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - name: Install the compilers
        run: |
          apt-get update
          apt-get install -y gcc-aarch64-linux-gnu jq musl-tools
          rustup toolchain install --no-self-update
      - run: image/release
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # Only this job has credentials, and it runs no code from the repository or its dependencies.
  publish:
    needs: [ci, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: dist
      - name: Push the image
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | skopeo login --username "$REGISTRY_USERNAME" --password-stdin "${DKRON_HA_RELEASE_IMAGE%%/*}"
          skopeo copy --all --preserve-digests oci-archive:dkron-ha.oci.tar "docker://$DKRON_HA_RELEASE_IMAGE:${GITHUB_REF_NAME#v}"
      - name: Push the chart
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | helm registry login --username "$REGISTRY_USERNAME" --password-stdin "${DKRON_HA_RELEASE_IMAGE%%/*}"
          helm push "dkron-ha-${GITHUB_REF_NAME#v}.tgz" "oci://${DKRON_HA_RELEASE_IMAGE%/*}/charts"
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "dkron-ha ${GITHUB_REF_NAME#v}" --notes-file NOTES.md ./*
