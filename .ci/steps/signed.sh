# shellcheck shell=bash

cosign_version=3.0.4

step_signed() {
  local root=$PWD/target/ci
  local PATH=$root/cosign/bin:$root/helm/bin:$root/registry/usr/bin:$PATH
  has_image signed || return
  unshare --map-root-user --net true 2>/dev/null || { skip signed "it needs unshare and user namespaces"; return; }
  # Installing Debian's registry would start a server, so the package is only unpacked.
  if { has ip skopeo || install_debian iproute2 skopeo; } && has_helm_4 "$root/helm" &&
    { has cosign || install_with micromamba create -q -y -p "$root/cosign" -c conda-forge "cosign==$cosign_version"; } &&
    { has docker-registry || install_with sh -c 'mkdir -p target/ci/registry && cd target/ci/registry &&
      apt-get download -qq docker-registry && dpkg-deb -x docker-registry_*.deb .'; }; then
    check_build signed tests/image/signed-release
  else
    skip signed "ip, skopeo, Helm, cosign or docker-registry is not installed"
  fi
}
