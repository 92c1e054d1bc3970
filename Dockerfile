# Builds the dkron-ha image for the architecture of the machine, amd64 or arm64:
#
#   docker build -t dkron-ha:0.10.0 .
#
# Releases are built by image/release instead, which also adds SBOMs. See image/README.md.

# Any Debian 12 image with rustup and gcc will do. rust-toolchain.toml selects the compiler.
ARG BUILDER_IMAGE=rust:1.95.0-slim-bookworm

FROM ${BUILDER_IMAGE} AS builder
RUN apt-get update \
    && apt-get install -y --no-install-recommends jq musl-tools \
    && rm -rf /var/lib/apt/lists/*
ENV CARGO_HOME=/usr/local/cargo
WORKDIR /src
COPY rust-toolchain.toml .
RUN rustup toolchain install --no-self-update && rustup target add "$(uname -m)-unknown-linux-musl"
COPY . .
# COPY keeps modification times, so without `touch` Cargo could reuse what it built from another checkout. A cache mount
# is gone after this instruction, so the results are copied to /rootfs.
RUN --mount=type=cache,id=dkron-ha-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=dkron-ha-target,target=/src/target,sharing=locked \
    architecture=$(dpkg --print-architecture) \
    && touch src/lib.rs \
    && image/compile "$architecture" \
    && image/inventory "$architecture" --no-sbom \
    && out=target/image/$architecture \
    && install -D -m 0555 -t /rootfs/usr/local/bin "$out/dkron-ha" "$out/dkron-ha-init" \
    && install -D -m 0444 -t /rootfs/usr/share/doc/dkron-ha LICENSE "$out/third-party.txt"

FROM scratch
LABEL org.opencontainers.image.title="dkron-ha" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=builder /rootfs /
ENV PATH=/usr/local/bin
WORKDIR /
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/dkron-ha"]
