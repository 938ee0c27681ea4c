# For suites that need Docker and Compose. They source this file from the repository's root, after pages.sh. It starts an engine if none is
# reachable, which needs root, and leaves it running for the next run.
#
# `$dir` is a temporary directory, and `$project` a unique name for images and projects. `docker compose` runs `$COMPOSE_PROGRAM`, which the
# suite chooses from `$compose_programs`.
# shellcheck shell=bash disable=SC2034 # the suites use the variables
reached() { timeout 10 docker info >/dev/null 2>&1; }

if ! reached; then
  if ((EUID)) || ! command -v dockerd >/dev/null; then
    echo 'no Docker engine is reached, and only root can start one'
    exit 77
  fi
  # Debian's start script mounts the cgroups, and then asks for more files than some machines allow.
  # Another suite may be starting it, too; the second engine then exits.
  service docker start || setsid --fork dockerd >>/var/log/docker.log 2>&1 </dev/null
  for _ in {1..600}; do
    ! reached || break
    sleep 0.1
  done
  reached || { tail -n 5 /var/log/docker.log; echo 'the Docker engine does not start' && exit 77; }
fi

real_docker=$(command -v docker)
declare -A compose_programs=()
for program in "${TOOLS:-$PWD/target/tools}/compose/bin/docker-compose" "$real_docker compose" docker-compose; do
  version=$($program version --short 2>/dev/null) || continue
  [[ $version == 1.* ]] && version=v1 || version=v2
  : "${compose_programs[$version]:=$program}"
done
((${#compose_programs[@]})) || { echo 'it needs Docker Compose' && exit 77; }

dir=$(mktemp -d) project=perennial-test-$$ image_bytes_max=130000000
mkdir "$dir/bin"
cat >"$dir/bin/docker" <<END
#!/bin/sh
[ "\$1" != compose ] || { shift && exec \$COMPOSE_PROGRAM "\$@"; }
exec "$real_docker" "\$@"
END
chmod +x "$dir/bin/docker"
export PATH=$dir/bin:$PATH COMPOSE_HTTP_TIMEOUT=300
unset COMPOSE_FILE COMPOSE_PROJECT_NAME COMPOSE_PROFILES PERENNIAL_IMAGE PERENNIAL_ENDPOINTS

# Runs a command, and shows its output only if it fails.
quietly() {
  local output
  output=$("$@" 2>&1) || { echo "$output" >&2 && return 1; }
}

# Builds `$PERENNIAL_IMAGE` from this binary and Debian's packages, without a registry. The stripped binary becomes the `perennial` on the PATH.
build_image() {
  export PERENNIAL_IMAGE=$project
  strip -o "$dir/bin/perennial" "$1"
  quietly deploy/docker/base.sh "$project-base"
  # The first stage gets a name, so that it can be removed afterwards.
  quietly docker build --force-rm --build-arg "BASE=$project-base" --target rootfs --tag "$project-stage" deploy/docker
  PERENNIAL_BASE=$project-base quietly deploy/docker/image.sh "$dir/bin/perennial"
}

image_bytes() { docker image inspect --format '{{.Size}}' "$1"; }

remove_image_and_files() {
  docker image rm "$project" "$project-stage" "$project-base" >/dev/null 2>&1 || true
  # Only root can remove the files that containers have written.
  rm -rf "$dir" || true
}

# Prints the oldest container of a project and service. Further arguments are for `docker ps`.
container() {
  local label=label=com.docker.compose
  docker ps -q -f "$label.project=$1" -f "$label.service=$2" -f $label.oneoff=False "${@:3}" | tail -n 1
}
