# shellcheck shell=bash
# Finds or installs the tools that several steps need.

deny_version=0.19.0
helm_4_version=4.2.0

has() {
  for program in "$@"; do command -v "$program" >/dev/null || return 1; done
}

# install_with COMMAND...: runs it if installing is allowed, and otherwise only names it.
install_with() {
  if [ -z "$MAY_INSTALL" ]; then
    echo "A tool is missing. Pass --install, or run: $*" >&2
    return 1
  fi
  "$@" >/dev/null
}

# install_debian PACKAGE...
install_debian() {
  local apt=(apt-get)
  [ "$(id -u)" = 0 ] || apt=(sudo apt-get)
  # A new machine has no package lists yet.
  install_with "${apt[@]}" install -y -qq "$@" ||
    { [ -n "$MAY_INSTALL" ] && "${apt[@]}" update -qq && install_with "${apt[@]}" install -y -qq "$@"; }
}

# has_rust_target TARGET
has_rust_target() {
  rustup target list --installed | grep -x "$1" >/dev/null || install_with rustup target add "$1"
}

# Without these tools, the wrapper's scenarios report themselves as skipped.
install_namespace_tools() {
  has ip unshare nsenter || install_debian iproute2 util-linux
  has wget || install_debian wget
  is_level default || has supervisord || install_debian supervisor
}

# has_helm_4 DIRECTORY
has_helm_4() {
  [ -x "$1/bin/helm" ] ||
    { has micromamba && install_with micromamba create -q -y -p "$1" -c conda-forge "kubernetes-helm==$helm_4_version"; }
}

can_run_nodes() {
  [ "$(id -u)" = 0 ] && unshare --net --mount --pid --fork --mount-proc true 2>/dev/null || return 1
  has openssl || install_debian openssl
  [ -d /usr/share/zoneinfo/Asia ] || install_debian tzdata
  # Install only what is missing. Docker's containerd.io conflicts with containerd and runc, so apt would remove Docker.
  local program missing=()
  for program in containerd runc iptables; do has "$program" || missing+=("$program"); done
  [ -x /usr/lib/cni/bridge ] || missing+=(containernetworking-plugins)
  { [ -x /bin/busybox ] && ! ldd /bin/busybox; } >/dev/null 2>&1 || missing+=(busybox-static)
  [ ${#missing[@]} = 0 ] || install_debian "${missing[@]}" || return 1
  [ -d /proc/sys/net/bridge ] || install_with modprobe br_netfilter
}

# check_with_deny NAME CHECK...
check_with_deny() {
  local deny=$PWD/target/ci/cargo-deny/bin/cargo-deny
  has_deny_version cargo-deny && deny=cargo-deny
  if has_deny_version "$deny" || install_deny; then
    check "$1" "$deny" --locked check "${@:2}"
  else
    skip "$1" "cargo-deny $deny_version is not installed"
  fi
}

has_deny_version() {
  [ "$("$1" --version 2>/dev/null)" = "cargo-deny $deny_version" ]
}

# conda-forge has a binary, which saves minutes of compiling.
install_deny() {
  local root=$PWD/target/ci/cargo-deny
  { has micromamba && install_with micromamba create -q -y -p "$root" -c conda-forge "cargo-deny==$deny_version"; } ||
    CARGO_PROFILE_DEV_DEBUG=0 install_with cargo install --quiet --locked --debug --root "$root" "cargo-deny@$deny_version"
}

# can_run_cluster STEP: reports the step as skipped if the cluster suite cannot run.
can_run_cluster() {
  if ! has go; then
    skip "$1" "Go is not installed"
  elif ! can_run_nodes; then
    skip "$1" "it needs root, namespaces, the kernel module br_netfilter, containerd, runc, the CNI plugins and a static busybox"
  else
    return 0
  fi
  return 1
}

# has_image STEP: reports the step as skipped if the shipped image is missing.
has_image() {
  [ -f "$IMAGE_ARCHIVE" ] || { skip "$1" "the step 'image' has not built the image"; return 1; }
}

run_cluster_suite() {
  DKRON_HA_IMAGE_TAR=$PWD/$IMAGE_ARCHIVE DKRON_HA_PROGRAM=$PWD/$MAIN_PROGRAM tests/e2e/cluster/run "$@"
}
