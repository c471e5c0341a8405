# Holdfast's tasks. "make" lists them.

SHELL       := /bin/bash
.DEFAULT_GOAL := help
BIN         := bin
# Without a tag, the version is a prerelease of the next one: v0.13.0-dev.TIME.gCOMMIT.
NEXT        := $(shell sed -n 's/^var Version = "\(.*\)"/\1/p' internal/version/version.go)
# Under sudo, git must not rewrite the user's index, which "git diff" and "git describe --dirty" would.
export GIT_OPTIONAL_LOCKS := 0
DIRTY       := $(if $(shell git --no-optional-locks status --porcelain --untracked-files=no 2>/dev/null),-dirty)
VERSION     := $(shell git describe --tags 2>/dev/null || \
	TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=$(NEXT).%cd.g%h 2>/dev/null || echo $(NEXT))$(DIRTY)
ifndef GO
GO          := $(or $(shell ./hack/find-go),go)
endif
# Scripts run the same go.
export PATH := $(if $(filter-out $(shell command -v go),$(filter /%,$(GO))),$(dir $(GO)):)$(PATH)
export TMPDIR := $(shell ./hack/tmpdir)
# What kubectl prints and sends as its version, in holdfast and alone.
KUBERNETES  := $(shell awk '$$1 == "k8s.io/kubernetes" { print $$2 }' go.mod)
KUBENUMBER   = $(subst ., ,$(KUBERNETES:v%=%))
KUBEFLAGS    = $(foreach of,k8s.io/component-base/version k8s.io/client-go/pkg/version,-X $(of).gitVersion=$(KUBERNETES) \
	-X $(of).gitMajor=$(word 1,$(KUBENUMBER)) -X $(of).gitMinor=$(word 2,$(KUBENUMBER)))
LDFLAGS      = -s -w -X github.com/holdfast-dev/holdfast/internal/version.Version=$(VERSION) $(KUBEFLAGS)
export GOFLAGS := $(shell ./hack/goflags)
GOBUILD     := CGO_ENABLED=0 $(GO) build
LINT        := $(BIN)/tools/golangci-lint
# Third-party programs that the tests run: those of a cluster, and all.
CLUSTER     := $(addprefix $(BIN)/tools/,kubectl controlplane)
PEERS       := $(CLUSTER) $(addprefix $(BIN)/tools/,helm kubeadm upstream-kubelet vpa-recommender)
# The last release, which tests upgrade from.
LAST_RELEASE := $(BIN)/tools/v0.12.0
AS_ROOT     := $(filter 0,$(shell id -u))
ON_DEBIAN   := $(shell grep -sx ID=debian /etc/os-release)
ROOT_DIR    ?= /var/lib/holdfast
PREFIX      ?= /usr
REGISTRY    := holdfast.local
# Each set of uncommitted changes gets its own tag, so that an upgrade to it replaces the pods.
TAG         := $(VERSION)$(if $(filter %-dirty,$(VERSION)),.$(shell git diff-index --patch HEAD | sha256sum | cut -c1-8))
# systemd reads units from below /usr/local, but from below no other prefix.
UNITDIR     ?= $(if $(filter /usr/local /usr/local/,$(PREFIX)),/usr/local)/lib/systemd/system
# "make up" links the binary here unless PATH has a holdfast.
LINK        ?= /usr/local/bin/holdfast
DIST        := dist
ARCHES      := amd64 arm64
FORMATS     := deb rpm tar bin
NFPM        := $(BIN)/tools/nfpm
HOST_ARCH    = $(shell $(GO) env GOHOSTARCH)
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || date +%s)
RELEASE      = VERSION='$(VERSION)' SOURCE_DATE_EPOCH=$(SOURCE_DATE_EPOCH) NFPM=$(NFPM) CGO_ENABLED=0

# A line that begins with "## ---- " starts a group.
help:
	@awk -F ':.*## ' 'sub(/^## ---- /, "") { printf "%s%s:\n", gap, $$0; gap = "\n" } \
		/^[a-z0-9-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

## ---- Build and run

tour: ## show each of the five systems at work, without root or a container runtime
	@CGO_ENABLED=0 ./hack/tour

# A new node starts as soon as it can run pods, unless it may need the rest of the runtime.
up: check-root deps check-host $(BIN)/holdfast ## install what is missing, build, and start a node on this machine
	@umask 022 && ./runtime/build.sh $$(./hack/needs-only-pods '$(ROOT_DIR)' && echo --pods-only) $(BIN)/runtime
	@command -v holdfast >/dev/null || ln -sfv '$(abspath $(BIN))/holdfast' $(LINK) || true
	$(BIN)/holdfast up --detach --root-dir $(ROOT_DIR)
	@[[ -e $(BIN)/runtime/helm ]] || echo 'The node can run pods now. Charts, backups, git and notifications need the programs that follow.'
	@umask 022 && ./runtime/build.sh $(BIN)/runtime

test: $(if $(AS_ROOT),deps-smoke check-host $(BIN)/holdfast runtime $(BIN)/tools/kubectl,deps-unit) ## unit tests and, as root, a smoke set on real parts; installs what is missing (RACE=1: with the race detector; RACE=changed: as in CI; STRICT=1: a skipped test fails)
	@./test/runner/run $(if $(filter-out 0,$(STRICT)),,--allow-gaps) $(if $(filter changed,$(RACE)),changed,$(if $(filter-out 0,$(RACE)),unit,plain)) smoke

deps: ## install the packages that a build and a node need
	@./hack/deps

check-root:
	@[[ -n '$(AS_ROOT)' ]] || { echo 'A node needs root: run "sudo make up". To build without starting one, run "make build".' >&2; exit 1; }

# Later builds need little more than the first has left in Go's caches, which each user has for themselves.
check-host: deps
	@[[ -O $(BIN)/holdfast || '$(CHECK_HOST)' == 0 ]] || ./hack/check-host

deps-unit deps-smoke deps-test deps-conformance deps-dist deps-arm64 deps-guest-arm64 deps-bench:
	@./hack/deps $(@:deps-%=%)

addons   := $(BIN)/holdfast-provisioner $(BIN)/holdfast-node-cleanup $(BIN)/holdfast-metrics-server
programs := $(BIN)/holdfast $(BIN)/holdfast-kubelet $(addons)

build: $(programs) runtime ## build the programs in cmd/ and the runtime beside them

# gRPC's trace pages use templates, beside which the linker drops no exported method:
# a third of this program.
$(BIN)/holdfast-kubelet: tags := grpcnotrace

# sudo keeps the user's umask, with which only root might be able to run the programs.
.PHONY: $(programs)
$(programs):
	@echo "Building $@$(if $(wildcard $(programs)),, (the first build compiles Kubernetes' libraries: 6 to 20 minutes on two cores))"
	@umask 022 && CGO_ENABLED=0 ./hack/go-progress build $(if $(tags),-tags $(tags)) -ldflags '$(LDFLAGS)' -o $@ ./cmd/$(@F)

runtime: ## build containerd, its shim, runc, the CNI plugins, Helm and restic into bin/runtime
	@umask 022 && ./runtime/build.sh $(BIN)/runtime

# Other distributions have the build's dependencies under other names and paths.
BUILD_DEPS := $(if $(shell command -v apt-get),deps,check-static)

check-static:
	@./hack/check-static

# BUILT=1 installs or packages what is in bin/ as it is.
install: $(if $(BUILT),,$(if $(DESTDIR),,$(BUILD_DEPS)) build) ## install programs, runtime, units, completions, man pages and examples (DESTDIR=, PREFIX=/usr)
	@DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX:%/=%)' UNITDIR='$(UNITDIR)' ./hack/install $(BIN) $(notdir $(programs))
	@$(if $(DESTDIR),,$(unlink))
	@echo "Installed in $(DESTDIR)$(PREFIX). To start a node: systemctl daemon-reload && systemctl enable --now holdfast"

# Removes the link of "make up", which would shadow an installed binary.
unlink = [[ $$(readlink $(LINK)) != '$(abspath $(BIN))/holdfast' ]] || rm -f $(LINK) || true

## ---- Images and packages

images: $(addons) $(BIN)/holdfast runtime $(if $(ON_DEBIAN),$(BIN)/_nft) ## build the container images of the node and the add-ons as OCI archives in bin/images, tagged with the version and dev (REGISTRY=, TAG=)
	@CGO_ENABLED=0 $(GO) run ./hack/images -bin $(BIN) -out '$(BIN)/images/%s.tar' -registry '$(REGISTRY)' -tag '$(TAG) dev'

# The nft of the node's image; hack/images/nft.go gives the reason. The underscore hides the tree from Go.
$(BIN)/_nft:
	@SUITE=trixie ./hack/sysroot $$($(GO) env GOARCH) $@ nftables

charts: ## package the Helm charts in bin/charts, with the version and the images of "make images" (REGISTRY=, TAG=)
	@rm -rf $(BIN)/charts
	@$(RELEASE) ./hack/charts '$(REGISTRY)' '$(TAG)' $(BIN)/charts

# Only make's command line sets it. The shell may still have the value that an earlier push printed, for another registry.
CHARTS :=

push: $(addons) runtime charts ## build the images and charts of the add-ons, and push them to your registry (REGISTRY=, TAG=, CHARTS=, PLAIN_HTTP=1)
	@rm -rf $(BIN)/addon-images
	@for image in local-volume-provisioner local-volume-node-cleanup metrics-server; do \
		CGO_ENABLED=0 $(GO) run ./hack/images -only $$image -bin $(BIN) -out '$(BIN)/addon-images/%s.tar' -registry '$(REGISTRY)' -tag '$(TAG)' || exit; \
	done
	@HELM=$(BIN)/runtime/helm CHARTS='$(CHARTS)' PLAIN_HTTP='$(PLAIN_HTTP)' ./hack/push '$(REGISTRY)' '$(TAG)' $(BIN)/addon-images $(BIN)/charts

packages: $(if $(BUILT),,$(BUILD_DEPS) $(BIN)/holdfast $(BIN)/holdfast-kubelet runtime) $(NFPM) ## build a deb, an rpm, a tarball and a single file for this machine in dist/ (FORMATS=, MAINTAINER=)
	@$(RELEASE) ./hack/package $(BIN) $(HOST_ARCH) $(DIST) $(FORMATS)

# A release is reproducible, and its images are tagged with its version.
dist: TAG := $(VERSION)
dist: export GOFLAGS += -buildvcs=false
dist: deps-dist $(NFPM) ## build a release in dist/: packages, images, charts, checksums (ARCHES=, REGISTRY=, MAINTAINER=)
	@rm -rf $(DIST)
	@for arch in $(sort $(ARCHES) $(HOST_ARCH)); do $(MAKE) --no-print-directory VERSION='$(VERSION)' build-linux-$$arch || exit; done
	@for arch in $(ARCHES); do \
		$(RELEASE) HOLDFAST=$(BIN)/linux-$(HOST_ARCH)/holdfast ./hack/package $(BIN)/linux-$$arch $$arch $(DIST) $(FORMATS) || exit; \
	done
	@CGO_ENABLED=0 $(GO) run ./hack/images -bin $(BIN) -arches '$(ARCHES)' -out '$(DIST)/%s_$(TAG).oci.tar' -registry '$(REGISTRY)' -tag '$(TAG)'
	@$(RELEASE) ./hack/charts '$(REGISTRY)' '$(TAG)' $(DIST)
	@cd $(DIST) && sha256sum -- * >SHA256SUMS

# Builds one architecture in bin/linux-ARCH, beside the Debian packages that runc and the images take files from.
# Go's build cache ignores the output of pkg-config: without CGO_LDFLAGS, runc would be linked with
# the sysroot of an earlier build.
build-linux-%: sysroot = $(abspath $(BIN))/linux-$*/sysroot
build-linux-%:
	@./hack/sysroot $* $(sysroot) libseccomp-dev $$(CGO_ENABLED=0 $(GO) run ./hack/images -packages)
	@GOARCH=$* CC=$(triplet-$*)-gcc SYSROOT=$(sysroot) CGO_LDFLAGS=-L$(sysroot)/usr/lib/$(triplet-$*) \
		$(MAKE) --no-print-directory BIN=$(BIN)/linux-$* --always-make build $(BIN)/linux-$*/_nft

triplet-amd64 := x86_64-linux-gnu
triplet-arm64 := aarch64-linux-gnu

## ---- Test tiers and layers

# The layers of the full tier, and what each needs. The guest runs alone, because its programs miss their timeouts
# if it has less than a core.
LAYERS            := unit integration+lifetime guest e2e
needs-integration := build images $(PEERS) $(NFPM) $(addprefix $(BIN)/tools/,coredns kube-proxy sops promtool) $(LAST_RELEASE)
needs-lifetime    := build $(LAST_RELEASE)
needs-guest       := build images $(NFPM) $(addprefix $(BIN)/tools/,controlplane upstream-kubelet)
needs-e2e         := build images $(PEERS) $(NFPM) $(addprefix $(BIN)/tools/,cert-manager cert-manager-acme flux traefik coredns kube-proxy crun prometheus rsyslog weed sops) $(LAST_RELEASE)

test-full: deps-test $(foreach layer,$(subst +, ,$(LAYERS)),$(needs-$(layer))) ## unit, integration, lifetime, guest and end-to-end tests: over three hours on two cores (root; LAYERS=, RESUME=1)
	@./test/runner/run $(LAYERS)

test-soak: deps-test ## random seeds, race detector, fault sweeps, fuzzing and conformance: hours (root)
	@./test/runner/run seeds
	@$(MAKE) -k -j1 test-repeat race test-skew test-upstream faults ageing long silence lifetime fuzz guest-arm64 guest-small conformance

test-repeat: deps-smoke $(BIN)/holdfast runtime $(BIN)/tools/kubectl ## the unit tests three times and the smoke set ten times, shuffled, on a busy host; counts each test's failures (root)
	@./test/runner/run repeat

unit: ## tests that need neither root nor a runtime, with the race detector
	@./test/runner/run unit

integration: $(needs-integration) ## tests of components on real parts (root)
	@./test/runner/run integration

test-cluster: deps-smoke build $(CLUSTER) ## the kubelet and the provisioner against a real control plane, in short (root)
	@./test/runner/run cluster

test-skew: build $(CLUSTER) $(BIN)/tools/upstream-kubelet $(addprefix $(BIN)/tools/kubernetes-,1.34 1.38) ## the programs for clusters against older and newer control planes (root)
	@./test/runner/run skew

test-upstream: build $(CLUSTER) $(BIN)/tools/upstream-kubelet ## the same pods under upstream's kubelet and Holdfast's: fixed cases, then generated pods (root; HOLDFAST_UPSTREAM_PODS=150)
	@./test/runner/run upstream

e2e: $(needs-e2e) ## black box: the binary, a real containerd, kubectl (root)
	@./test/runner/run e2e

## ---- Special tests and benchmarks

test-arm64: deps-arm64 ## arm64's unit tests and "holdfast check", under qemu-user (PACKAGES=./...)
	@GOARCH=arm64 $(MAKE) --no-print-directory BIN=$(BIN)/linux-arm64 $(BIN)/linux-arm64/holdfast
	@qemu-aarch64-static $(BIN)/linux-arm64/holdfast check examples/hello.yaml
	@PACKAGES='$(PACKAGES)' ./test/runner/run arm64

compile-arm: ## check that the programs compile for 32-bit arm
	@GOARCH=arm $(GOBUILD) ./cmd/...

race: build $(PEERS) ## the API server's unit tests, and a whole node in some end-to-end tests, with the race detector (root)
	@CGO_ENABLED=1 $(GO) build -race -ldflags '$(LDFLAGS)' -o $(BIN)/race/holdfast ./cmd/holdfast
	@ln -sfn ../runtime $(BIN)/race/runtime
	@./test/runner/run race

faults: build $(BIN)/tools/kubectl $(BIN)/tools/kubeadm $(BIN)/tools/controlplane ## inject a crash or a runtime fault at every point: an hour (root)
	@./test/runner/run faults

lifetime: $(needs-lifetime) ## an operator's steps and accidents in random order, 20 seeds: an hour (root)
	@./test/runner/run lifetime-seeds

ageing: build $(BIN)/tools/kubectl ## check that thousands of pods and rollouts leave nothing in the node: hours (root; HOLDFAST_AGEING_PODS=5000)
	@./test/runner/run ageing

long: $(needs-integration) $(needs-guest) $(needs-e2e) ## long loads and waits, further variants, and every memory leak in a guest: hours (root)
	@./test/runner/run long

silence: build $(addprefix $(BIN)/tools/,kubectl traefik cert-manager) ## check that a healthy, busy node sends no notification for an hour (root)
	@./test/runner/run silence

# Only the kubeadm suite needs these.
FOR_KUBEADM := $(if $(filter-out kubeadm,$(SUITE)),,images $(addprefix $(BIN)/tools/,coredns $(if $(CONTROLPLANE),kubernetes-$(CONTROLPLANE),kubeadm kube-proxy)))

# The guest is installed from the host's Debian release, and runs the host's binaries.
conformance: GUEST ?= $(if $(and $(ON_DEBIAN),$(filter amd64,$(HOST_ARCH))),listed,none)
conformance: deps-conformance build $(addprefix $(BIN)/tools/,controlplane kubectl e2e.test) $(FOR_KUBEADM) ## upstream's node and [Conformance] suites (root; SUITE=node|cluster|kubeadm|netpol|storage GROUPS=05,31 FOCUS=regexp PROCS=8 RESUME=1 GUEST=listed|all|none CONTROLPLANE=1.38)
	@$(GO) run ./test/conformance/cmd -suite '$(SUITE)' -groups '$(GROUPS)' -focus '$(FOCUS)' -procs '$(or $(PROCS),8)' -guest '$(GUEST)' -controlplane '$(CONTROLPLANE)' $(if $(RESUME),-resume)

guest-test: $(needs-guest) ## tests in emulated machines: cgroup v2, quota, power cut, the deb on Debian (no root)
	@./test/runner/run guest

guest-arm64: deps-guest-arm64 $(BIN)/holdfast build-linux-arm64 $(NFPM) ## install the arm64 deb in an emulated machine, and run an application (no root)
	@./test/runner/run guest-arm64

guest-small: build $(NFPM) $(BIN)/tools/cert-manager $(BIN)/tools/traefik ## run cert-manager, Traefik and an application in an emulated machine with little memory (no root; MEMORY=512, in MiB)
	@MEMORY='$(MEMORY)' ./test/runner/run guest-small

guest: build ## open a shell in the emulated machine
	@$(GO) run ./test/guest/cmd

controlplane: $(BIN)/tools/controlplane $(BIN)/tools/kubectl ## a real control plane to try things on (ADDRESS=IP: reached from there too)
	@$(GOBUILD) -o $(BIN)/tools/controlplane-up ./test/harness/controlplane/up
	@$(BIN)/tools/controlplane-up -address '$(ADDRESS)' -dir '$(DIR)'

cover: deps-smoke runtime ## print how much of the provisioner and of backups "make test" covers (root)
	@./hack/cover

fuzz: ## every fuzz target for 30 s
	@./test/runner/run fuzz

bench: deps-bench build $(BIN)/tools/controlplane ## run the benchmarks, and write the tables in the docs: hours (root; PART=docs: only those tables)
	@./bench/run $(PART)

## ---- Checks and upkeep

fmt: $(LINT) ## format the code
	@$(LINT) fmt ./...

lint: $(LINT) ## run the linters
	@CGO_ENABLED=0 $(LINT) run ./...
	@for module in bench/upstreamkubelet runtime/notify runtime/git; do (cd $$module && CGO_ENABLED=0 ../../$(LINT) run --config ../../.golangci.yml ./...) || exit; done

verify: $(LINT) $(BIN)/tools/deadcode ## check generated files, go.mod, formatting and dead code
	@./hack/verify

check: lint verify unit ## what to run before sending a change

outdated: ## list Go and the pinned modules if they have a newer version
	@./hack/outdated

big: ## list the longest files and functions
	@./hack/big

clean: ## remove what was built
	@$(unlink)
	rm -rf $(BIN) $(DIST)

# The kubectl of the Kubernetes release that we are built from, for tests.
$(BIN)/tools/kubectl: go.mod
	@echo "Building kubectl for the tests (once)"
	@mkdir -p $(BIN)/tools
	@$(GOBUILD) -ldflags '$(KUBEFLAGS)' -o $@ k8s.io/kubernetes/cmd/kubectl

$(BIN)/tools/helm: runtime/helm/go.mod
	@echo "Building Helm for the tests (once; about a minute)"
	@cd runtime/helm && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) helm.sh/helm/v4/cmd/helm

# Its chart goes beside it. The build with the ACME issuer is too large for the tests of small machines.
$(BIN)/tools/cert-manager-acme: tags := acme
$(BIN)/tools/cert-manager $(BIN)/tools/cert-manager-acme: test/peers/certmanager/go.mod $(wildcard test/peers/certmanager/*.go)
	@echo "Building cert-manager for the tests (once; about 2 minutes)"
	@cd test/peers/certmanager && $(GOBUILD) -tags '$(tags)' -ldflags '-s -w' -o $(abspath $@) . && rm -rf $(abspath $@).chart && \
	cp -R --no-preserve=mode "$$($(GO) list -m -f '{{.Dir}}' github.com/cert-manager/cert-manager)/deploy/charts/cert-manager" $(abspath $@).chart

# A directory with each controller, and with the manifests of its module in NAME.config.
$(BIN)/tools/flux: test/peers/flux/go.mod test/peers/flux/helm/go.mod
	@echo "Building Flux's controllers for the tests (once; about 6 minutes on two cores)"
	@rm -rf $@ $@.new && mkdir -p $@.new
	@for dir in $(^D); do for module in $$($(GO) list -C $$dir tool); do \
		program=$(abspath $@).new/$${module##*/} && $(GOBUILD) -C $$dir -ldflags '-s -w' -o $$program $$module && \
		cp -R --no-preserve=mode "$$($(GO) list -C $$dir -m -f '{{.Dir}}' $$module)/config" $$program.config || exit; \
	done; done
	@mv $@.new $@

$(BIN)/tools/vpa-recommender: test/peers/vpa/go.mod
	@echo "Building the Vertical Pod Autoscaler's recommender for the tests (once; about 2 minutes)"
	@cd test/peers/vpa && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender

$(BIN)/tools/coredns: test/peers/coredns/go.mod test/peers/coredns/main.go
	@echo "Building CoreDNS for the tests (once; about a minute)"
	@cd test/peers/coredns && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) .

$(BIN)/tools/upstream-kubelet: bench/upstreamkubelet/go.mod
	@echo "Building the upstream kubelet for the tests (once; about 2 minutes)"
	@cd bench/upstreamkubelet && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) ./kubelet

# $(call conda-env,DIRECTORY,PACKAGE) installs a package of conda-forge, with the libraries that it needs.
define conda-env
echo "Installing $(@F) from conda-forge for the tests (once)"; \
conda=$$(command -v micromamba || command -v mamba || command -v conda) || \
	{ echo "Install micromamba, mamba or conda, or copy $(@F) to $@" >&2; exit 1; }; \
mkdir -p $(@D) && rm -rf $(1) && "$$conda" create -q -y -p $(abspath $(1)) --override-channels -c conda-forge $(2)
endef

# $(call from-conda,PACKAGE) links the target to a program of conda-forge.
from-conda = $(call conda-env,$@.env,$(1)) && ln -sf $(@F).env/bin/$(@F) $@ && touch $@

# The oldest control plane that Holdfast supports.
$(BIN)/tools/kubernetes-1.34:
	@$(call conda-env,$@,kubernetes-server=1.34.3)

# The newest one. It is ahead of Holdfast's libraries, and needs a newer Go, which the go command downloads.
$(BIN)/tools/kubernetes-1.38: test/harness/controlplane/server/next.mod test/harness/controlplane/server/main.go
	@echo "Building Kubernetes 1.38 for the tests (once; about 15 minutes on two cores)"
	@export GOTOOLCHAIN=go$$(awk '$$1 == "go" { print $$2 }' $<) GOFLAGS="$$GOFLAGS -modfile=$(<F)" && rm -rf $@ && \
		$(<D)/build.sh $@.new/controlplane && \
		for name in kubeadm kube-proxy; do $(<D)/build.sh $@.new/$$name k8s.io/kubernetes/cmd/$$name || exit; done
	@mv $@.new $@

# Debian's crun is too old for containerd.
$(BIN)/tools/crun:
	@$(call from-conda,crun=1.27)

$(BIN)/tools/sops:
	@$(call from-conda,go-sops)

# SeaweedFS, as an S3 server.
$(BIN)/tools/weed:
	@$(call from-conda,seaweedfs)

# The version is that of the image in examples/ingress/traefik.yaml.
$(BIN)/tools/traefik: examples/ingress/traefik.yaml
	@$(call from-conda,traefik=$$(sed -n 's/.*image: .*traefik:v//p' $<))

$(LAST_RELEASE):
	@./hack/build-release $(@F) 1e43d527 $@ holdfast-provisioner holdfast-metrics-server

# Debian's build of Prometheus lacks Kubernetes discovery.
$(BIN)/tools/prometheus:
	@$(call from-conda,prometheus=2.34.0)

# conda-forge's Prometheus lacks promtool, and installing Debian's would start its service.
$(BIN)/tools/promtool:
	@echo "Unpacking Debian's promtool for the tests (once)"
	@rm -rf $@.new && mkdir -p $@.new && cd $@.new && \
		package=$$(apt-cache show promtool >/dev/null 2>&1 && echo promtool || echo prometheus) && \
		{ apt-get download -qq $$package || { apt-get update -qq && apt-get download -qq $$package; }; } && dpkg -x *.deb .
	@mv $@.new/usr/bin/promtool $@ && rm -rf $@.new

# Installing rsyslog would start its service.
RSYSLOG_DEBS := rsyslog rsyslog-kubernetes libestr0 libfastjson4 liblognorm5
$(BIN)/tools/rsyslog:
	@echo "Unpacking Debian's rsyslog for the tests (once)"
	@rm -rf $@.new && mkdir -p $@.new && cd $@.new && \
		{ apt-get download -qq $(RSYSLOG_DEBS) || { apt-get update -qq && apt-get download -qq $(RSYSLOG_DEBS); }; } && \
		for deb in *.deb; do dpkg -x $$deb . && rm $$deb || exit; done
	@mv $@.new $@

# The components of a real control plane, for tests.
$(BIN)/tools/controlplane: test/harness/controlplane/server/go.mod test/harness/controlplane/server/main.go
	@echo "Building the control plane for the tests (once; about 7 minutes on two cores)"
	@./test/harness/controlplane/server/build.sh $@

$(BIN)/tools/kubeadm $(BIN)/tools/kube-proxy: test/harness/controlplane/server/go.mod
	@echo "Building $(@F) for the tests (once; about a minute)"
	@./test/harness/controlplane/server/build.sh $@ k8s.io/kubernetes/cmd/$(@F)

# Upstream's test suites and the binaries of their images. The script builds e2e.test last.
$(BIN)/tools/e2e.test: test/conformance/upstream/go.mod test/conformance/upstream/build.sh
	@echo "Building upstream's test suites (once; about 7 minutes on two cores)"
	@./test/conformance/upstream/build.sh $(BIN)/tools

$(NFPM): tools/nfpm/go.mod
	@echo "Building nfpm (once; about a minute)"
	@cd tools/nfpm && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) github.com/goreleaser/nfpm/v2/cmd/nfpm

$(BIN)/tools/deadcode: tools/go.mod
	@$(GOBUILD) -modfile=tools/go.mod -o $@ golang.org/x/tools/cmd/deadcode

$(LINT): tools/go.mod
	@echo "Building the linter (once; about 2 minutes)"
	@mkdir -p $(BIN)/tools
	@CGO_ENABLED=0 $(GO) build -modfile=tools/go.mod -o $@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: help check-root check-host check-static outdated tour up test test-full test-cluster test-skew test-upstream test-soak race faults ageing long silence lifetime deps deps-unit deps-smoke deps-test deps-conformance deps-dist deps-arm64 deps-guest-arm64 deps-bench install packages dist test-arm64 compile-arm build runtime images charts push unit integration e2e conformance guest guest-test guest-arm64 guest-small controlplane cover fuzz bench fmt lint verify check big clean
