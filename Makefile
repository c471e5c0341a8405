# Holdfast's tasks. "make" lists them.

SHELL       := /bin/bash
.DEFAULT_GOAL := help
BIN         := bin
VERSION     := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
# sudo resets PATH; go.dev's instructions install Go here.
export PATH := $(PATH):/usr/local/go/bin
GO          ?= $(or $(shell command -v go),/usr/local/go/bin/go)
# What kubectl prints and sends as its version, in holdfast and alone. Not ":=":
# only a build asks for it.
KUBERNETES   = $(shell $(GO) list -m -f '{{.Version}}' k8s.io/kubernetes)
KUBENUMBER   = $(subst ., ,$(KUBERNETES:v%=%))
KUBEFLAGS    = $(foreach of,k8s.io/component-base/version k8s.io/client-go/pkg/version,-X $(of).gitVersion=$(KUBERNETES) \
	-X $(of).gitMajor=$(word 1,$(KUBENUMBER)) -X $(of).gitMinor=$(word 2,$(KUBENUMBER)))
LDFLAGS      = -s -w -X github.com/holdfast-dev/holdfast/internal/version.Version=$(VERSION) $(KUBEFLAGS)
# The flags are those of "go test" too, so that both share one build cache.
GOBUILD     := CGO_ENABLED=0 $(GO) build
LINT        := $(BIN)/tools/golangci-lint
# Third-party programs that the tests run: in the smoke set, and in the full tier.
SMOKE_PEERS := $(addprefix $(BIN)/tools/,kubectl controlplane)
PEERS       := $(SMOKE_PEERS) $(addprefix $(BIN)/tools/,helm kubeadm vpa-recommender)
AS_ROOT     := $(filter 0,$(shell id -u))
ROOT_DIR    ?= /var/lib/holdfast
PREFIX      ?= /usr
REGISTRY    := holdfast.local
TAG         := dev


help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

## ---- for users

up: deps build ## install what is missing, build, and start a node on this machine
	$(BIN)/holdfast up --detach --root-dir $(ROOT_DIR)

test: $(if $(AS_ROOT),deps-smoke build $(SMOKE_PEERS),deps-unit) ## unit tests and, as root, a smoke set on real parts; installs what is missing
	@./test/runner/run unit smoke

deps: ## install the packages that a build and a node need
	@./hack/deps

deps-unit deps-smoke deps-test deps-conformance:
	@./hack/deps $(@:deps-%=%)

addons   := $(BIN)/holdfast-provisioner $(BIN)/holdfast-node-cleanup $(BIN)/holdfast-metrics-server
programs := $(BIN)/holdfast $(BIN)/holdfast-kubelet $(addons)

build: $(programs) runtime ## build the programs in cmd/ and the runtime beside them

# gRPC's trace pages use templates, beside which the linker drops no exported method:
# a third of this program.
$(BIN)/holdfast-kubelet: GOBUILD += -tags grpcnotrace

.PHONY: $(programs)
$(programs):
	@echo "Building $@ (the first time compiles the Kubernetes libraries: about 5 minutes on two cores)"
	@$(GOBUILD) -ldflags '$(LDFLAGS)' -o $@ ./cmd/$(@F)

runtime: ## build containerd, its shim, runc and the CNI plugins into bin/runtime
	@./runtime/build.sh $(BIN)/runtime

images: $(addons) ## build the container images as OCI archives in bin/images (REGISTRY=, TAG=)
	@CGO_ENABLED=0 $(GO) run ./hack/images -bin $(BIN) -registry '$(REGISTRY)' -tag '$(TAG)'

# BUILT=1 installs what is in bin/ as it is.
install: $(if $(BUILT),,build) ## install programs, runtime and systemd units (DESTDIR=, PREFIX=/usr)
	install -D -m 0755 -t $(DESTDIR)$(PREFIX)/bin $(programs)
	mkdir -p $(DESTDIR)$(PREFIX)/libexec/holdfast
	cp -RL $(BIN)/runtime/. $(DESTDIR)$(PREFIX)/libexec/holdfast/
	install -d $(DESTDIR)/lib/systemd/system/holdfast-kubelet.service.d
	for unit in holdfast.service holdfast-kubelet.service holdfast-kubelet.service.d/20-holdfast.conf; do \
		sed 's|/usr/bin/holdfast|$(PREFIX)/bin/holdfast|' deploy/systemd/$$unit > $(DESTDIR)/lib/systemd/system/$$unit || exit 1; \
	done

## ---- for developers

test-full: deps-test build images $(PEERS) $(BIN)/tools/traefik ## unit, integration and end-to-end tests, then the guest (root)
	@./test/runner/run unit integration e2e guest

test-soak: deps-test ## random seeds, fault sweeps, fuzzing and conformance: hours (root)
	@./test/runner/run seeds
	@$(MAKE) -k -j1 faults fuzz conformance

unit: ## tests that need neither root nor a runtime, with the race detector
	@./test/runner/run unit

integration: build images $(PEERS) ## tests of components on real parts (root)
	@./test/runner/run integration

e2e: build $(PEERS) $(BIN)/tools/traefik ## black box: the binary, a real containerd, kubectl (root)
	@./test/runner/run e2e

faults: build $(BIN)/tools/kubectl $(BIN)/tools/kubeadm $(BIN)/tools/controlplane ## inject a crash or a runtime fault at every point: an hour (root)
	@./test/runner/run faults

conformance: deps-conformance build $(addprefix $(BIN)/tools/,controlplane kubectl e2e.test) ## upstream's node and [Conformance] suites (root; SUITE=node|cluster GROUPS=05,31 FOCUS=regexp PROCS=8 RESUME=1)
	@$(GO) run ./test/conformance/cmd -suite '$(SUITE)' -groups '$(GROUPS)' -focus '$(FOCUS)' -procs '$(or $(PROCS),8)' $(if $(RESUME),-resume)

guest-test: build ## tests in an emulated machine: cgroup v2, quota, reboot, power cut (no root)
	@./test/runner/run guest

guest: build ## open a shell in the emulated machine
	@$(GO) run ./test/guest/cmd

controlplane: $(BIN)/tools/controlplane $(BIN)/tools/kubectl ## a real control plane to try things on (ADDRESS=IP: reached from there too)
	@$(GOBUILD) -o $(BIN)/tools/controlplane-up ./test/harness/controlplane/up
	@$(BIN)/tools/controlplane-up -address '$(ADDRESS)' -dir '$(DIR)'

fuzz: ## every fuzz target for 30 s
	@./test/runner/run fuzz

bench: build $(BIN)/tools/controlplane ## measure, and write docs/performance.md
	@./bench/run

fmt: $(LINT) ## format the code
	@$(LINT) fmt ./...

lint: $(LINT) ## run the linters
	@CGO_ENABLED=0 $(LINT) run ./...
	@cd bench/upstreamkubelet && CGO_ENABLED=0 ../../$(LINT) run --config ../../.golangci.yml ./...

verify: $(LINT) $(BIN)/tools/deadcode ## check generated files, go.mod, formatting and dead code
	@./hack/verify

check: lint verify unit ## what to run before sending a change

big: ## list the longest files and functions
	@./hack/big

clean: ## remove what was built
	rm -rf $(BIN)

# The kubectl of the Kubernetes release that we are built from, for tests.
$(BIN)/tools/kubectl: go.mod
	@echo "Building kubectl for the tests (once)"
	@mkdir -p $(BIN)/tools
	@$(GOBUILD) -ldflags '$(KUBEFLAGS)' -o $@ k8s.io/kubernetes/cmd/kubectl

$(BIN)/tools/helm: test/peers/helm/go.mod
	@echo "Building Helm for the tests (once; about a minute)"
	@cd test/peers/helm && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) helm.sh/helm/v4/cmd/helm

$(BIN)/tools/vpa-recommender: test/peers/vpa/go.mod
	@echo "Building the Vertical Pod Autoscaler's recommender for the tests (once; about 2 minutes)"
	@cd test/peers/vpa && $(GOBUILD) -ldflags '-s -w' -o $(abspath $@) k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender

# The version is that of the image in examples/ingress/traefik.yaml.
$(BIN)/tools/traefik: examples/ingress/traefik.yaml
	@echo "Installing Traefik from conda-forge for the tests (once)"
	@conda=$$(command -v micromamba || command -v mamba || command -v conda) || \
		{ echo "Install micromamba, mamba or conda, or copy a traefik binary to $@" >&2; exit 1; }; \
	mkdir -p $(@D) && "$$conda" create -q -y -p $(abspath $@).env --override-channels -c conda-forge traefik=$$(sed -n 's/.*image: .*traefik:v//p' $<) && \
	install $@.env/bin/traefik $@ && rm -rf $@.env

# The components of a real control plane, for tests.
$(BIN)/tools/controlplane: test/harness/controlplane/server/go.mod test/harness/controlplane/server/main.go
	@echo "Building the control plane for the tests (once; about 7 minutes on two cores)"
	@./test/harness/controlplane/server/build.sh $@

$(BIN)/tools/kubeadm: test/harness/controlplane/server/go.mod
	@echo "Building kubeadm for the tests (once; about a minute)"
	@cd test/harness/controlplane/server && $(GOBUILD) -ldflags '-s -w $(KUBEFLAGS)' -o $(abspath $@) k8s.io/kubernetes/cmd/kubeadm

# Upstream's test suites and the binaries of their images. The script builds e2e.test last.
$(BIN)/tools/e2e.test: test/conformance/upstream/go.mod test/conformance/upstream/build.sh
	@echo "Building upstream's test suites (once; about 7 minutes on two cores)"
	@./test/conformance/upstream/build.sh $(BIN)/tools

$(BIN)/tools/deadcode: tools/go.mod
	@$(GOBUILD) -modfile=tools/go.mod -o $@ golang.org/x/tools/cmd/deadcode

$(LINT): tools/go.mod
	@echo "Building the linter (once; about 2 minutes)"
	@mkdir -p $(BIN)/tools
	@CGO_ENABLED=0 $(GO) build -modfile=tools/go.mod -o $@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: help up test test-full test-soak faults deps deps-unit deps-smoke deps-test deps-conformance install build runtime images unit integration e2e conformance guest guest-test controlplane fuzz bench fmt lint verify check big clean
