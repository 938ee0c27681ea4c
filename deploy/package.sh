#!/usr/bin/env bash
# Packs the product for machines without this checkout, below target/packages:
#
#   deploy/package.sh [BINARY [DIRECTORY]]
#
# perennial-VERSION-linux-ARCH.tar.gz has the directories of a Flink distribution and runs where it is unpacked.
# perennial_VERSION_ARCH.deb has the systemd units, too; it is made where dpkg-deb is.
# PERENNIAL_GZIP_LEVEL sets the compression of both, from 1 (fastest) to 9 (the default).
set -euo pipefail
cd "$(dirname "$0")/.."
binary=$(realpath "${1:-target/release/perennial}") out=$(realpath -m "${2:-target/packages}")
level=${PERENNIAL_GZIP_LEVEL:-9}
version=$("$binary" version -o name)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir -p "$out"

# Manual pages and completions below a directory of this name, where Debian's packages have them.
share() {
  "$binary" man "$1/man/man1" >/dev/null
  gzip -9n "$1"/man/man1/*
  mkdir -p "$1"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  "$binary" completion bash >"$1/bash-completion/completions/perennial"
  "$binary" completion zsh >"$1/zsh/vendor-completions/_perennial"
  "$binary" completion fish >"$1/fish/vendor_completions.d/perennial.fish"
}

name=perennial-$version-linux-$(uname -m)
tree=$work/$name
mkdir -p "$tree"/{conf,log}
cp -a deploy/docker/bin "$tree/"
install -s "$binary" "$tree/bin/perennial"
cp deploy/config.yaml "$tree/conf/"
cp -r LICENSE README.md CHANGELOG.md docs deploy/systemd "$tree/"
share "$tree/share"
tar -C "$work" --owner=0 --group=0 --numeric-owner -I "gzip -$level" -cf "$out/$name.tar.gz" "$name"
echo "$out/$name.tar.gz"

command -v dpkg-deb >/dev/null || exit 0
architecture=$(dpkg --print-architecture)
tree=$work/deb
install -D "$work/$name/bin/perennial" "$tree/usr/bin/perennial"
install -Dm 644 deploy/config.yaml "$tree/etc/perennial/config.yaml"
install -Dm 644 deploy/systemd/perennial.sysusers "$tree/usr/lib/sysusers.d/perennial.conf"
install -Dm 644 -t "$tree/usr/lib/systemd/system" deploy/systemd/*.service
install -Dm 644 LICENSE "$tree/usr/share/doc/perennial/copyright"
cp -r README.md CHANGELOG.md docs "$tree/usr/share/doc/perennial/"
share "$tree/usr/share"
mkdir "$tree/DEBIAN"
echo /etc/perennial/config.yaml >"$tree/DEBIAN/conffiles"
# The binary may need the C library that it was linked against.
cat >"$tree/DEBIAN/control" <<EOF
Package: perennial
Version: $version
Architecture: $architecture
Maintainer: Perennial
Section: net
Priority: optional
Depends: libc6 (>= $(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2)), libgcc-s1
Installed-Size: $(du -sk --exclude=DEBIAN "$tree" | cut -f 1)
Description: distributed stream processor with Apache Flink's architecture
 Several JobManagers form a Raft group. When their leader dies, running jobs go
 on without a restart.
EOF
cat >"$tree/DEBIAN/postinst" <<'EOF'
#!/bin/sh
set -e
if [ "$1" = configure ] && [ -d /run/systemd/system ]; then
  systemd-sysusers perennial.conf
  systemctl daemon-reload
fi
EOF
cat >"$tree/DEBIAN/prerm" <<'EOF'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  systemctl disable --now perennial-taskmanager perennial-jobmanager
fi
EOF
chmod 755 "$tree"/DEBIAN/{postinst,prerm}
dpkg-deb --root-owner-group -Zgzip -z"$level" -b "$tree" "$out/perennial_${version}_$architecture.deb" >/dev/null
echo "$out/perennial_${version}_$architecture.deb"
