# MortarMQ. `make help` lists the targets. Tests run in three tiers, which docs/internals/ci.md describes: `make test`
# for a contributor, `make ci` after it for every change, and `make soak` before a release.
SHELL := /bin/bash
.SHELLFLAGS := -o pipefail -c

# Everything is compiled as a release is, so that programs, tests, linters and packages share one build cache. The flags
# travel in the environment, where the go commands that tests start find them too. Debug information takes a sixth of
# the compiler's time, and only a debugger needs it.
RELEASE_FLAGS := -trimpath -gcflags=all=-dwarf=false
# The io_uring backend is behind a build tag, and its library links only with -checklinkname=0.
TAGS := uring,grpcnotrace
URING_FLAGS := -tags=$(TAGS) -ldflags=-checklinkname=0
# The environment already has these flags in an inner make, and after `make env`.
USER_GOFLAGS := $(filter-out $(RELEASE_FLAGS) $(URING_FLAGS),$(or $(GOFLAGS),$(shell go env GOFLAGS)))
# Go stops if git cannot read the checkout, as when a container mounts that of another user.
VCS_FLAGS := $(if $(shell git rev-parse --git-dir 2>/dev/null),,$(filter-out $(USER_GOFLAGS),-buildvcs=false))
PLAIN_GOFLAGS := $(strip $(USER_GOFLAGS) $(VCS_FLAGS) $(if $(filter-out 0,$(DEBUG)),,$(RELEASE_FLAGS)))
override export GOFLAGS := $(PLAIN_GOFLAGS) $(URING_FLAGS)
export CGO_ENABLED ?= 0
# The race detector and the example's SQLite need cgo.
WITH_CGO := CGO_ENABLED=1
# The hooks that change the engine for tests are compiled together, once.
HOOK_TAGS := $(TAGS),mutants,clockshift

BIN := bin
TOOLS := .bin
GOLANGCI_VERSION := v2.12.2
GOLANGCI := $(TOOLS)/golangci-lint-$(GOLANGCI_VERSION)
APIDIFF_VERSION := v0.0.0-20261211212107-2c960c75c82f
APIDIFF := $(TOOLS)/apidiff-$(APIDIFF_VERSION)
NFPM_VERSION := v2.48.0
NFPM := $(TOOLS)/nfpm-$(NFPM_VERSION)
HELM_VERSION := v4.2.0
HELM := $(TOOLS)/helm-$(HELM_VERSION)
TESTREPORT := $(TOOLS)/testreport
REPORTS := $(BIN)/reports

DIST := dist
DIST_TARGETS := linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

# A module of its own, which keeps sarama and kafka-go out of go.mod.
KAFKA_TESTS := tests/ports/kafka

FUZZTIME ?= 10s
TEST_TIMEOUT := 40m
ARGS ?=

.PHONY: all build build-quick build-race build-plain run check test test-long stress lint docs etcd cross dist chart chart-push tidy clean clear-results help env
.PHONY: quick unit unit-short unit-rest unit-long unit-plain ring-plain race bench-tests sim-tests fuzz
.PHONY: process commands brokers crash process-race kafka bulk compat compat-api examples
.PHONY: interop interop-deps console-deps interop-go interop-kafka interop-heavy lint-js
.PHONY: soak soak-stress soak-compat soak-long soak-vm soak-kubernetes soak-frameworks soak-variants soak-race soak-seeds soak-interop sim sim-long sim-mutants model-long
.PHONY: bench

all: build

help:
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", gap, substr($$0, 5); gap = "\n"} \
		/^[a-z-]+:.*## / {printf "  %-18s%s\n", $$1, $$2}' $(MAKEFILE_LIST)

INNER_MAKE = env MAKEFLAGS= make --no-print-directory

$(TESTREPORT): $(wildcard tools/ci/testreport/*.go)
	go build -o $@ ./tools/ci/testreport
	@touch $@

# $(call install,PACKAGE,VERSION) installs a pinned tool as the rule's target. Failed downloads are retried; finished ones stay cached.
define install
@mkdir -p $(TOOLS)
@for try in 1 2 3 4 5; do \
	GOFLAGS='$(filter -trimpath -gcflags=%,$(GOFLAGS))' GOGC=400 GOBIN=$(CURDIR)/$(TOOLS) go install $(1)@$(2) && exit 0; \
	echo "$(notdir $(1)) could not be installed (try $$try of 5)"; sleep 5; \
done; exit 1
@mv $(TOOLS)/$(notdir $(1)) $@
endef

# $(call install-conda,PACKAGE,VERSION,PROGRAM) is for tools that take minutes to compile. A machine with micromamba takes
# conda-forge's build of the same version, and any other makes TARGET.built.
define install-conda
@mkdir -p $(TOOLS)
@command -v micromamba >/dev/null && \
	micromamba create -q -y -p $(CURDIR)/$@.conda -c conda-forge --no-deps $(1)=$(2:v%=%) && \
	ln -s $(notdir $@).conda/bin/$(3) $@ || $(INNER_MAKE) $@.built
@[ -e $@ ] || mv $@.built $@
endef

$(GOLANGCI):
	$(call install-conda,golangci-lint,$(GOLANGCI_VERSION),golangci-lint)

$(HELM):
	$(call install-conda,kubernetes-helm,$(HELM_VERSION),helm)

$(HELM).built:
	$(call install,helm.sh/helm/v4/cmd/helm,$(HELM_VERSION))

$(GOLANGCI).built:
	$(call install,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,$(GOLANGCI_VERSION))

$(APIDIFF):
	$(call install,golang.org/x/exp/cmd/apidiff,$(APIDIFF_VERSION))

$(NFPM):
	$(call install,github.com/goreleaser/nfpm/v2/cmd/nfpm,$(NFPM_VERSION))

##@ Build and run

# $(call build-programs,NAMES) replaces a program only if its bytes differ. Go touches even an unchanged output, and
# would then repeat every test that runs it.
define build-programs
@mkdir -p $(BIN)/.new
go build -o $(BIN)/.new/ $(addprefix ./cmd/,$(1))
@for program in $(1); do \
	[ -x $(BIN)/$$program ] && cmp -s $(BIN)/.new/$$program $(BIN)/$$program || \
		cp --remove-destination $(BIN)/.new/$$program $(BIN)/ || exit 1; \
done
endef

build: ## build mortard, mortarmq and mortarctl with io_uring, in bin/; DEBUG=1 adds what a debugger needs
	$(call build-programs,mortard mortarmq mortarctl)

# `make test` does without mortarctl, which links etcd's client, but leaves no outdated one behind.
build-quick:
	$(call build-programs,mortard mortarmq $(notdir $(wildcard $(BIN)/mortarctl)))

# The broker with the race detector, for tests that start it.
build-race:
	@mkdir -p $(BIN)/race
	$(WITH_CGO) go build -race -o $(BIN)/race/ ./cmd/mortard

# tools/deps/etcd pins the version. The build takes minutes, so its result is kept until that module changes.
etcd: $(if $(shell command -v etcd),,$(BIN)/etcd) ## build etcd into bin/ unless one is on PATH, for `mortarmq cluster dev --groups 2`

$(BIN)/etcd: tools/deps/etcd/go.mod tools/deps/etcd/go.sum
	@for try in 1 2 3 4 5; do \
		GOFLAGS= go -C tools/deps/etcd mod download && exit 0; \
		echo "etcd's modules could not be downloaded (try $$try of 5)"; sleep 5; \
	done; exit 1
	GOFLAGS= go -C tools/deps/etcd build -ldflags='-s -w' -o $(abspath $@) go.etcd.io/etcd/server/v3
	@touch $@

build-plain: ## build every package without io_uring
	GOFLAGS='$(PLAIN_GOFLAGS)' go build ./...

run: CONFIGURED = $(MORTAR_CONFIG)$(findstring -config,$(ARGS))
run: build ## start a broker on 127.0.0.1:7188 (WebSocket: 7192, Kafka: 9092, RocketMQ: 8081) with its data in ./data
	./$(BIN)/mortard $(if $(MORTAR_LISTEN_KAFKA)$(CONFIGURED),,--listen-kafka auto) \
		$(if $(MORTAR_KAFKA_ALLOW_FEWER_REPLICAS)$(CONFIGURED),,--kafka-allow-fewer-replicas) \
		$(if $(MORTAR_LISTEN_WS)$(CONFIGURED),,--listen-ws auto) \
		$(if $(MORTAR_LISTEN_ROCKETMQ)$(CONFIGURED),,--listen-rocketmq auto) $(ARGS)

cross: ## build the CLI for macOS and Windows
	for target in darwin/arm64 windows/amd64; do \
		GOFLAGS='$(PLAIN_GOFLAGS)' GOOS=$${target%/*} GOARCH=$${target#*/} go build $(ARGS) -o $(BIN)/$$target/ ./cmd/mortarmq || exit 1; \
	done

dist: $(NFPM) ## build packages, archives and checksums in dist/: make dist [VERSION=v1.2.3] [DIST_TARGETS='linux/amd64']
	tools/release/dist $(NFPM) $(DIST) $(DIST_TARGETS)

chart: $(HELM) ## package the Helm chart in dist/: make chart VERSION=v1.2.3 [IMAGE=registry.example/mortarmq:v1.2.3]
	tools/release/package-chart $(HELM) $(DIST) '$(VERSION)' '$(IMAGE)'

chart-push: $(HELM)
	$(HELM) push $(DIST)/mortarmq-$(VERSION:v%=%).tgz '$(REGISTRY)'

docs: build ## regenerate the reference pages from the code
	MORTARMQ_UPDATE_DOCS=1 go test -count=1 -run '^TestReference' $(call packages-with,TestReference)
	MORTARMQ_UPDATE_DOCS=1 go test -C $(KAFKA_TESTS) -count=1 -run '^TestReference' ./...

tidy: ## tidy the go.mod of every module
	go mod tidy
	go -C $(KAFKA_TESTS) mod tidy
	go -C examples/orders mod tidy
	go -C tools/deps/etcd mod tidy
	go -C tests/harness/rocketclients/programs/goclient mod tidy

env: ## print the compiler's settings, for running go yourself: eval "$(make env)"
	@echo "export GOFLAGS='$(GOFLAGS)' CGO_ENABLED=$(CGO_ENABLED)"

clean: ## remove build output and cached tools
	rm -rf $(BIN) $(TOOLS) dist bench/.cache

##@ Test and lint

test: clear-results quick ## test the core, the packages that you changed, and real brokers briefly; needs only the README's prerequisites
	@touch $(REPORTS)/test.passed
	@$(TESTREPORT) omitted $(REPORTS)
	@echo "make test: passed"

check: build lint unit-short ## build, lint and run all unit tests in their short form

clear-results:
	@rm -f $(REPORTS)/*.json $(REPORTS)/test.passed

test-long: sim sim-tests sim-mutants unit bench-tests unit-plain race process compat ## run the long tests that need no Java or browser

stress: build $(if $(filter -race,$(ARGS))$(MORTARMQ_TEST_RACE),build-race) ## repeat tests until one fails: make stress PKG=./engine RUN=TestName [COUNT=100] [JOBS=4] [ARGS=-race]
	@$(if $(filter -race,$(ARGS)),$(WITH_CGO)) tools/ci/stress '$(PKG)' '$(value RUN)' '$(or $(COUNT),100)' '$(or $(JOBS),4)' $(ARGS)

include .ci/stages.mk

ci: $(TESTREPORT) ## after make test, run lint and all other tests and print each stage's time (installs packages; needs root or sudo)
	@[ -f $(REPORTS)/test.passed ] || { echo "make ci needs a passed make test; run that first" >&2; exit 1; }
	@rm -f $(STAGES:%=$(REPORTS)/%.*) $(REPORTS)/unit.json $(REPORTS)/unit-short.json
	@$(INNER_MAKE) -s -j $(addprefix ci/,$(STAGES))
	@$(TESTREPORT) summary $(REPORTS) $(if $(wildcard $(REPORTS)/test.time),test) $(STAGES)

# $(call packages-tagged,PATTERN) lists the packages that have a file for one of these build tags.
packages-tagged = $$(git grep -lE '^//go:build .*\b($(1))\b' -- '*.go' | sed -E 's|(.*)/.*|./\1|' | sort -u)

# The linter's cache has absolute paths, to which the exclusions of another checkout would not apply.
lint: export GOLANGCI_LINT_CACHE = $(CURDIR)/$(TOOLS)/lint-cache

# golangci-lint includes go vet, so vet runs only on the files that golangci-lint's build tags leave out.
lint: $(GOLANGCI) ## check formatting, go vet, golangci-lint and go.mod
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not gofmt'ed: $$out"; exit 1; fi
	go vet -tags=$(HOOK_TAGS) $(call packages-tagged,mutants|clockshift)
	go vet -tags=$(TAGS),modeldisk $(call packages-tagged,modeldisk)
	GOFLAGS='$(PLAIN_GOFLAGS)' go vet $(call packages-tagged,uring)
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOLANGCI) run --build-tags=$(TAGS),interop ./... ./tests/upgrade/testdata/load \
		./internal/testkit/clientapp/testdata/app
	go mod tidy -diff
	cd $(KAFKA_TESTS) && GOFLAGS='$(PLAIN_GOFLAGS)' $(CURDIR)/$(GOLANGCI) run ./... && go mod tidy -diff

##@ Single test suites

# Process tests start mortard. They live under tests/, or under cmd/PROGRAM/tests/ if they need that program's internal
# packages.
UNIT = $$(go list ./... | grep -v /tests/)
# The two development tools have the targets sim-tests and bench-tests.
PRODUCT_UNITS = $$(go list ./... | grep -vE '/tests/|/mortarmq/bench(/|$$)')
# `make test` runs the packages that an acknowledged message depends on. The slowest come first, so that they run while
# the others compile.
CORE := ./engine ./wal/... ./client ./engine/cluster/replica ./engine/delivery/ledger ./engine/delivery \
	./engine/delivery/jobs ./engine/delivery/timerstore ./engine/shard ./engine/shard/producer ./ring \
	./protocol ./internal/batch
# These check the style and the layering of all sources.
SOURCE_CHECKS := ./tools/style ./tools/lint/imports
PROCESSES := ./tests/... ./cmd/mortarctl/tests/... ./cmd/mortarmq/tests/...

# The lists tests/NAME.txt have lines of a package and a test. $(call tests-in,NAMES) is a pattern for their tests, and
# $(call packages-in,NAMES) has their packages in this module.
column = $(sort $(shell awk '/^[a-z]/ {print $$$(1)}' $(2:%=tests/%.txt)))
tests-in = '^($(shell echo $(call column,2,$(1)) | tr ' ' '|'))$$'
packages-in = $(addprefix ./,$(filter-out $(KAFKA_TESTS)%,$(call column,1,$(1))))

# $(call packages-with,PREFIX) lists this module's packages that have a test whose name starts with PREFIX.
packages-with = $(filter-out ./$(KAFKA_TESTS)/%,$(sort $(dir $(shell grep -rl --include='*_test.go' --exclude-dir=node_modules '^func $(1)' ./*/))))

INTEROP_TESTS := interop-go interop-kafka interop-heavy
TESTS := quick unit unit-short unit-rest unit-long bench-tests race commands brokers crash process-race kafka bulk \
	compat compat-api examples $(INTEROP_TESTS)
$(TESTS) unit-plain ring-plain sim-tests sim-mutants: $(TESTREPORT)

# Tests that need programs take those that were just built.
$(TESTS) soak-compat soak-interop soak-long soak-vm soak-frameworks soak-variants soak-race stress docs: export MORTARMQ_TEST_BINARIES = $(CURDIR)/$(BIN)

# With Go's default goal, the collector takes half of the unit tests' time, and a fifth of the compiler's.
$(TESTS) unit-plain ring-plain sim sim-tests sim-long sim-mutants: export GOGC = 400
build build-quick build-race build-plain lint fuzz cross: export GOGC = 400
# The brokers of these tests keep the default.
commands brokers kafka crash bulk process-race compat examples $(INTEROP_TESTS): private EXEC := -exec 'env -u GOGC'

# Most tests wait for leases, elections and retries, so many run together.
PARALLEL := -parallel 8 -p 2
unit unit-rest unit-long: PARALLEL := -parallel 16 -p 3
# These are bound by the CPU, so more tests at once would only bring each closer to its time limit.
unit-plain race: PARALLEL := -parallel 8 -p 2
quick unit-short: PARALLEL := -parallel 16 -p 5
interop-go: PARALLEL := -parallel 3 -p 6
# Brokers with the race detector fill two cores. More packages at once only make their tests miss deadlines.
process-race: PARALLEL := -parallel 3 -p 2
commands brokers: PARALLEL := -parallel 4 -p 3
# Each history runs a cluster with a short lease. With more at once, a slow machine spends its time on elections.
crash: PARALLEL := -parallel 4 -p 2
bulk: PARALLEL := -parallel 1 -p 1
interop-heavy interop-kafka: PARALLEL := -parallel 3 -p 1

# `make lint` runs vet. Pipe GOTEST into $(RECORD), or into $(call record,-SUFFIX) for a target's further commands.
GOTEST = go test -json -vet=off $(EXEC) $(PARALLEL) -timeout $(TEST_TIMEOUT)
record = $(abspath $(TESTREPORT)) record $(abspath $(REPORTS))/$@$(1).json
RECORD = $(call record,)

# Only `make soak` runs the tests named TestSoak. $(call skip,LISTS) skips them and the tests in those lists.
skip = -skip '^TestSoak'$(if $(1),'|'$(call tests-in,$(1)))

# Go repeats only the packages whose code, inputs or programs have changed; see tests/harness/testcache.
quick: build-quick
	changed=$$(tools/ci/changed-packages) && \
		MORTARMQ_TEST_QUICK=1 $(GOTEST) -short $(call skip,bulk) ./tests/broker/smoke $(CORE) $(SOURCE_CHECKS) $$changed | $(RECORD)
	$(GOTEST) -run '^Test(Manual|Makefile)_' ./tests/operate/docs | $(call record,-docs)

unit: build ## run all unit tests at their full size
	$(GOTEST) $(call skip) $(UNIT) | $(RECORD)

# The engine's tests wait for the disk for minutes, so they start first and the other packages compile meanwhile.
unit-short: build
	$(GOTEST) -short $(call skip) ./engine $(PRODUCT_UNITS) | $(RECORD)

# These two complete `make test`: the packages outside the core, and the tests that it shortened or skipped.
unit-rest: build
	$(GOTEST) $(call skip,bulk) $$(printf '%s\n' $(PRODUCT_UNITS) | grep -vxF "$$(go list $(CORE) $(SOURCE_CHECKS))") | $(RECORD)

unit-long: build quick
	shortened=$$($(TESTREPORT) shortened $(REPORTS)/quick.json) && \
		$(GOTEST) $(call skip,bulk) $$shortened | $(RECORD)

bench-tests: build
	$(GOTEST) $(call skip) ./bench/... | $(RECORD)

unit-plain: ring-plain ## test the disk backends and the broker as built without io_uring
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) $(call skip) ./cmd/mortard ./cmd/mortard/internal/broker | $(RECORD)

ring-plain:
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) ./ring/... | $(RECORD)

# The packages in which most goroutines share state. The engine's loops meet the race detector in process-race.
RACE_UNITS := ./client ./client/internal/link ./net/native ./net/peer ./net/kafka ./net/kafka/internal/groups \
	./net/gateway ./internal/budget ./ring

race: build ## run the unit tests of the most concurrent packages with the race detector (needs gcc)
	$(WITH_CGO) $(GOTEST) -race -short $(call skip) $(RACE_UNITS) | $(RECORD)

# The release guard and the interop tests have targets of their own.
process: commands brokers kafka crash bulk process-race ## test real broker processes

UNLISTED = -count=1 $(call skip,bulk)
# These packages test commands and fixtures, and put little concurrent load on a broker.
COMMANDS := operate/(cli|deploy|docs|restore)|harness|restore|cluster/scaleout
COMMAND_PROCESSES = $$(go list $(PROCESSES) | grep -E '/tests/($(COMMANDS))(/|$$)')
BROKER_PROCESSES = $$(go list $(PROCESSES) | grep -vE '/tests/(upgrade|faults|broker/smoke|$(COMMANDS))(/|$$)')

commands: build ## test the command line, restores and the manual's examples
	$(GOTEST) $(UNLISTED) $(COMMAND_PROCESSES) | $(RECORD)

brokers: build ## run the process tests of clusters, groups, transports and gateways
	$(GOTEST) $(UNLISTED) $(BROKER_PROCESSES) | $(RECORD)

kafka: build ## run franz-go, sarama and kafka-go against brokers
	cd $(KAFKA_TESTS) && $(GOTEST) $(UNLISTED) ./... | $(RECORD)

process-race: build build-race ## repeat the tests of tests/race.txt with the race detector in the broker and the Go client (needs gcc)
	$(WITH_CGO) $(GOTEST) -race -count=1 -run $(call tests-in,race) $(call packages-in,race) | $(RECORD)
	cd $(KAFKA_TESTS) && MORTARMQ_TEST_RACE=1 $(GOTEST) -count=1 -run $(call tests-in,race) . | $(call record,-kafka)

crash: build ## run the crash and history tests against the normal broker
	$(GOTEST) $(UNLISTED) ./tests/faults/history/... ./tests/faults/crash/... | $(RECORD)

bulk: build ## run the tests of tests/bulk.txt, one at a time
	$(GOTEST) -count=1 -run $(call tests-in,bulk) $(call packages-in,bulk) | $(RECORD)

compat compat-api soak-compat soak-long: export MORTARMQ_APIDIFF = $(CURDIR)/$(APIDIFF)

compat: build $(APIDIFF) ## check APIs, data, clients and upgrades against the releases: make compat [ARGS='-run Data']
	$(GOTEST) -count=1 $(call skip) ./tests/upgrade $(ARGS) | $(RECORD)

compat-api: $(APIDIFF)
	$(GOTEST) -count=1 -run '^TestGoAPI' ./tests/upgrade | $(RECORD)

# Each example is a module of its own. Linking the system's SQLite, where there is one, saves compiling it.
examples: build ## vet and test the example programs (needs a C compiler)
	cd examples/orders && export $(WITH_CGO) GOFLAGS='$(PLAIN_GOFLAGS) $(if $(wildcard /usr/include/sqlite3.h),-tags=libsqlite3)' && \
		go vet . && $(GOTEST) -count=1 . | $(RECORD)

interop: $(INTEROP_TESTS) examples lint-js ## run the tests that need Java, a browser or system packages (installs them; needs root or sudo)

interop-deps:
	tools/deps/interop-deps $(TOOLS)

console-deps: interop-deps
	npm --prefix net/gateway/console ci
	npm --prefix client/web ci

INTEROP_PATH = PATH="$(abspath $(TOOLS)):$$PATH:/usr/sbin:$(abspath $(BIN))"
INTEROP_GOTEST = $(INTEROP_PATH) $(GOTEST) -tags=$(TAGS),interop -count=1

interop-go soak-race soak-kubernetes: export MORTARMQ_HELM = $(CURDIR)/$(HELM)

interop-go: build interop-deps $(NFPM) $(HELM)
	$(INTEROP_GOTEST) -run '^TestInterop' -skip $(call tests-in,heavy) $(call packages-with,TestInterop) | $(RECORD)

interop-kafka: build interop-deps
	cd $(KAFKA_TESTS) && $(INTEROP_GOTEST) -run '^TestInterop' ./... | $(RECORD)

interop-heavy: build interop-deps console-deps
	$(INTEROP_GOTEST) -run $(call tests-in,heavy) $(call packages-in,heavy) | $(RECORD)

lint-js: console-deps ## lint and type-check the JavaScript client, the console, the guides' workers and the test scripts
	tools/deps/rocketmq-clients lint
	tools/deps/schemathesis lint
	tools/lint/lint-guides $(TOOLS)
	clients=$$(tools/deps/rocketmq-clients) && cd $(KAFKA_TESTS)/testdata && \
		$$clients/venv/bin/ruff check --no-cache --line-length 120 --select E,F,B,I steadyproducer.py delayedjobs.py movingclients.py ../linkcut/testdata/apps.py && \
		$$clients/node_modules/.bin/eslint --max-warnings 0 --config $$clients/eslint.config.mjs steadyproducer.mjs delayedjobs.mjs && \
		cd ../linkcut/testdata && $$clients/node_modules/.bin/eslint --max-warnings 0 --config $$clients/eslint.config.mjs apps.mjs && \
		cd $(CURDIR)/tests/ports/tracing/testdata && $$clients/node_modules/.bin/eslint --max-warnings 0 --config $$clients/eslint.config.mjs client.mjs
	npm --prefix client/web run lint
	npm --prefix client/web run typecheck
	npm --prefix net/gateway/console run lint
	npm --prefix net/gateway/console run typecheck

##@ Simulate

SIM := go run ./tests/faults/sim/cmd/sim

sim: ## simulate cluster runs; fail on a violation or insufficient fault coverage: make sim [SEEDS=2000]
	$(SIM) --seeds $(or $(SEEDS),2000)

sim-tests:
	$(GOTEST) $(call skip) ./tests/faults/sim/... | $(RECORD)

sim-long: model-long ## run model-long, then a long simulation: make sim-long SEEDS=200000 [FIRST=n] [ARGS='--workers 4']
	$(SIM) --seeds $(or $(SEEDS),20000) --first $(or $(FIRST),1) $(ARGS)

sim-mutants: ## check that the simulators detect injected bugs
	$(GOTEST) -tags=$(HOOK_TAGS) -count=1 -timeout 0 -run Mutants ./engine/cluster/replica ./wal/... | $(RECORD)
	go run -tags=$(HOOK_TAGS) ./tests/faults/sim/cmd/sim --mutants --seeds 2000 $(ARGS)

model-long: ## run the model tests with 10000 steps per seed: make model-long [MODEL_SEEDS=5000] [FIRST=n]
	go test -count=1 -timeout 0 -run Model ./engine/coord/group -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Model ./net/kafka/internal/membership -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run RandomRuns ./engine/delivery/ledger -args -model.steps 10000 -model.seeds $(or $(MODEL_SEEDS),1000) -model.first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Letters_RandomLives ./engine/delivery -args -letters.steps 10000 -letters.seeds $(or $(MODEL_SEEDS),1000) -letters.first $(or $(FIRST),0)

##@ Soak: fresh seeds, and tests that are too slow for CI

SOAK_PARTS := soak-stress fuzz soak-seeds soak-interop soak-compat soak-long soak-vm soak-kubernetes soak-frameworks soak-variants soak-race

soak: ## make every target below in turn, or with ARGS only the first (installs packages): make soak [DURATION=30m] [FUZZTIME=5m]
	$(INNER_MAKE) -k $(if $(ARGS),soak-stress,$(SOAK_PARTS)) FUZZTIME=$(FUZZTIME) SEEDS=$(or $(SEEDS),50)

soak-stress: ## stress-test real brokers with fresh seeds: make soak-stress [DURATION=30m] [SEED=n] [ARGS='--race --only groups']
	@mkdir -p $(BIN)
	go run ./tests/faults/crash/cmd/soak --duration $(or $(DURATION),10m) --report $(BIN)/failover.json $(ARGS)

fuzz: ## give every fuzz target random inputs: make fuzz [FUZZTIME=5m]
	tools/ci/fuzz build $(BIN)/fuzz
	tools/ci/fuzz run $(BIN)/fuzz $(FUZZTIME)

soak-seeds: ## run the simulator, the models and the cut connections with fresh seeds: make soak-seeds [FIRST=n]
	first=$(or $(FIRST),$$(shuf -i 10000-1000000000 -n 1)) && echo "soak-seeds: FIRST=$$first" && \
		$(INNER_MAKE) sim-long FIRST=$$first SEEDS=5000 MODEL_SEEDS=100 && \
		go test -vet=off -count=1 -run Random ./internal/budget -first $$first && \
		go test -vet=off -count=1 -run Cut ./tests/ports/transport -seed $$first

soak-interop: build interop-deps ## run fresh seeds of the history test with every client, and of the comparison with Kafka: make soak-interop [SEEDS=200]
	$(INTEROP_PATH) go run ./tests/faults/history/cmd/history --seeds $(or $(SEEDS),200)
	$(INTEROP_PATH) go run ./tests/faults/history/cmd/history --seeds $(or $(SEEDS),200) --stalls
	$(INTEROP_PATH) go run ./tests/faults/history/cmd/history --seeds $(or $(SEEDS),200) --stalls --mix-with f8c48190
	go test -C $(KAFKA_TESTS) -tags=$(TAGS),interop -count=1 -timeout 0 -run '^Test(Interop|Soak)' ./differential -seed 0 -seeds $(or $(SEEDS),200)
	go test -v -tags=$(TAGS),interop -count=1 -timeout 0 -run '^TestSoakSchemathesis$$' ./tests/ports/httpapi -schemathesis.seed 0 -schemathesis.examples $(or $(SEEDS),200)

# Packages run one at a time, because many of these tests fill the machine, and others measure time.
SOAK_FLAGS = -vet=off -count=1 -timeout 2h -p 1
SOAK_TESTS = $(SOAK_FLAGS) -v -tags=$(TAGS),interop -run '$(or $(value RUN),^TestSoak)'

soak-compat: build console-deps $(APIDIFF) ## run the release guard with every release
	MORTARMQ_ALL_RELEASES=1 $(INTEROP_PATH) go test $(SOAK_FLAGS) -tags=$(TAGS),interop -parallel 16 $(call skip) ./tests/upgrade

soak-long: build console-deps $(APIDIFF) ## run the TestSoak tests outside tests/ports/kafka: make soak-long [PKG=./tests/broker/memory] [RUN=TestSoakName]
	$(INTEROP_PATH) go test $(SOAK_TESTS) $(or $(PKG),$(call packages-with,TestSoak))

soak-vm: build ## run crowds against a broker in 512 MiB, under Debian's kernel in QEMU: make soak-vm [CROWDS=paused/kafka,groups]
	tools/deps/vm-deps $(BIN)/vm
	MORTARMQ_TEST_VM=$(CURDIR)/$(BIN)/vm go test $(SOAK_FLAGS) -v -run '^TestSoakVM_' ./tests/broker/memory -crowds '$(CROWDS)'

# The commit of the last release, from which the chart is upgraded.
LAST_RELEASE = $(shell grep -oP 'commit: "\K\w+' tests/upgrade/build_test.go | tail -1)

soak-kubernetes: RELEASE = $(CURDIR)/$(BIN)/release-$(LAST_RELEASE)
soak-kubernetes: build $(HELM) ## run the Helm chart under load on a Kubernetes cluster of its own (needs root): make soak-kubernetes [RUN=TestSoakName]
	tools/deps/kube-deps $(BIN)/kubernetes
	[ -x $(RELEASE)/mortard ] || { mkdir -p $(RELEASE)/source && git archive $(LAST_RELEASE) | tar -x -C $(RELEASE)/source && \
		go -C $(RELEASE)/source build -buildvcs=false -o .. ./cmd/mortard ./cmd/mortarmq && rm -r $(RELEASE)/source; }
	MORTARMQ_TEST_BINARIES=$(CURDIR)/$(BIN) MORTARMQ_TEST_RELEASE=$(RELEASE) \
		go test -exec '$(CURDIR)/tools/ci/kube-cluster $(CURDIR)/$(BIN)/kubernetes' $(SOAK_TESTS) ./tests/operate/kubernetes

soak-frameworks: build interop-deps ## run those of tests/ports/kafka, such as Flink and Connect through kills: make soak-frameworks [PKG=./costs] [RUN=TestSoakName]
	$(INTEROP_PATH) go test -C $(KAFKA_TESTS) $(SOAK_TESTS) $(or $(PKG),./...)

soak-variants: build build-plain cross ## build and test without io_uring, and build for other systems
	GOFLAGS='$(PLAIN_GOFLAGS)' go test $(SOAK_FLAGS) -parallel 8 $(call skip,bulk) ./engine $$(go list ./cmd/... | grep -v /tests/)
	GOFLAGS='$(PLAIN_GOFLAGS)' go test $(SOAK_FLAGS) -run $(call tests-in,bulk) ./engine

soak-race: build build-race interop-deps $(NFPM) $(HELM) ## repeat the unit and process tests with the race detector
	$(WITH_CGO) go test $(SOAK_FLAGS) -race -short -parallel 8 $(call skip) $$(go list ./... | grep -v /tests/)
	$(WITH_CGO) go test $(SOAK_FLAGS) -race -parallel 3 $(call skip,bulk) ./tests/broker/smoke $(BROKER_PROCESSES) $(COMMAND_PROCESSES)
	MORTARMQ_TEST_RACE=1 go test -C $(KAFKA_TESTS) $(SOAK_FLAGS) -parallel 8 $(call skip) ./...
	MORTARMQ_TEST_RACE=1 $(INTEROP_PATH) go test $(SOAK_FLAGS) -parallel 3 -tags=$(TAGS),interop \
		-run '^TestInterop' -skip $(call tests-in,heavy) $(call packages-with,TestInterop)

##@ Benchmark

# The model is a broker that replaces flushes with a delay. Only rows that are chosen by name can need it.
bench: MODEL = $(if $(ROWS)$(ARGS),$(BIN)/model/mortard)
bench: MODEL_TAGS = $(TAGS),modeldisk
bench: build ## measure throughput and latency within 5 minutes: make bench [DIR=/mnt/nvme] [BASE=ref] [PEERS=kafka] [ROWS=tail|steady|faults|jobs] [PROFILE=1] [ARGS=--help]
	$(if $(MODEL),go build -tags=$(MODEL_TAGS) -o $(MODEL) ./cmd/mortard)
	@go run ./bench/cmd/mortarbench --mortard ./$(BIN)/mortard $(if $(MODEL),--model ./$(MODEL)) \
		$(if $(DIR),--dir '$(DIR)') $(if $(BASE),--base '$(BASE)') $(if $(PEERS),--peers $(PEERS)) \
		$(if $(ROWS),--rows '$(ROWS)') $(if $(PROFILE),--profile) $(ARGS)
