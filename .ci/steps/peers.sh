# shellcheck shell=bash

step_peers() {
  check peers nice cargo bench --quiet --locked --profile dev --bench peers -- --rounds 1 --requests 10
}
