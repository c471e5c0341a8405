#!/bin/sh
# Builds the binaries that Holdfast runs pods with, from the modules pinned in
# this directory's go.mod:
#
#   OUTDIR/{containerd,containerd-shim-runc-v2,ctr,runc,pause,demo,holdfast-dns,holdfast-notify,holdfast-git}
#   OUTDIR/{runc,pause}.libraries
#   OUTDIR/cni/{bridge,host-local,loopback,portmap}
#
# It also builds OUTDIR/helm and OUTDIR/restic, from helm/go.mod and restic/go.mod.
#
# Usage: runtime/build.sh OUTDIR
#
# go build is incremental, so a second run takes seconds. pause and runc need
# C; runc enters namespaces before the Go runtime starts. They are linked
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

# replace NAME moves NAME.new into place, atomically: the old binary may be running.
# An identical binary is retained, since a new file makes the next agent restart it.
replace() {
	if cmp -s "$out/$1.new" "$out/$1"; then rm -f "$out/$1.new"; else mv -f "$out/$1.new" "$out/$1"; fi
}

# build CGO TAGS LDFLAGS NAME PACKAGE
build() {
	echo "build $4"
	CGO_ENABLED=$1 go build -C "$here" -trimpath -buildvcs=false -tags "$2" -ldflags "-s -w $3" -o "$out/$4.new" "$5"
	replace "$4"
}

# version MODULE prints the pinned version, stamped into the binaries.
version() { go list -C "$here" -m -f '{{.Version}}' "$1"; }

containerd=github.com/containerd/containerd/v2
stamp="-X $containerd/version.Version=$(version $containerd)"
# Snapshotters and tracing that a node on overlayfs never loads.
trim="no_aufs no_btrfs no_devmapper no_zfs no_erofs no_tracing urfave_cli_no_docs"

build 0 "$trim" "$stamp" containerd "$containerd/cmd/containerd"
# Without a build ID, the shim changes only with its code; see the end of this file.
build 0 "$trim no_grpc" "-buildid= $stamp" containerd-shim-runc-v2 ./shim
build 0 "$trim" "$stamp" ctr "$containerd/cmd/ctr"

build 1 "seccomp netgo osusergo urfave_cli_no_docs" \
	"-buildid= -extldflags -static -X main.version=$(version github.com/opencontainers/runc)" \
	runc github.com/opencontainers/runc

echo "build pause"
${CC:-cc} -Os -Wall -Wextra -static -s -o "$out/pause.new" "$here/pause/pause.c"
replace pause

# For the bill of materials: Go's build information omits C libraries.
echo 'glibc __GLIBC__ __GLIBC_MINOR__' | ${CC:-cc} -E -P -include features.h - |
	sed -n 's/^\(glibc [0-9]*\) /\1./p' >"$out/pause.libraries"
echo "libseccomp $seccomp" | cat - "$out/pause.libraries" >"$out/runc.libraries"

mkdir -p "$out/cni"
plugins=github.com/containernetworking/plugins
about="-X $plugins/pkg/utils/buildversion.BuildVersion=$(version $plugins)"
build 0 "" "$about" cni/bridge "$plugins/plugins/main/bridge"
build 0 "" "$about" cni/loopback "$plugins/plugins/main/loopback"
build 0 "" "$about" cni/host-local "$plugins/plugins/ipam/host-local"
build 0 "" "$about" cni/portmap "$plugins/plugins/meta/portmap"

for name in notify git; do
	echo "build holdfast-$name"
	CGO_ENABLED=0 go build -C "$here/$name" -trimpath -buildvcs=false -ldflags "-s -w -buildid=" -o "$out/holdfast-$name.new" .
	replace "holdfast-$name"
done

# In a module of its own, because it needs Holdfast's version of the Kubernetes libraries, not containerd's.
echo "build helm"
helm=helm.sh/helm/v4
stamp="-X $helm/internal/version.version=$(go list -C "$here/helm" -m -f '{{.Version}}' $helm)"
CGO_ENABLED=0 go build -C "$here/helm" -trimpath -ldflags "-s -w $stamp" -o "$out/helm.new" $helm/cmd/helm
replace helm

# In a module of its own, so that its cloud libraries raise none of containerd's dependencies.
echo "build restic"
CGO_ENABLED=0 go build -C "$here/restic" -trimpath -ldflags "-s -w" -o "$out/restic.new" github.com/restic/restic/cmd/restic
replace restic

# Holdfast's own. Without build IDs and VCS stamps they change only with their code,
# so an upgrade replaces a running one only when it must.
for name in demo holdfast-dns; do
	[ -d "$here/../cmd/$name" ] || continue
	echo "build $name"
	CGO_ENABLED=0 go build -C "$here/.." -trimpath -buildvcs=false -ldflags "-s -w -buildid=" -o "$out/$name.new" "./cmd/$name"
	replace "$name"
done
