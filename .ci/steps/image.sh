# shellcheck shell=bash

step_image() {
  if [ ! -x "$MAIN_PROGRAM" ]; then
    skip image "the step 'programs' has not built the programs"
  elif has jq || install_debian jq; then
    check_again image build_image
  else
    skip image "jq is not installed"
  fi
}

# Checks that the programs contain no local path, and that packing the image twice gives the same digest.
build_image() {
  local first second
  rm -f "$IMAGE_ARCHIVE"
  if grep -aqF -e "$PWD" -e "$HOME/" "$WRAPPER_PROGRAM" "$MAIN_PROGRAM"; then
    echo "a program contains a path of this machine" >&2
    return 1
  fi
  image/inventory amd64 && first=$(image/pack amd64) && second=$(image/pack amd64) && [ "$first" = "$second" ] || return 1
  echo "$first, $(stat -c %s "$IMAGE_ARCHIVE") bytes"
  if has skopeo || install_debian skopeo; then
    skopeo inspect --override-arch amd64 --config "oci-archive:$IMAGE_ARCHIVE" | jq -e '.config.User == "65532:65532"' >/dev/null
  else
    echo "SKIPPED: reading the image with skopeo, which is not installed"
  fi
}
