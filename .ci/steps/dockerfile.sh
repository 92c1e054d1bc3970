# shellcheck shell=bash

step_dockerfile() {
  local out=$PWD/target/dockerfile
  [ "$(id -u)" = 0 ] || { skip dockerfile "it needs root"; return; }
  # Docker's containerd.io has its own runc, and conflicts with the package of that name.
  has runc || install_debian runc || { skip dockerfile "runc is not installed"; return; }
  has buildah debootstrap jq || install_debian buildah debootstrap debian-archive-keyring jq ||
    { skip dockerfile "buildah, debootstrap or jq is not installed"; return; }
  check dockerfile tests/image/dockerfile
  if [ ! -f "$out/dkron-ha.oci.tar" ]; then
    skip dockerfile_quick_start "the image was not built"
  elif has go && can_run_nodes; then
    check dockerfile_quick_start env DKRON_HA_IMAGE_TAR="$out/dkron-ha.oci.tar" DKRON_HA_PROGRAM="$out/dkron-ha" \
      DKRON_HA_LEVEL=default tests/e2e/cluster/run quick_start::
  else
    skip dockerfile_quick_start "it needs the same tools as the step 'cluster'"
  fi
}
