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
# Usage: runtime/build.sh [--pods-only] OUTDIR
#
# --pods-only leaves out what a node does not need to run pods: Helm, restic, holdfast-git and holdfast-notify.
#
# A program is linked only if its inputs have changed; OUTDIR.inputs has their hashes.
#
# pause and runc need C; runc enters namespaces before the Go runtime starts. They are linked
# statically so that all of these run on any distribution; libseccomp's headers
# and its static library (Debian: libseccomp-dev) must be installed.
#
# For another architecture, set GOARCH, CC, and SYSROOT to a tree that has its
# libseccomp-dev; see hack/sysroot.
set -eu

pods_only=''
if [ "${1:-}" = --pods-only ]; then
	pods_only=1
	shift
fi
if [ $# -ne 1 ]; then
	echo "usage: $0 [--pods-only] OUTDIR" >&2
	exit 2
fi
mkdir -p "$1"
out=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$out/cni" "$out.inputs/cni"
GOFLAGS="$("$here/../hack/goflags") -buildvcs=false"
TMPDIR=$("$here/../hack/tmpdir")
export GOFLAGS TMPDIR CGO_ENABLED=0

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

# build NAME MODULE PACKAGE [LDFLAGS [TAGS]] builds a package of the module in that directory.
# Go cannot tell by itself that a binary without a build ID is up to date.
build() {
	name=$1 module=$here/$2 package=$3 ldflags="-s -w ${4:-}" tags=${5:-}
	[ -e "$out/$name" ] || echo "Building $name"

	packages=$("$here/../hack/go-progress" list -C "$module" -tags "$tags" -deps -export -f '{{.BuildID}} {{.Module}}' "$package")
	inputs=$(echo "$packages $ldflags $GOFLAGS" | cat - "$out/runc.libraries" | sha256sum)
	if [ -e "$out/$name" ] && [ "$inputs" = "$(cat "$out.inputs/$name" 2>/dev/null)" ]; then
		return
	fi

	rm -f "$out.inputs/$name"
	go build -C "$module" -tags "$tags" -ldflags "$ldflags" -o "$out/$name.new" "$package"
	replace "$name"
	echo "$inputs" >"$out.inputs/$name"
}

# version MODULE DEPENDENCY prints the pinned version, which is stamped into the binaries.
version() { go list -C "$here/$1" -m -f '{{.Version}}' "$2"; }

${CC:-cc} -Os -Wall -Wextra -static -s -o "$out/pause.new" "$here/pause/pause.c"
replace pause

# For the bill of materials: Go's build information omits C libraries.
echo 'glibc __GLIBC__ __GLIBC_MINOR__' | ${CC:-cc} -E -P -include features.h - |
	sed -n 's/^\(glibc [0-9]*\) /\1./p' >"$out/pause.libraries.new"
replace pause.libraries
echo "libseccomp $seccomp" | cat - "$out/pause.libraries" >"$out/runc.libraries.new"
replace runc.libraries

# A program with "-buildid=" changes only with its code, so an upgrade replaces a running one only when it must.
containerd=github.com/containerd/containerd/v2
stamp="-X $containerd/version.Version=$(version . $containerd)"
# Snapshotters and tracing that a node on overlayfs never loads.
trim="no_aufs no_btrfs no_devmapper no_zfs no_erofs no_tracing urfave_cli_no_docs"
build containerd . $containerd/cmd/containerd "$stamp" "$trim"
build containerd-shim-runc-v2 . ./shim "-buildid= $stamp" "$trim no_grpc"
build ctr . ./ctr "$stamp" "$trim"

runc=github.com/opencontainers/runc
(
	CGO_ENABLED=1
	build runc . $runc "-buildid= -extldflags -static -X main.version=$(version . $runc)" "seccomp netgo osusergo urfave_cli_no_docs"
)

plugins=github.com/containernetworking/plugins
stamp="-X $plugins/pkg/utils/buildversion.BuildVersion=$(version . $plugins)"
for plugin in main/bridge main/loopback ipam/host-local meta/portmap; do
	build "cni/${plugin#*/}" . $plugins/plugins/$plugin "$stamp"
done

build holdfast-dns .. ./cmd/holdfast-dns -buildid=
build demo .. ./cmd/demo -buildid=

[ -z "$pods_only" ] || exit 0

# In a module of its own, because it needs Holdfast's version of the Kubernetes libraries, not containerd's.
helm=helm.sh/helm/v4
build helm helm $helm/cmd/helm "-X $helm/internal/version.version=$(version helm $helm)"

# In a module of its own, so that its cloud libraries raise none of containerd's dependencies.
# The tag is that of restic's releases. It leaves out a gRPC transport that restic does not use.
build restic restic github.com/restic/restic/cmd/restic "" disable_grpc_modules

build holdfast-notify notify . -buildid=
build holdfast-git git . -buildid=
