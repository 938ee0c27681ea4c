#!/bin/sh
# Makes the image from a binary that is already built. Further arguments are for `docker build`.
#
#   deploy/docker/image.sh [BINARY [ARGUMENT...]]        by default target/release/perennial
#
# As in the Compose files, PERENNIAL_IMAGE names the image, and PERENNIAL_BASE the Debian that it is made from.
set -eu
here=$(dirname "$0") image=${PERENNIAL_IMAGE:-perennial:latest}
binary=${1:-$here/../../target/release/perennial}
[ $# -eq 0 ] || shift
[ -f "$binary" ] || { echo "$binary is not a file: run \`cargo build --release\`, or name a binary" >&2 && exit 2; }
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
cp -RPp "$here/." "$context"
install -m 755 "$binary" "$context/perennial"
docker build --force-rm ${PERENNIAL_BASE:+--build-arg "BASE=$PERENNIAL_BASE"} --tag "$image" "$@" "$context"
docker run --rm --network none "$image" perennial version ||
  { echo "the binary does not run in $image: if it needs a newer C library, set PERENNIAL_BASE, such as to debian:13-slim" >&2 && exit 1; }
