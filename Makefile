# Two commands: `make run` starts a development server, and `make test` tests it.
# Both install what is missing first; nothing is installed when nothing is missing.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c

export CARGO_TARGET_DIR ?= $(HOME)/.cache/kuorum-target
export KUORUM_TOOLS ?= $(CARGO_TARGET_DIR)/tools
export PATH := $(HOME)/.cargo/bin:$(PATH)
BIN := $(CARGO_TARGET_DIR)/release/kuorum
DIST_BIN := $(CARGO_TARGET_DIR)/dist/kuorum
PREFIX ?= $(shell [ -w /usr/local/bin ] && echo /usr/local || echo ~/.local)
INSTALL_DIR = $(PREFIX:~/%=$(HOME)/%)/bin

# Arguments for `kuorum dev` (`make run ARGS="--secure-port 7443"`) or for deploy/scripts/test (`make test`).
ARGS ?=
# Not from the environment, where other programs use these names.
DEBUG =
CLUSTER =

.PHONY: help
help: ## List the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

.PHONY: run
run: build ## Build and start `kuorum dev`: an API server with a one-member store
	@exec $(BIN) dev $(ARGS)

# `--workspace` resolves features as the tests do, so that `make test` reuses everything that this compiles.
.PHONY: build
build: setup-build ## Build the binary
	@[ -x $(BIN) ] || echo "The first build takes about 20 minutes on two cores."
	@KUORUM_PROGRESS=$$(tty <&2 || true) cargo build --release --workspace --bin kuorum
	@echo "built $(BIN)"

.PHONY: install
install: build ## Copy the binary to PREFIX/bin: /usr/local if that is writable, otherwise ~/.local
	install -D $(BIN) "$(DESTDIR)$(INSTALL_DIR)/kuorum"
	@[ "$$(command -v kuorum)" -ef "$(INSTALL_DIR)/kuorum" ] || echo 'Put it on the PATH with: export PATH="$(INSTALL_DIR):$$PATH"'

.PHONY: dist
dist: ## An optimised binary as .deb, tarball and images, in DIST (deploy/out/dist)
	@deploy/scripts/setup package
	deploy/package/compile
	deploy/package/build $(DIST_BIN) $(or $(DIST),deploy/out/dist)
	@if docker version >/dev/null 2>&1; then KUORUM_BIN=$(DIST_BIN) deploy/docker/build --kubeadm; \
	  else echo "no Docker engine responds: the images were not built"; fi

.PHONY: release
release: ## Build deploy/out/release for ARCHITECTURES (amd64 arm64), to be uploaded to BASE_URL and IMAGE; docs/releasing.md
	deploy/release/build $(STEPS)

.PHONY: release-test
release-test: ## Test the release in RELEASE_DIR (deploy/out/release), with CHECKS (files profiles e2e); needs root and Docker
	deploy/release/verify $(or $(RELEASE_DIR),deploy/out/release) $(ARGS)

.PHONY: publish
publish: ## Upload the release of TAG to the registry of IMAGE and to GitHub, as the release workflow does; docs/releasing.md
	deploy/release/publish $(STEPS)

.PHONY: bench
bench: setup-build ## Run a short load test and draw its chart, on a new local cluster or on the kubeconfig in CLUSTER; benches/README.md
	@deploy/scripts/setup bench
	cargo build --release --workspace --bin kuorum --bin kuorum-load
	benches/load-test $(if $(CLUSTER),--kubeconfig "$(CLUSTER:~/%=$(HOME)/%)") $(ARGS)

.PHONY: figures
figures: ## Run the benchmarks in ARGS, or those without a result, on KUORUM_BIN, and update the manual; TOOLS=DIR has prebuilt tools; docs/performance.md
	@deploy/scripts/setup bench
	$(if $(TOOLS),,benches/build-tools $(KUORUM_TOOLS)/figures)
	benches/figures --tools $(or $(TOOLS),$(KUORUM_TOOLS)/figures) $(ARGS)

.PHONY: kubernetes
kubernetes: ## Add VERSION=1.38.0 of Kubernetes to the catalog, and print what is new; docs/extending.md
	python3 -B apiserver/schema/generate/release.py $(VERSION) $(ARGS)

.PHONY: test
test: setup-build setup-short-tests ## Run the short tests, or those that ARGS selects; DEBUG=1 recompiles faster
	deploy/scripts/test $(if $(DEBUG),--debug) $(or $(ARGS),--short)

.PHONY: test-all
test-all: setup-build setup-test ## Also run the long tests: torture, containers, packages, the browser, real controllers
	deploy/scripts/test $(ARGS)

# The benchmarks need the workspace's programs, and the etcd of `make cluster-test`.
.PHONY: weekly
weekly: setup-build setup-test ## Run all that CI leaves out, and each benchmark briefly; CHECKS selects, SEED repeats; docs/testing.md
	@deploy/scripts/setup cluster-test
	cargo build --release --workspace
	deploy/scripts/weekly $(CHECKS) $(if $(SEED),--seed $(SEED)) $(ARGS)

.PHONY: check
check: setup-build setup-check ## Check formatting, dependency rules, lints and rustdoc; changes nothing
	cargo fmt --all --check
	deploy/scripts/deny
	deploy/scripts/lint-scripts
	python3 -B tests/test_weekly.py
	python3 -B tests/test_peer_release.py
	python3 -B tests/support/test_testbed.py
	cargo clippy --release --workspace --all-targets --features kuorum-tests/e2e,kuorum-fuzz/targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" cargo doc --release --workspace --no-deps --document-private-items

.PHONY: advisories
advisories: ## Check the dependencies against the RustSec database; unlike `make check`, fail if it cannot be fetched
	@deploy/scripts/setup advisories
	$(KUORUM_TOOLS)/cargo-deny/bin/cargo-deny --locked check --config .deny.toml advisories

.PHONY: check-macos
check-macos: setup-build ## Type-check the product for macOS
	proto/platform/check-macos

.PHONY: fix
fix: setup-build ## Format the code and apply clippy's automatic fixes
	cargo fmt --all
	cargo clippy --release --workspace --all-targets --features kuorum-tests/e2e,kuorum-fuzz/targets --fix --allow-dirty --allow-staged

.PHONY: docs
docs: setup-build ## Regenerate docs/reference (flags, ctl, metrics)
	KUORUM_UPDATE_DOCS=1 deploy/scripts/test $(if $(DEBUG),--debug) _are_current

.PHONY: oracle
oracle: setup-build setup-short-tests ## Replay the recorded responses; ONLY=kind-pods for a part, V=1 for every difference
	$(if $(ONLY),KUORUM_ORACLE_ONLY=$(ONLY)) $(if $(V),KUORUM_ORACLE_VERBOSE=1) \
	  deploy/scripts/test --test e2e oracle:: -- --include-ignored --nocapture

.PHONY: oracle-update
oracle-update: setup-build setup-short-tests ## Remove steps that now match from tests/oracle/differs.txt; adds none
	KUORUM_ORACLE=update deploy/scripts/test --test e2e oracle:: -- --include-ignored --nocapture

ifdef PEER_RELEASE
REFERENCE = $(KUORUM_TOOLS)/peer-$(PEER_RELEASE)/kube-apiserver
ETCD = $(KUORUM_TOOLS)/peer-$(PEER_RELEASE)/etcd
else
REFERENCE = $(KUORUM_TOOLS)/kubernetes/bin/kube-apiserver
ETCD = $(KUORUM_TOOLS)/debian-etcd/usr/bin/etcd
endif
PROMTOOL = $(firstword $(wildcard $(KUORUM_TOOLS)/debian-prom*/usr/bin/promtool) promtool)
DIFFERENTIAL = python3 -B -m tests.differential --etcd $(ETCD) $(REFERENCE) $(BIN)
COVERAGE := $(CARGO_TARGET_DIR)/coverage

.PHONY: differential
differential: build setup-differential ## Compare with PEER_RELEASE, or a REFERENCE server, on generated requests; tests/differential/README.md
	$(DIFFERENTIAL) $(ARGS)

.PHONY: differential-settings
differential-settings: build setup-differential ## Compare with REFERENCE on generated flags, files and reloads; tests/differential/README.md
	python3 -B -m tests.differential.settings --etcd $(ETCD) $(REFERENCE) $(BIN) $(ARGS)

.PHONY: differential-controllers
differential-controllers: build setup-differential ## Compare the built-in controllers with kube-controller-manager; tests/differential/README.md
	python3 -B -m tests.differential.controllers --etcd $(ETCD) $(REFERENCE) $(BIN) $(ARGS)

.PHONY: differential-operations
differential-operations: build setup-differential ## Compare flags, bootstrap objects, metrics and warnings with REFERENCE; tests/differential/README.md
	python3 -B -m tests.differential.operations --etcd $(ETCD) --promtool $(PROMTOOL) $(REFERENCE) $(BIN) $(ARGS)

.PHONY: compare-x509
compare-x509: setup-build ## Compare certificate verification with Go and OpenSSL, which must be installed; docs/testing.md
	deploy/scripts/test --test trust comparison:: -- --ignored --nocapture

# Differences do not fail this target.
.PHONY: coverage
coverage: setup-build setup-coverage ## List the rules of validation that no generated request reaches; tests/differential/README.md
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/deploy/scripts/rustc-coverage cargo build --release --workspace --bin kuorum
	rm -rf $(COVERAGE) && mkdir $(COVERAGE)
	-LLVM_PROFILE_FILE=$(COVERAGE)/%p.profraw $(DIFFERENTIAL) --shrink 0 --report $(COVERAGE)/report.md \
	  $(or $(ARGS),--gates default on --suites rules=15000 objects=2000 schemas=500)
	python3 -B -m tests.differential.coverage $(BIN) $(COVERAGE)

.PHONY: soak
soak: setup-build setup-test ## Crash loop under load for SOAK_SECONDS (600)
	KUORUM_SOAK_SECONDS=$${SOAK_SECONDS:-600} deploy/scripts/test --test e2e cluster::crash_loop -- --nocapture

.PHONY: torture
torture: setup-build setup-test ## Inject faults into a cluster under load for DURATION seconds (300), chosen by SEED; tests/src/torture/README.md
	cargo build --release --workspace --bin kuorum --bin torture
	KUORUM_BIN=$(BIN) $(dir $(BIN))torture $(ARGS)

.PHONY: drills
drills: setup-build setup-test ## Cause incidents, and check that the logs, the page and `ctl top` name them; ONLY=slow-disk or kubelet/hangs for some
	KUORUM_DRILLS=$(ONLY) KUORUM_SAMPLE=$(SAMPLE) KUORUM_SEED=$(SEED) \
		deploy/scripts/test $(if $(DEBUG),--debug) --test e2e drills:: -- --ignored --nocapture

.PHONY: compose-test
compose-test: setup-build setup-test ## Follow docs/operations/compose.md on a Compose cluster, under a writer; needs Docker
	cargo build --release --workspace --bin kuorum --bin kuorum-load
	deploy/scripts/test --test e2e compose_operations:: compose_lost_machine:: -- --ignored --nocapture

.PHONY: checker-test
checker-test: setup-build setup-test ## Show that the simulation and the torture suite find planted defects; docs/releasing.md
	deploy/scripts/test --test simulation -- --ignored
	deploy/scripts/test --test e2e torture:: -- --ignored

.PHONY: upgrade-test
upgrade-test: setup-build setup-test ## Upgrade from the previous release and roll back, under load; builds that release once
	previous=$${KUORUM_PREVIOUS_BIN:-$$(deploy/scripts/previous-release)}; \
	  cargo build --release --workspace --bin kuorum --bin torture; \
	  KUORUM_BIN=$(BIN) $(dir $(BIN))torture --upgrade-from "$$previous" $(ARGS)

.PHONY: cluster-test
cluster-test: $(if $(KUORUM_BIN),,build) ## Move a kubeadm cluster in containers to kuorum and back; needs root, Docker and micromamba; tests/cluster/README.md
	@deploy/scripts/setup cluster-test
	KUORUM_BIN=$(or $(KUORUM_BIN),$(BIN)) python3 -B -m tests.cluster $(ARGS)

.PHONY: memory-test
memory-test: $(if $(KUORUM_BIN),,build) ## Play generated histories on front-ends under memory limits, for SEEDS (1-50); needs memory cgroups; tests/memory/README.md
	KUORUM_BIN=$(or $(KUORUM_BIN),$(BIN)) tests/memory/run $(if $(SEEDS),--seeds $(SEEDS)) $(ARGS)

.PHONY: s3-test
s3-test: setup-build setup-test ## Back up to and restore from a real S3 server; needs micromamba, or KUORUM_WEED
	$(if $(KUORUM_WEED),,deploy/scripts/setup s3)
	KUORUM_WEED=$(or $(KUORUM_WEED),$(KUORUM_TOOLS)/seaweedfs/bin/weed) \
	  deploy/scripts/test --test e2e backup:: -- --ignored

# Built with debug assertions and overflow checks.
.PHONY: simulate
simulate: setup-build ## Run SEEDS (100) deterministic simulations from seed FIRST (1), or one SEED; tests/simulation/README.md
	cargo build --release --workspace --config .config/checked-profile.toml --bin simulate
	$(dir $(BIN))simulate $(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),100) --first $(or $(FIRST),1)) $(ARGS)

.PHONY: fuzz
fuzz: setup-build setup-fuzz ## Fuzz the parsers of client input, SECONDS (60) per target; TARGET=yaml for one
	for target in $(or $(TARGET),$$(cargo fuzz list --fuzz-dir tests/fuzz)); do \
	  cargo fuzz run --fuzz-dir tests/fuzz --features fuzzer --sanitizer none $$target -- -max_total_time=$(or $(SECONDS),60) -timeout=10; \
	done

.PHONY: setup-build
setup-build:
	@deploy/scripts/setup build

.PHONY: setup-short-tests
setup-short-tests:
	@deploy/scripts/setup short-tests

.PHONY: setup-test
setup-test:
	@deploy/scripts/setup test

.PHONY: setup-differential
setup-differential:
	@deploy/scripts/setup differential

.PHONY: setup-coverage
setup-coverage:
	@deploy/scripts/setup coverage

.PHONY: setup-check
setup-check:
	@deploy/scripts/setup check

.PHONY: setup-fuzz
setup-fuzz:
	@deploy/scripts/setup fuzz
