# For tests/run and .ci/run, which source it. In CI, a check that cannot run fails, unless the run names what is missing:
#
#   PERENNIAL_TEST_MISSING='kubernetes,PostgreSQL 18' .ci/run
# shellcheck shell=bash

# Succeeds if a check may be left out. The argument is the name of the suite, program or permission; text after a comma is ignored.
may_be_missing() {
  local name=${1%%,*}
  [[ -z ${CI:-} || ,${PERENNIAL_TEST_MISSING:-}, == *",$name,"* ]] && return
  echo "a check cannot run: $1. To accept that in CI, add '$name' to PERENNIAL_TEST_MISSING" >&2
  return 1
}
