#!/usr/bin/env bash
# Builds the control plane's components as one binary at the given path, or another program of Kubernetes.
# The version that they report is the module's.
#
# Usage: build.sh FILE [PACKAGE]
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh FILE [PACKAGE]}")
cd "$(dirname "$0")"
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<<"${version#v}"
of=k8s.io/component-base/version
mkdir -p "$(dirname "$out")"
CGO_ENABLED=0 go build -ldflags "-s -w -X $of.gitVersion=$version -X $of.gitMajor=$major -X $of.gitMinor=$minor" -o "$out" "${2:-.}"
