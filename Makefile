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
GOLANGCI_VERSION := v2.16.0
GOLANGCI := $(TOOLS)/golangci-lint-$(GOLANGCI_VERSION)
APIDIFF_VERSION := v0.0.0-20261211212107-2c960c75c82f
APIDIFF := $(TOOLS)/apidiff-$(APIDIFF_VERSION)
NFPM_VERSION := v2.48.0
NFPM := $(TOOLS)/nfpm-$(NFPM_VERSION)
HELM_VERSION := v4.2.0
HELM := $(TOOLS)/helm-$(HELM_VERSION)
WEED_VERSION := 4.18
WEED := $(TOOLS)/weed-$(WEED_VERSION)
TESTREPORT := $(TOOLS)/testreport
REPORTS := $(BIN)/reports

DIST := dist
DIST_TARGETS := linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

# A module of its own, which keeps sarama and kafka-go out of go.mod.
KAFKA_TESTS := tests/ports/kafka

FUZZTIME ?= 10s
TEST_TIMEOUT := 40m
ARGS ?=

.PHONY: help build build-race etcd seaweedfs run dist chart docs tidy env clean
.PHONY: test lint lint-js ci stress unit unit-long unit-rest examples
.PHONY: broker ports cluster faults operate upgrade bulk race
.PHONY: interop interop-deps console-deps interop-go interop-kafka interop-heavy
.PHONY: sim sim-mutants soak soak-stress soak-seeds soak-long soak-vm soak-kubernetes soak-builds fuzz bench

.DEFAULT_GOAL := build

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

$(WEED):
	$(call install-conda,seaweedfs,$(WEED_VERSION),weed)

# go install refuses SeaweedFS, whose go.mod replaces modules.
$(WEED).built:
	@for try in 1 2 3 4 5; do \
		source=$$(GOFLAGS= go -C / mod download -json github.com/seaweedfs/seaweedfs@$(WEED_VERSION) | sed -n 's/.*"Dir": "\(.*\)",/\1/p') && \
			GOFLAGS= GOGC=400 go -C "$$source" build -ldflags='-s -w' -o $(CURDIR)/$@ ./weed && exit 0; \
		echo "SeaweedFS could not be built (try $$try of 5)"; sleep 5; \
	done; exit 1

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

# The broker with the race detector, for tests that start it.
build-race:
	@mkdir -p $(BIN)/race
	$(WITH_CGO) go build -race -o $(BIN)/race/ ./cmd/mortard

# `mortarmq cluster dev --groups 2` needs etcd. tools/deps/etcd pins the version. The build takes minutes, so its result
# is kept until that module changes.
etcd: $(if $(shell command -v etcd),,$(BIN)/etcd)

$(BIN)/etcd: tools/deps/etcd/go.mod tools/deps/etcd/go.sum
	@for try in 1 2 3 4 5; do \
		GOFLAGS= go -C tools/deps/etcd mod download && exit 0; \
		echo "etcd's modules could not be downloaded (try $$try of 5)"; sleep 5; \
	done; exit 1
	GOFLAGS= go -C tools/deps/etcd build -ldflags='-s -w' -o $(abspath $@) go.etcd.io/etcd/server/v3
	@touch $@

seaweedfs: $(WEED) ## install the S3 server of the backup tests, for running go yourself: eval "$(make -s seaweedfs | tail -1)"
	@echo "export MORTARMQ_WEED='$(CURDIR)/$(WEED)'"

run: CONFIGURED = $(MORTAR_CONFIG)$(findstring -config,$(ARGS))
run: build ## start a broker on 127.0.0.1:7188 (WebSocket: 7192, Kafka: 9092, RocketMQ: 8081) with its data in ./data
	./$(BIN)/mortard $(if $(MORTAR_LISTEN_KAFKA)$(CONFIGURED),,--listen-kafka auto) \
		$(if $(MORTAR_KAFKA_ALLOW_FEWER_REPLICAS)$(CONFIGURED),,--kafka-allow-fewer-replicas) \
		$(if $(MORTAR_LISTEN_WS)$(CONFIGURED),,--listen-ws auto) \
		$(if $(MORTAR_LISTEN_ROCKETMQ)$(CONFIGURED),,--listen-rocketmq auto) $(ARGS)

dist: $(NFPM) ## build packages, archives and checksums in dist/: make dist [VERSION=v1.2.3] [DIST_TARGETS='linux/amd64']
	tools/release/dist $(NFPM) $(DIST) $(DIST_TARGETS)

chart: $(HELM) ## package the Helm chart in dist/: make chart VERSION=v1.2.3 [IMAGE=registry.example/mortarmq:v1.2.3]
	tools/release/package-chart $(HELM) $(DIST) '$(VERSION)' '$(IMAGE)'

docs: build ## regenerate the reference pages from the code
	MORTARMQ_UPDATE_DOCS=1 go test -count=1 -run '^TestReference' $(call packages-with,TestReference)
	MORTARMQ_UPDATE_DOCS=1 go test -C $(KAFKA_TESTS) -count=1 -run '^TestReference' ./...

tidy:
	go mod tidy
	go -C $(KAFKA_TESTS) mod tidy
	go -C examples/orders mod tidy
	go -C tools/deps/etcd mod tidy
	go -C tests/harness/rocketclients/programs/goclient mod tidy

env: ## print the compiler's settings, for running go yourself: eval "$(make env)"
	@echo "export GOFLAGS='$(GOFLAGS)' CGO_ENABLED=$(CGO_ENABLED)"

clean: ## remove build output and cached tools
	rm -rf $(BIN) $(TOOLS) dist

##@ Test and lint

# This does without mortarctl, which links etcd's client, but leaves no outdated one behind. Go repeats only the packages
# whose code, inputs or programs have changed; see tests/harness/testcache.
test: $(TESTREPORT) ## test the core, the packages that you changed, and real brokers briefly; needs only the README's prerequisites
	@rm -f $(REPORTS)/*.json $(REPORTS)/test.passed
	$(call build-programs,mortard mortarmq $(notdir $(wildcard $(BIN)/mortarctl)))
	changed=$$(tools/ci/changed-packages) && \
		MORTARMQ_TEST_QUICK=1 $(GOTEST) -short $(call skip,bulk) ./tests/broker/smoke $(CORE) $(SOURCE_CHECKS) $$changed | $(RECORD)
	$(GOTEST) -run '^Test(Manual|Makefile)_' ./tests/operate/docs | $(call record,-docs)
	@touch $(REPORTS)/test.passed
	@$(TESTREPORT) omitted $(REPORTS)
	@echo "make test: passed"

stress: build $(if $(filter -race,$(ARGS))$(MORTARMQ_TEST_RACE),build-race) ## repeat tests until one fails: make stress PKG=./engine RUN=TestName [COUNT=100] [JOBS=4] [ARGS=-race]
	@$(if $(filter -race,$(ARGS)),$(WITH_CGO)) tools/ci/stress '$(PKG)' '$(value RUN)' '$(or $(COUNT),100)' '$(or $(JOBS),4)' $(ARGS)

include .ci/stages.mk

ci: $(TESTREPORT) ## after make test, run lint and all other tests and print each stage's time (installs packages; needs root or sudo)
	@[ -f $(REPORTS)/test.passed ] || { echo "make ci needs a passed make test; run that first" >&2; exit 1; }
	@rm -f $(STAGES:%=$(REPORTS)/%.*) $(REPORTS)/unit.json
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
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOLANGCI) run --build-tags=$(TAGS),interop ./... \
		$(addprefix ./tests/upgrade/testdata/,load consumer worker) ./internal/testkit/clientapp/testdata/app
	go mod tidy -diff
	cd $(KAFKA_TESTS) && GOFLAGS='$(PLAIN_GOFLAGS)' $(CURDIR)/$(GOLANGCI) run ./... && go mod tidy -diff

##@ Single suites

# Process tests start mortard. They live under tests/, or under cmd/PROGRAM/tests/ if they need that program's internal
# packages.
UNIT = $$(go list ./... | grep -v /tests/)
# `make test` runs the packages that an acknowledged message depends on. The slowest come first, so that they run while
# the others compile.
CORE := ./engine/cluster ./engine ./wal/... ./client ./engine/cluster/replica ./engine/delivery/ledger ./engine/delivery \
	./engine/delivery/jobs ./engine/delivery/timerstore ./engine/shard ./engine/shard/producer ./ring \
	./protocol ./internal/batch
# These check the style and the layering of all sources.
SOURCE_CHECKS := ./tools/style ./tools/lint/imports

# The lists tests/NAME.txt have lines of a package and a test. $(call tests-in,NAMES) is a pattern for their tests, and
# $(call packages-in,NAMES) has their packages in this module.
column = $(sort $(shell awk '/^[a-z]/ {print $$$(1)}' $(2:%=tests/%.txt)))
tests-in = '^($(shell echo $(call column,2,$(1)) | tr ' ' '|'))$$'
packages-in = $(addprefix ./,$(filter-out $(KAFKA_TESTS)%,$(call column,1,$(1))))

# $(call packages-with,PREFIX) lists this module's packages that have a test whose name starts with PREFIX.
packages-with = $(filter-out ./$(KAFKA_TESTS)/%,$(sort $(dir $(shell grep -rl --include='*_test.go' --exclude-dir=node_modules '^func $(1)' ./*/))))

INTEROP_TESTS := interop-go interop-kafka interop-heavy
SUITES := broker ports cluster faults operate upgrade
TESTS := test unit unit-long unit-rest $(SUITES) bulk race examples $(INTEROP_TESTS)
$(TESTS) sim-mutants: $(TESTREPORT)

# Tests that need programs take those that were just built.
$(TESTS) soak-seeds soak-long soak-vm soak-builds stress docs: export MORTARMQ_TEST_BINARIES = $(CURDIR)/$(BIN)

# Backups go to a real S3 server. `make stress` uses it if it is there.
operate faults soak-seeds soak-long soak-builds: $(WEED)
operate faults soak-seeds soak-long soak-builds: export MORTARMQ_WEED = $(CURDIR)/$(WEED)
stress: export MORTARMQ_WEED = $(abspath $(wildcard $(WEED)))

DEFAULT_GOGC := -exec 'env -u GOGC'
# With Go's default goal, the collector takes half of the unit tests' time, and a fifth of the compiler's.
$(TESTS) sim sim-mutants build build-race lint fuzz: export GOGC = 400
# The brokers of these tests keep the default.
$(SUITES) bulk examples $(INTEROP_TESTS): private EXEC := $(DEFAULT_GOGC)

# Most tests wait for leases, elections and retries, so many run together.
PARALLEL := -parallel 8 -p 2
unit unit-rest unit-long: PARALLEL := -parallel 16 -p 3
test: private PARALLEL := -parallel 16 -p 5
interop-go: PARALLEL := -parallel 3 -p 6
broker ports cluster operate: PARALLEL := -parallel 4 -p 3
# Each history runs a cluster with a short lease. With more at once, a slow machine spends its time on elections.
faults: PARALLEL := -parallel 4 -p 2
bulk: PARALLEL := -parallel 1 -p 1
interop-heavy interop-kafka: PARALLEL := -parallel 3 -p 1

# `make lint` runs vet. Pipe GOTEST into $(RECORD), or into $(call record,-SUFFIX) for a target's further commands.
GOTEST = go test -json -vet=off $(EXEC) $(PARALLEL) -timeout $(TEST_TIMEOUT)
record = $(abspath $(TESTREPORT)) record $(abspath $(REPORTS))/$@$(1).json
RECORD = $(call record,)

# Only `make soak` runs the tests named TestSoak. $(call skip,LISTS) skips them and the tests in those lists.
skip = -skip '^TestSoak'$(if $(1),'|'$(call tests-in,$(1)))

unit: build ## run all unit tests at their full size
	$(GOTEST) $(call skip) $(UNIT) | $(RECORD)

# These two complete `make test`: the tests that it shortened or skipped, and the packages outside the core. The
# benchmark's tests start brokers, so fewer of them run at once.
unit-long: build test
	shortened=$$($(TESTREPORT) shortened $(REPORTS)/test.json) && \
		$(GOTEST) $(call skip,bulk) $$shortened | $(RECORD)

unit-rest: build
	$(GOTEST) $(call skip,bulk) $$(printf '%s\n' $(UNIT) | grep -vxF "$$(go list $(CORE) $(SOURCE_CHECKS) ./bench/...)") | $(RECORD)
	$(GOTEST) -parallel 8 -p 2 $(call skip) ./bench/... | $(call record,-bench)
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) ./ring/... | $(call record,-plain)

# Each folder of tests/ has a target. It leaves out what `make test`, `make bulk` and `make interop` run.
UNLISTED = -count=1 $(call skip,bulk)

broker: build ## test delivery, groups, memory and latency against real brokers
	$(GOTEST) $(UNLISTED) $$(go list ./tests/broker/... | grep -v /smoke) | $(RECORD)

ports: build ## test Kafka, HTTP, RocketMQ, JavaScript, transports and logins
	$(GOTEST) $(UNLISTED) ./tests/ports/... | $(RECORD)
	cd $(KAFKA_TESTS) && $(GOTEST) -parallel 8 -p 2 $(UNLISTED) ./... | $(call record,-kafka)

cluster: build ## test failovers, replica groups and the controller
	$(GOTEST) $(UNLISTED) ./tests/cluster/... ./cmd/mortarctl/tests/... | $(RECORD)

faults: build ## run the crash test, the history test and the simulator's own tests
	$(GOTEST) $(UNLISTED) ./tests/faults/history/... ./tests/faults/crash/... | $(RECORD)
	$(GOTEST) $(call skip) ./tests/faults/sim/... | $(call record,-sim)

operate: build ## test the commands, restores, deploy/, the manual's examples and the harness
	$(GOTEST) $(UNLISTED) ./tests/operate/... ./cmd/mortarmq/tests/... ./tests/harness/... | $(RECORD)

upgrade soak-long: export MORTARMQ_APIDIFF = $(CURDIR)/$(APIDIFF)

upgrade: build $(APIDIFF) ## check the data of every format level, and the last release's programs: make upgrade [ARGS='-run Data']
	$(GOTEST) $(UNLISTED) ./tests/upgrade $(ARGS) | $(RECORD)

bulk: build
	$(GOTEST) -count=1 -run $(call tests-in,bulk) $(call packages-in,bulk) | $(RECORD)

# The packages in which most goroutines share state. The engine's loops and the listeners meet the race detector in
# real brokers. Those fill two cores, so more tests at once would only miss their deadlines.
RACE_UNITS := ./client ./client/internal/link ./net/peer ./net/gateway ./internal/budget ./ring

RACE_PROCESSES = $(GOTEST) $(DEFAULT_GOGC) -parallel 3 -count=1 -run $(call tests-in,race)

race: build build-race ## repeat the most concurrent packages and tests/race.txt with the race detector (needs gcc)
	$(WITH_CGO) $(GOTEST) -race -short $(call skip) $(RACE_UNITS) | $(RECORD)
	$(WITH_CGO) $(RACE_PROCESSES) -race $(call packages-in,race) | $(call record,-processes)
	cd $(KAFKA_TESTS) && MORTARMQ_TEST_RACE=1 $(RACE_PROCESSES) . | $(call record,-kafka)

# Each example is a module of its own. Linking the system's SQLite, where there is one, saves compiling it.
examples: build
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

interop-go soak-builds soak-kubernetes: export MORTARMQ_HELM = $(CURDIR)/$(HELM)

interop-go: build interop-deps $(NFPM) $(HELM)
	$(INTEROP_GOTEST) -run '^TestInterop' -skip $(call tests-in,heavy) $(call packages-with,TestInterop) | $(RECORD)

interop-kafka: build interop-deps
	cd $(KAFKA_TESTS) && $(INTEROP_GOTEST) -run '^TestInterop' ./... | $(RECORD)

interop-heavy: build interop-deps console-deps
	$(INTEROP_GOTEST) -run $(call tests-in,heavy) $(call packages-in,heavy) | $(RECORD)

# This covers the JavaScript client, the console, the guides' workers and the test scripts.
lint-js: console-deps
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

SIM := go run ./tests/faults/sim/cmd/sim

sim: ## simulate cluster runs; fail on a violation or insufficient fault coverage: make sim [SEEDS=2000] [FIRST=1]
	$(SIM) --seeds $(or $(SEEDS),2000) --first $(or $(FIRST),1) $(ARGS)

# The simulators must detect injected bugs.
sim-mutants:
	$(GOTEST) -tags=$(HOOK_TAGS) -count=1 -timeout 0 -run Mutants ./engine/cluster/replica ./wal/... | $(RECORD)
	go run -tags=$(HOOK_TAGS) ./tests/faults/sim/cmd/sim --mutants --seeds 2000 $(ARGS)

##@ Before a release

SOAK_PARTS := soak-stress fuzz soak-seeds soak-long soak-vm soak-kubernetes soak-builds

soak: ## run fresh seeds, fuzzing and the tests that are too slow for CI (installs packages): make soak [DURATION=30m] [FUZZTIME=5m]
	$(INNER_MAKE) -k $(if $(ARGS),soak-stress,$(SOAK_PARTS)) FUZZTIME=$(FUZZTIME) SEEDS=$(or $(SEEDS),50)

soak-stress:
	@mkdir -p $(BIN)
	go run ./tests/faults/crash/cmd/soak --duration $(or $(DURATION),10m) --report $(BIN)/failover.json $(ARGS)

fuzz:
	tools/ci/fuzz build $(BIN)/fuzz
	tools/ci/fuzz run $(BIN)/fuzz $(FUZZTIME)

# The simulator and the models begin at the seed FIRST. The tests with real clients draw SEEDS seeds of their own.
soak-seeds: FIRST := $(or $(FIRST),$(shell shuf -i 10000-1000000000 -n 1))
soak-seeds: SEEDS ?= 200
soak-seeds: SEEDED = go test -vet=off -count=1 -timeout 0
soak-seeds: HISTORY = $(INTEROP_PATH) go run ./tests/faults/history/cmd/history --seeds $(SEEDS)
soak-seeds: build interop-deps
	$(SIM) --seeds 5000 --first $(FIRST)
	$(SEEDED) -run Model ./engine/coord/group -args -steps 10000 -seeds 100 -first $(FIRST)
	$(SEEDED) -run Model ./net/kafka/internal/membership -args -steps 10000 -seeds 100 -first $(FIRST)
	$(SEEDED) -run RandomRuns ./engine/delivery/ledger -args -model.steps 10000 -model.seeds 100 -model.first $(FIRST)
	$(SEEDED) -run Letters_RandomLives ./engine/delivery -args -letters.steps 10000 -letters.seeds 100 -letters.first $(FIRST)
	$(SEEDED) -run Random ./internal/budget -first $(FIRST)
	$(SEEDED) -run Cut ./tests/ports/transport -seed $(FIRST)
	$(HISTORY)
	$(HISTORY) --stalls
	$(HISTORY) --stalls --mix-with $(LAST_RELEASE)
	$(HISTORY) --gateways
	go test -C $(KAFKA_TESTS) -tags=$(TAGS),interop -count=1 -timeout 0 -run '^Test(Interop|Soak)' ./differential -seed 0 -seeds $(SEEDS)
	$(SEEDED) -v -tags=$(TAGS),interop -run '^TestSoakSchemathesis$$' ./tests/ports/httpapi -schemathesis.seed 0 -schemathesis.examples $(SEEDS)

# Packages run one at a time, because many of these tests fill the machine, and others measure time.
SOAK_FLAGS = -vet=off -count=1 -timeout 2h -p 1
SOAK_TESTS = $(SOAK_FLAGS) -v -tags=$(TAGS),interop -run '$(or $(value RUN),^TestSoak)'

# PKG selects packages, and RUN tests. Those of the Kafka tests' module run even if others have failed.
soak-long: PKG ?= $(call packages-with,TestSoak) ./$(KAFKA_TESTS)/...
soak-long: HERE = $(filter-out ./$(KAFKA_TESTS)%,$(PKG))
soak-long: THERE = $(patsubst ./$(KAFKA_TESTS)%,.%,$(filter ./$(KAFKA_TESTS)%,$(PKG)))
soak-long: build console-deps $(APIDIFF)
	status=0; export $(INTEROP_PATH); \
		$(if $(HERE),go test $(SOAK_TESTS) $(HERE) || status=1;) \
		$(if $(THERE),go test -C $(KAFKA_TESTS) $(SOAK_TESTS) $(THERE) || status=1;) \
		exit $$status

# CROWDS selects crowds, as in paused/kafka,groups.
soak-vm: build
	tools/deps/vm-deps $(BIN)/vm
	MORTARMQ_TEST_VM=$(CURDIR)/$(BIN)/vm go test $(SOAK_FLAGS) -v -run '^TestSoakVM_' ./tests/broker/memory -crowds '$(CROWDS)'

# The commit of the last release.
LAST_RELEASE = $(shell grep -oP 'commit: "\K\w+' tests/upgrade/build_test.go | tail -1)

soak-kubernetes: RELEASE = $(CURDIR)/$(BIN)/release-$(LAST_RELEASE)
soak-kubernetes: build $(HELM)
	tools/deps/kube-deps $(BIN)/kubernetes
	[ -x $(RELEASE)/mortard ] || { mkdir -p $(RELEASE)/source && git archive $(LAST_RELEASE) | tar -x -C $(RELEASE)/source && \
		go -C $(RELEASE)/source build -buildvcs=false -o .. ./cmd/mortard ./cmd/mortarmq && rm -r $(RELEASE)/source; }
	MORTARMQ_TEST_BINARIES=$(CURDIR)/$(BIN) MORTARMQ_TEST_RELEASE=$(RELEASE) \
		go test -exec '$(CURDIR)/tools/ci/kube-cluster $(CURDIR)/$(BIN)/kubernetes' $(SOAK_TESTS) ./tests/operate/kubernetes

# The tests again, without io_uring and with the race detector. The command is also built for other systems.
soak-builds: PLAIN = GOFLAGS='$(PLAIN_GOFLAGS)'
soak-builds: PROCESSES = $$(go list ./... | grep /tests/ | grep -vE '/tests/(faults|upgrade)(/|$$)')
soak-builds: build build-race interop-deps $(NFPM) $(HELM)
	$(PLAIN) go build ./...
	$(PLAIN) GOOS=darwin GOARCH=arm64 go build -o $(BIN)/darwin/arm64/ ./cmd/mortarmq
	$(PLAIN) GOOS=windows GOARCH=amd64 go build -o $(BIN)/windows/amd64/ ./cmd/mortarmq
	$(PLAIN) go test $(SOAK_FLAGS) -parallel 8 $(call skip,bulk) ./engine ./engine/cluster $$(go list ./cmd/... ./net/gateway/... | grep -v /tests/)
	$(PLAIN) go test $(SOAK_FLAGS) -run $(call tests-in,bulk) ./engine ./engine/cluster
	$(WITH_CGO) go test $(SOAK_FLAGS) -race -short -parallel 8 $(call skip) $(UNIT)
	$(WITH_CGO) go test $(SOAK_FLAGS) -race -parallel 3 $(call skip,bulk) $(PROCESSES)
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
