#!/usr/bin/env bash
# Builds the upstream stack in OUTDIR: one binary for each component. Only the versions are
# shared with Holdfast's runtime, so that no change to that reaches the peer.
#
# Usage: build.sh OUTDIR [NAME]    with NAME, only that binary
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh OUTDIR [NAME]}")
only=${2:-}
cd "$(dirname "$0")/../.."
mkdir -p "$out/cni"
export CGO_ENABLED=0

# build MODULE-DIR NAME PACKAGE [TAGS [LDFLAGS]]
build() {
	[[ -z $only || $only == "$2" ]] || return 0
	echo "build $2" >&2
	go build -C "$1" -tags "${4:-}" -ldflags "-s -w ${5:-}" -o "$out/$2" "$3"
}

server=test/harness/controlplane/server
read -r version source < <(go list -C $server -m -f '{{.Version}} {{.Dir}}' k8s.io/kubernetes)
stamp="-X k8s.io/component-base/version.gitVersion=$version"
build $server etcd go.etcd.io/etcd/server/v3
for name in kube-apiserver kube-controller-manager kube-scheduler kube-proxy; do
	build $server $name k8s.io/kubernetes/cmd/$name '' "$stamp"
done
build bench/upstreammetrics metrics-server sigs.k8s.io/metrics-server/cmd/metrics-server

# The test harness runs "controlplane COMPONENT FLAGS". Its own binary links all four components,
# so each process would also hold the global variables of the other three.
printf '#!/bin/sh\nname=$1\nshift\nexec "${0%%/*}/$name" "$@"\n' >"$out/controlplane"
chmod +x "$out/controlplane"

# The tags are those of upstream's releases; without them the shim and the kubelet are much larger.
containerd=github.com/containerd/containerd/v2/cmd
build runtime containerd $containerd/containerd urfave_cli_no_docs
build runtime ctr $containerd/ctr urfave_cli_no_docs
build runtime containerd-shim-runc-v2 $containerd/containerd-shim-runc-v2 urfave_cli_no_docs,no_grpc
CGO_ENABLED=1 build runtime runc github.com/opencontainers/runc seccomp,netgo,osusergo,urfave_cli_no_docs '-extldflags -static'
for plugin in main/bridge main/loopback ipam/host-local meta/portmap; do
	build runtime "cni/${plugin#*/}" "github.com/containernetworking/plugins/plugins/$plugin"
done
[[ $only && $only != pause ]] || gcc -Os -static -s -o "$out/pause" "$source/build/pause/linux/pause.c"
build bench/upstreamkubelet kubelet ./kubelet selinux,notest,grpcnotrace "$stamp"
