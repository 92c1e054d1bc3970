# shellcheck shell=bash

step_dockerfile() {
  local out=$PWD/target/dockerfile
  [ "$(id -u)" = 0 ] || { skip dockerfile "it needs root"; return; }
  has buildah debootstrap jq runc || install_debian buildah debootstrap debian-archive-keyring jq runc ||
    { skip dockerfile "buildah, debootstrap, jq or runc is not installed"; return; }
  check dockerfile tests/image/dockerfile
  if [ ! -f "$out/dkron-ha.oci.tar" ]; then
    skip dockerfile_quick_start "the image was not built"
  elif has go && can_run_nodes; then
    check dockerfile_quick_start env DKRON_HA_ADDONS=0 DKRON_HA_IMAGE_TAR="$out/dkron-ha.oci.tar" DKRON_HA_PROGRAM="$out/dkron-ha" \
      tests/e2e/cluster/run quick_start::
  else
    skip dockerfile_quick_start "it needs the same tools as the step 'cluster'"
  fi
}
