# Publishes a release when a tag such as v0.10.0 is pushed. image/README.md lists the variables and secrets that it needs.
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
    with:
      arguments: --strict

  shipped:
    uses: ./.github/workflows/run.yml
    with:
      arguments: --strict macos programs image apiserver cluster

  advisories:
    uses: ./.github/workflows/run.yml
    with:
      arguments: --strict advisories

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

  # Only this job has credentials. Of the repository and its dependencies, it runs nothing but image/sign.
  publish:
    needs: [ci, shipped, advisories, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      # For keyless signing: the token proves this workflow's identity to Sigstore.
      id-token: write
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          sparse-checkout: image
          persist-credentials: false
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - name: Push the image
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | skopeo login --username "$REGISTRY_USERNAME" --password-stdin "${DKRON_HA_RELEASE_IMAGE%%/*}"
          skopeo copy --all --preserve-digests oci-archive:dist/dkron-ha.oci.tar "docker://$DKRON_HA_RELEASE_IMAGE:${GITHUB_REF_NAME#v}"
      - name: Sign the image and the checksums
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | cosign login --username "$REGISTRY_USERNAME" --password-stdin "${DKRON_HA_RELEASE_IMAGE%%/*}"
          image/sign dist
      - name: Verify the signatures as docs/install.md does
        working-directory: dist
        run: |
          signer=(--certificate-oidc-issuer https://token.actions.githubusercontent.com
            --certificate-identity "https://github.com/$GITHUB_REPOSITORY/.github/workflows/release.yml@refs/tags/$GITHUB_REF_NAME")
          cosign verify-blob "${signer[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS
          cosign verify "${signer[@]}" "$(cat image.txt)"
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "dkron-ha ${GITHUB_REF_NAME#v}" --notes-file dist/NOTES.md dist/*
      # This comes last, because it needs a second repository, and the release has the chart as a file anyway.
      - name: Push the chart
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          printenv REGISTRY_PASSWORD | helm registry login --username "$REGISTRY_USERNAME" --password-stdin "${DKRON_HA_RELEASE_IMAGE%%/*}"
          helm push "dist/dkron-ha-${GITHUB_REF_NAME#v}.tgz" "oci://${DKRON_HA_RELEASE_IMAGE%/*}/charts"
