# shellcheck shell=bash

# The result changes without a change to the project, so this step is not part of any full run.
step_advisories() {
  RESUME='' check_with_deny advisories advisories
}
