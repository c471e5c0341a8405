#!/usr/bin/env bash
# Builds upstream's test suites, Ginkgo and the binaries of the test images into DIR.
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh DIR}")
cd "$(dirname "$0")"
mkdir -p "$out"
export CGO_ENABLED=0
go build -ldflags '-s -w' -o "$out/" github.com/onsi/ginkgo/v2/ginkgo k8s.io/sample-apiserver \
	k8s.io/kubernetes/test/images/{agnhost,nonewprivs,sample-device-plugin}
install -m 0644 "$(go list -m -f '{{.Dir}}' k8s.io/kubernetes)"/test/images/agnhost/porter/localhost.{crt,key} "$out"
(cd ../../.. && go build -ldflags '-s -w' -o "$out/fetch" ./test/conformance/fetch)
# The tests mostly wait, so optimizing them would only slow the build down.
build_suite() {
	go test -c -vet=off -gcflags 'k8s.io/kubernetes/test/e2e/...=-N -l -dwarf=false' -ldflags "-s -w ${2:-}" \
		-o "$out/$1.test" "k8s.io/kubernetes/test/$1"
}
build_suite e2e_node
# Some cluster tests choose their fixtures by the version of their own binary.
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<<"${version#v}"
pkg=k8s.io/component-base/version
build_suite e2e "-X $pkg.gitVersion=$version -X $pkg.gitMajor=$major -X $pkg.gitMinor=$minor"
