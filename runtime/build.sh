#!/bin/sh
# Builds the binaries that Holdfast runs pods with, from the modules pinned in
# this directory's go.mod:
#
#   OUTDIR/{containerd,containerd-shim-runc-v2,ctr,runc,runc.libraries,demo,holdfast-dns}
#   OUTDIR/cni/{bridge,host-local,loopback,portmap}
#
# Usage: runtime/build.sh OUTDIR
#
# go build is incremental, so a second run takes seconds. runc is the only one
# that needs C: it enters namespaces before the Go runtime starts. It is linked
# statically so that all of these run on any distribution; libseccomp's headers
# and its static library (Debian: libseccomp-dev) must be installed.
#
# For another architecture, set GOARCH, CC, and SYSROOT to a tree that has its
# libseccomp-dev; see hack/sysroot.
set -eu

if [ $# -ne 1 ]; then
	echo "usage: $0 OUTDIR" >&2
	exit 2
fi
mkdir -p "$1"
out=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)

if [ -n "${SYSROOT:-}" ]; then
	triplet=$("$CC" -dumpmachine)
	export PKG_CONFIG_SYSROOT_DIR="$SYSROOT" PKG_CONFIG_LIBDIR="$SYSROOT/usr/lib/$triplet/pkgconfig"
	export PKG_CONFIG_ALLOW_SYSTEM_CFLAGS=1 PKG_CONFIG_ALLOW_SYSTEM_LIBS=1
fi
if ! seccomp=$(pkg-config --modversion libseccomp); then
	echo "$0: libseccomp's headers are missing: apt-get install libseccomp-dev pkg-config" >&2
	exit 1
fi

# Replace each file atomically: the old binary may be running.
# build CGO TAGS LDFLAGS NAME PACKAGE
build() {
	echo "build $4"
	CGO_ENABLED=$1 go build -C "$here" -trimpath -tags "$2" -ldflags "-s -w $3" -o "$out/$4.new" "$5"
	if cmp -s "$out/$4.new" "$out/$4"; then
		rm -f "$out/$4.new"
	else
		mv -f "$out/$4.new" "$out/$4"
	fi
}

# version MODULE prints the pinned version, stamped into the binaries.
version() { go list -C "$here" -m -f '{{.Version}}' "$1"; }

containerd=github.com/containerd/containerd/v2
stamp="-X $containerd/version.Version=$(version $containerd)"
# Snapshotters and tracing that a node on overlayfs never loads.
trim="no_aufs no_btrfs no_devmapper no_zfs no_erofs no_tracing urfave_cli_no_docs"

build 0 "$trim" "$stamp" containerd "$containerd/cmd/containerd"
build 0 "$trim" "$stamp" containerd-shim-runc-v2 "$containerd/cmd/containerd-shim-runc-v2"
build 0 "$trim" "$stamp" ctr "$containerd/cmd/ctr"

build 1 "seccomp netgo osusergo urfave_cli_no_docs" \
	"-extldflags -static -X main.version=$(version github.com/opencontainers/runc)" \
	runc github.com/opencontainers/runc
# For the bill of materials: Go's build information omits C libraries.
{
	echo "libseccomp $seccomp"
	echo 'glibc __GLIBC__ __GLIBC_MINOR__' | ${CC:-cc} -E -P -include features.h - | sed -n 's/^\(glibc [0-9]*\) /\1./p'
} >"$out/runc.libraries"

mkdir -p "$out/cni"
plugins=github.com/containernetworking/plugins
about="-X $plugins/pkg/utils/buildversion.BuildVersion=$(version $plugins)"
build 0 "" "$about" cni/bridge "$plugins/plugins/main/bridge"
build 0 "" "$about" cni/loopback "$plugins/plugins/main/loopback"
build 0 "" "$about" cni/host-local "$plugins/plugins/ipam/host-local"
build 0 "" "$about" cni/portmap "$plugins/plugins/meta/portmap"

# Holdfast's own. Without build IDs and VCS stamps they change only with their code,
# so an upgrade replaces a running one only when it must.
for name in demo holdfast-dns; do
	[ -d "$here/../cmd/$name" ] || continue
	echo "build $name"
	CGO_ENABLED=0 go build -C "$here/.." -trimpath -buildvcs=false -ldflags "-s -w -buildid=" -o "$out/$name.new" "./cmd/$name"
	if cmp -s "$out/$name.new" "$out/$name"; then rm -f "$out/$name.new"; else mv -f "$out/$name.new" "$out/$name"; fi
done
