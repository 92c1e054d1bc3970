# shellcheck shell=bash

step_many_namespaces() {
  has go || { skip many_namespaces "Go is not installed"; return; }
  # The memory limit applies to the program as it is shipped.
  [ -x "$MAIN_PROGRAM" ] || { skip many_namespaces "the step 'programs' has not built the programs"; return; }
  check_build many_namespaces env DKRON_HA_NAMESPACES="${DKRON_HA_NAMESPACES:-2000}" DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM" \
    DKRON_HA_TEST_RUN=measurements DKRON_HA_TIMED=1 tests/e2e/apiserver/run many_namespaces:: &&
    check_build foreign_sets env DKRON_HA_NAMESPACES=1 DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM" \
      DKRON_HA_TEST_RUN=measurements DKRON_HA_TIMED=1 tests/e2e/apiserver/run foreign_sets::
}
