# MortarMQ. CI runs `make test` and then `make ci`. `make help` lists the targets.
#
# The io_uring backend is behind a build tag, and the library it uses links only with -checklinkname=0; both travel in
# GOFLAGS so that every go command below, and those that tests start, build the same thing.
SHELL := /bin/bash
.SHELLFLAGS := -o pipefail -c
PLAIN_GOFLAGS := $(GOFLAGS)
export GOFLAGS := $(strip $(GOFLAGS) -tags=uring -ldflags=-checklinkname=0)

BIN := bin
TOOLS := .bin
GOLANGCI_VERSION := v2.15.0
GOLANGCI := $(TOOLS)/golangci-lint-$(GOLANGCI_VERSION)
APIDIFF_VERSION := v0.0.0-20261211212107-2c960c75c82f
APIDIFF := $(TOOLS)/apidiff-$(APIDIFF_VERSION)
NFPM_VERSION := v2.48.0
NFPM := $(TOOLS)/nfpm-$(NFPM_VERSION)
TESTREPORT := $(TOOLS)/testreport
REPORTS := $(BIN)/reports

DIST := dist
DIST_TARGETS := linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

# A module of its own, which keeps sarama and kafka-go out of go.mod.
KAFKA_TESTS := tests/kafka

FUZZTIME ?= 2s
TEST_TIMEOUT := 40m
ARGS ?=

.PHONY: all build build-race build-model build-plain run check test test-long lint docs etcd cross dist tidy clean clear-results help
.PHONY: unit unit-short unit-long unit-plain ring-plain race fuzz fuzz-build
.PHONY: smoke process crash crash-race kafka bulk compat compat-api examples
.PHONY: interop interop-deps console-deps interop-go interop-kafka interop-heavy lint-js
.PHONY: soak soak-interop sim sim-short sim-long sim-mutants model-long
.PHONY: bench bench-groups bench-mixed bench-rocketmq bench-peers bench-peers-test bench-compare

all: build

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

build: ## build mortard, mortarmq and mortarctl with io_uring
	@mkdir -p $(BIN)
	go build -o $(BIN)/ ./cmd/...

# The same with the race detector, for tests that start brokers.
build-race:
	@mkdir -p $(BIN)/race
	go build -race -o $(BIN)/race/ ./cmd/mortard

# A broker that replaces flushes with a delay, for the benchmark. Nothing that it stores is durable.
build-model:
	@mkdir -p $(BIN)/model
	go build -tags=uring,modeldisk -o $(BIN)/model/ ./cmd/mortard

# tools/etcd pins the version. The build takes minutes, so its result is kept until that module changes.
etcd: $(if $(shell command -v etcd),,$(BIN)/etcd) ## build etcd into bin/ unless one is on PATH, for `mortarmq cluster dev --groups 2`

$(BIN)/etcd: tools/etcd/go.mod tools/etcd/go.sum
	@for try in 1 2 3 4 5; do \
		GOFLAGS= go -C tools/etcd mod download && exit 0; \
		echo "etcd's modules could not be downloaded (try $$try of 5)"; sleep 5; \
	done; exit 1
	GOFLAGS= go -C tools/etcd build -ldflags='-s -w' -o $(abspath $@) go.etcd.io/etcd/server/v3
	@touch $@

# Only package ring has files that depend on the tag; `make lint` vets the others.
build-plain: ## build every package without io_uring
	GOFLAGS='$(PLAIN_GOFLAGS)' go build ./...
	GOFLAGS='$(PLAIN_GOFLAGS)' go vet ./ring/...

run: CONFIGURED = $(MORTAR_CONFIG)$(findstring -config,$(ARGS))
run: build ## start a broker on 127.0.0.1:7188 (Kafka clients: 9092, RocketMQ clients: 8081) with its data in ./data
	./$(BIN)/mortard $(if $(MORTAR_LISTEN_KAFKA)$(CONFIGURED),,--listen-kafka auto) \
		$(if $(MORTAR_LISTEN_ROCKETMQ)$(CONFIGURED),,--listen-rocketmq auto) $(ARGS)

check: build build-plain lint unit-short ## build, lint and run the short unit tests

# The inner make adds the io_uring flags itself.
BESIDE = GOFLAGS='$(PLAIN_GOFLAGS)' tools/beside

test: clear-results build build-plain lint $(TESTREPORT) ## run the quick test suite
	$(BESIDE) 'sim-short compat-api' unit-short ring-plain smoke
	@touch $(REPORTS)/test.passed
	@echo "make test: everything passed"

clear-results:
	@rm -f $(REPORTS)/*.json $(REPORTS)/test.passed

test-long: sim sim-mutants unit-long unit-plain race fuzz process compat ## run the long tests that need no Java or browser

$(TESTREPORT): $(wildcard tools/testreport/*.go)
	go build -o $@ ./tools/testreport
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

$(GOLANGCI):
	$(call install,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,$(GOLANGCI_VERSION))

$(APIDIFF):
	$(call install,golang.org/x/exp/cmd/apidiff,$(APIDIFF_VERSION))

$(NFPM):
	$(call install,github.com/goreleaser/nfpm/v2/cmd/nfpm,$(NFPM_VERSION))

# golangci-lint includes go vet, so vet runs only on what it does not see.
lint: $(GOLANGCI) ## check formatting, go vet, golangci-lint and go.mod
	@out=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$out" ]; then echo "not gofmt'ed: $$out"; exit 1; fi
	go vet -tags=uring,mutants ./engine/replica ./wal/... ./sim/...
	go vet -tags=uring,modeldisk ./ring
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOLANGCI) run --build-tags=uring,interop ./... ./tests/compat/testdata/load
	go mod tidy -diff
	cd $(KAFKA_TESTS) && GOFLAGS='$(PLAIN_GOFLAGS)' $(CURDIR)/$(GOLANGCI) run ./... && go mod tidy -diff

# Process tests start mortard. They live under tests/, or under cmd/PROGRAM/tests/ if they need that program's internal
# packages.
UNIT = $$(go list ./... | grep -v /tests/)
PROCESSES := ./tests/... ./cmd/mortarctl/tests/... ./cmd/mortarmq/tests/...

# The lists tests/NAME.txt have lines of a package and a test. $(call tests-in,NAMES) is a pattern for their tests, and
# $(call packages-in,NAMES) has their packages in this module.
column = $(sort $(shell awk '/^[a-z]/ {print $$$(1)}' $(2:%=tests/%.txt)))
tests-in = '^($(shell echo $(call column,2,$(1)) | tr ' ' '|'))$$'
packages-in = $(addprefix ./,$(filter-out $(KAFKA_TESTS)%,$(call column,1,$(1))))

INTEROP_TESTS := interop-go interop-kafka interop-heavy
TESTS := unit unit-short unit-long race smoke crash crash-race kafka bulk compat compat-api examples $(INTEROP_TESTS)
$(TESTS) unit-plain ring-plain sim-mutants: $(TESTREPORT)

# Tests that need programs take those that were just built.
$(TESTS) soak-interop soak-long docs: export MORTARMQ_TEST_BINARIES = $(CURDIR)/$(BIN)

# With Go's default goal, the collector takes half of the unit tests' time. Brokers in process tests keep the default.
unit unit-short unit-long unit-plain race sim sim-short sim-long sim-mutants: export GOGC = 400
# It also saves the compiler a fifth of its time.
build build-race build-plain lint fuzz fuzz-build cross compat-api: export GOGC = 400

# Most tests wait for leases, elections and retries, so many run together.
PARALLEL := -parallel 8 -p 2
unit unit-long: PARALLEL := -parallel 16 -p 3
# These are bound by the CPU, so more tests at once would only bring each closer to its time limit.
unit-plain race: PARALLEL := -parallel 8 -p 2
unit-short: PARALLEL := -parallel 16 -p 5
crash-race interop-go: PARALLEL := -parallel 3 -p 6
bulk: PARALLEL := -parallel 1 -p 1
interop-heavy interop-kafka: PARALLEL := -parallel 3 -p 1

# `make lint` has run vet. Pipe GOTEST into $(RECORD), or into $(call record,-SUFFIX) for a target's further commands.
GOTEST = go test -json -vet=off $(PARALLEL) -timeout $(TEST_TIMEOUT)
record = $(abspath $(TESTREPORT)) record $(abspath $(REPORTS))/$@$(1).json
RECORD = $(call record,)

unit: build ## run the unit tests with their full seed counts
	$(GOTEST) $(UNIT) | $(RECORD)

unit-short: build
	$(GOTEST) -short $(UNIT) | $(RECORD)

# Repeats in full the tests that reported a reduced size; see internal/testsize.
unit-long: build unit-short
	shortened=$$($(TESTREPORT) shortened $(REPORTS)/unit-short.json) && \
		$(GOTEST) -skip $(call tests-in,bulk) $$shortened | $(RECORD)

# The build tag decides about package ring only, and so about those that do their disk operations with its backends.
unit-plain: ring-plain ## run the disk-related unit tests without io_uring
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) -skip $(call tests-in,bulk) \
		./engine $$(go list ./cmd/... | grep -v /tests/) | $(RECORD)

ring-plain:
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) ./ring/... | $(RECORD)

# Packages without goroutines, by rule of tools/imports, where the race detector finds nothing, and the simulator, which runs them on one and would take
# minutes.
ALONE := /(engine/(group|ledger|metadata|deadletter|dedupsnap|replica|peerwire)|kafka/internal/(membership|reconcile)|internal/(kafkatxn|deadletter)|protocol|sim|sim/cmd/sim)$$

RACE_UNITS = $$(go list ./... | grep -vE '/tests/|$(ALONE)')

# Package bench writes in bulk, so it runs after the others.
race: build ## run the unit tests with the race detector
	$(GOTEST) -race -short $$(grep -v '/bench$$' <<<"$(RACE_UNITS)") | $(RECORD)
	$(GOTEST) -race -short ./bench | $(call record,-bench)

fuzz-build:
	tools/fuzz build $(BIN)/fuzz $(FUZZ_COVERAGE)

fuzz: fuzz-build ## run every fuzz target for FUZZTIME (default 2s)
	tools/fuzz run $(BIN)/fuzz $(FUZZTIME)

# Each process test is in exactly one of these targets. The release guard and the interop tests have their own.
process: smoke crash-race kafka crash bulk ## test real broker processes

smoke: build ## run the process tests of tests/smoke.txt
	$(GOTEST) -count=1 -run $(call tests-in,smoke) $(call packages-in,smoke) | $(RECORD)
	cd $(KAFKA_TESTS) && $(GOTEST) -count=1 -run $(call tests-in,smoke) . | $(call record,-kafka)

UNLISTED = -count=1 -skip $(call tests-in,smoke bulk)'|^TestSoak'
RACE_PROCESSES = $$(go list $(PROCESSES) | grep -vE '/tests/(compat|crash|history)')

crash-race: build build-race ## run most process tests, with the race detector in the broker and the Go client
	$(GOTEST) -race $(UNLISTED) $(RACE_PROCESSES) | $(RECORD)

kafka: build build-race ## run franz-go, sarama and kafka-go against brokers with the race detector
	cd $(KAFKA_TESTS) && MORTARMQ_TEST_RACE=1 $(GOTEST) $(UNLISTED) ./... | $(RECORD)

crash: build ## run the crash and history tests against the normal broker
	$(GOTEST) $(UNLISTED) ./tests/history/... ./tests/crash/... | $(RECORD)

bulk: build ## run the tests of tests/bulk.txt, one at a time
	$(GOTEST) -count=1 -run $(call tests-in,bulk) $(call packages-in,bulk) | $(RECORD)
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) -count=1 -run $(call tests-in,bulk) ./engine | $(call record,-plain)

compat compat-api soak-long: export MORTARMQ_APIDIFF = $(CURDIR)/$(APIDIFF)

compat: build $(APIDIFF) ## check APIs, data, clients and upgrades against the releases: make compat [ARGS='-run Data']
	$(GOTEST) -count=1 ./tests/compat $(ARGS) | $(RECORD)

compat-api: $(APIDIFF)
	$(GOTEST) -count=1 -run '^TestGoAPI' ./tests/compat | $(RECORD)

# $(call packages-with,PREFIX) lists this module's packages that have a test whose name starts with PREFIX.
packages-with = $(filter-out ./$(KAFKA_TESTS)/%,$(sort $(dir $(shell grep -rl --include='*_test.go' --exclude-dir=node_modules '^func $(1)' ./*/))))

docs: build ## regenerate the reference pages from the code
	MORTARMQ_UPDATE_DOCS=1 go test -count=1 -run '^TestReference' $(call packages-with,TestReference)
	MORTARMQ_UPDATE_DOCS=1 go test -C $(KAFKA_TESTS) -count=1 -run '^TestReference' ./...

# Each example is a module of its own. Linking the system's SQLite, where there is one, saves compiling it.
examples: build ## vet and test the example programs (needs a C compiler)
	cd examples/orders && export GOFLAGS='$(PLAIN_GOFLAGS) $(if $(wildcard /usr/include/sqlite3.h),-tags=libsqlite3)' && \
		go vet . && $(GOTEST) -count=1 . | $(RECORD)

interop: cross $(INTEROP_TESTS) examples lint-js ## run the tests that need Java, a browser or system packages (installs them; needs root or sudo)

interop-deps:
	tools/interop-deps $(TOOLS)

console-deps: interop-deps
	npm --prefix cmd/mortard/internal/console ci
	npm --prefix client/web ci

INTEROP_GOTEST = PATH="$(abspath $(TOOLS)):$$PATH:/usr/sbin:$(abspath $(BIN))" $(GOTEST) -tags=uring,interop -count=1

interop-go: build build-race interop-deps $(NFPM)
	MORTARMQ_TEST_RACE=1 $(INTEROP_GOTEST) -run '^TestInterop' -skip $(call tests-in,heavy) \
		$(call packages-with,TestInterop) | $(RECORD)

interop-kafka: build interop-deps
	cd $(KAFKA_TESTS) && $(INTEROP_GOTEST) -run '^TestInterop' ./... | $(RECORD)

interop-heavy: build interop-deps console-deps
	$(INTEROP_GOTEST) -run $(call tests-in,heavy) $(call packages-in,heavy) | $(RECORD)

lint-js: console-deps ## lint and type-check the JavaScript client, the console and the scripts for RocketMQ's clients
	tools/rocketmq-clients lint
	tools/schemathesis lint
	npm --prefix client/web run lint
	npm --prefix client/web run typecheck
	npm --prefix cmd/mortard/internal/console run lint
	npm --prefix cmd/mortard/internal/console run typecheck

cross: ## build the CLI for macOS and Windows
	for target in darwin/arm64 windows/amd64; do \
		GOFLAGS='$(PLAIN_GOFLAGS)' GOOS=$${target%/*} GOARCH=$${target#*/} go build $(ARGS) -o $(BIN)/$$target/ ./cmd/mortarmq || exit 1; \
	done

dist: $(NFPM) ## build packages, archives and checksums in dist/: make dist [VERSION=v1.2.3] [DIST_TARGETS='linux/amd64']
	tools/dist $(NFPM) $(DIST) $(DIST_TARGETS)

soak: ## stress-test failover, crashes, groups and histories with random seeds (report in bin/failover.json): make soak [DURATION=30m] [SEED=n] [ARGS='--race --only groups']
	@mkdir -p $(BIN)
	go run ./tests/crash/cmd/soak --duration $(or $(DURATION),10m) --report $(BIN)/failover.json $(ARGS)
	$(if $(ARGS),,$(MAKE) soak-long soak-frameworks)

.PHONY: soak-long soak-frameworks
soak-long: build $(APIDIFF) ## compare with every release, plant breaks for the guard, use up all topic ids and cut more connections (make soak without ARGS includes it)
	MORTARMQ_ALL_RELEASES=1 go test -vet=off -parallel 16 -count=1 -timeout 1h ./tests/compat
	go test -vet=off -v -tags=uring,interop -count=1 -timeout 1h -run '^TestSoak' $(call packages-with,TestSoak)

soak-frameworks: build ## run Flink and Spring exactly once through kills; needs a JDK and Maven (make soak without ARGS includes it)
	go test -C $(KAFKA_TESTS) -vet=off -v -tags=uring,interop -count=1 -timeout 1h -run '^TestSoak' .

soak-interop: build interop-deps ## run fresh seeds of the history test with every client, and of the comparison with Kafka: make soak-interop [SEEDS=200]
	PATH="$(CURDIR)/$(TOOLS):$$PATH" go run ./tests/history/cmd/history --seeds $(or $(SEEDS),200)
	go test -C $(KAFKA_TESTS) -tags=uring,interop -count=1 -timeout 0 -run '^TestInterop' ./differential -seed 0 -seeds $(or $(SEEDS),200)
	go test -v -tags=uring,interop -count=1 -timeout 0 -run '^TestInteropSchemathesis$$' ./tests/httpapi -schemathesis.seed 0 -schemathesis.examples $(or $(SEEDS),200)

SIM := go run ./sim/cmd/sim

sim-short:
	$(SIM) --seeds 200

sim: ## simulate 2000 cluster runs; fail on a violation or insufficient fault coverage
	$(SIM) --seeds 2000

sim-long: model-long ## run model-long, then a long simulation: make sim-long SEEDS=200000 [FIRST=n] [ARGS='--workers 4']
	$(SIM) --seeds $(or $(SEEDS),20000) --first $(or $(FIRST),1) $(ARGS)

sim-mutants: ## check that the simulators detect injected bugs
	$(GOTEST) -tags=uring,mutants -count=1 -timeout 0 -run Mutants ./engine/replica ./wal/... | $(RECORD)
	go run -tags=uring,mutants ./sim/cmd/sim --mutants --seeds 2000 $(ARGS)

model-long: ## run the model tests with 10000 steps per seed: make model-long [MODEL_SEEDS=5000] [FIRST=n]
	go test -count=1 -timeout 0 -run Model ./engine/group -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Model ./net/kafka/internal/membership -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run RandomRuns ./engine/ledger -args -model.steps 10000 -model.seeds $(or $(MODEL_SEEDS),1000) -model.first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Letters_RandomLives ./engine/internal/delivery -args -letters.steps 10000 -letters.seeds $(or $(MODEL_SEEDS),1000) -letters.first $(or $(FIRST),0)

BENCH := go run ./bench/cmd/mortarbench --mortard ./$(BIN)/mortard

bench: build build-model ## compare with Kafka and RocketMQ in about 45 minutes: make bench [PEERS=kafka] [ROWS=publish-1k] [PROFILE=1] [ARGS='--quick']
	@$(BENCH) --model ./$(BIN)/model/mortard $(if $(PEERS),--peers $(PEERS)) $(if $(ROWS),--rows $(ROWS)) \
		$(if $(PROFILE),--profile) $(ARGS)

bench-mixed: build ## chart an hour of slow consumers, retries and failovers: make bench-mixed [DURATION=10m] [ARGS='--rate 10000']
	$(BENCH) --workloads mixed --rounds 1 --mixed-duration $(or $(DURATION),1h) $(ARGS)

bench-groups: build ## measure the cost of rebalances, members and groups: make bench-groups [ARGS='--rounds 5 rebalance']
	go run ./bench/cmd/groupbench --mortard ./$(BIN)/mortard $(ARGS)

bench-rocketmq: build ## compare the RocketMQ listener with RocketMQ's gRPC proxy: make bench-rocketmq [ARGS='--rounds 5']
	go run ./bench/cmd/rocketbench --mortard ./$(BIN)/mortard $(ARGS)

bench-peers: ## install NATS, NSQ, Redis and RabbitMQ to compare with: make bench-peers [PEERS='nats redis'] (Debian packages need root)
	bench/peers/install.sh $(PEERS)

bench-peers-test: ## test the benchmark drivers against the installed brokers
	MORTARMQ_PEER_TESTS=1 go test -count=1 -timeout 30m -p 1 -v -run Real ./bench/peers ./bench

bench-compare: ## compare performance with another commit: make bench-compare [BASE=ref] [ARGS='--count 20']
	go run ./bench/cmd/benchcompare --base $(or $(BASE),HEAD) $(ARGS)

tidy:
	go mod tidy
	go -C $(KAFKA_TESTS) mod tidy
	go -C examples/orders mod tidy
	go -C tools/etcd mod tidy
	go -C tests/harness/rocketclients/programs/goclient mod tidy

clean: ## remove build output and cached tools
	rm -rf $(BIN) $(TOOLS) dist bench/.cache

include .ci/stages.mk

ci: build $(TESTREPORT) ## after make test, run all other tests and print each stage's time (installs packages; needs root or sudo)
	@[ -f $(REPORTS)/test.passed ] || { echo "make ci needs a passed make test; run that first" >&2; exit 1; }
	@rm -f $(STAGES:%=$(REPORTS)/%.*) $(addprefix $(REPORTS)/,unit.json race-bench.json bulk-plain.json)
	@$(INNER_MAKE) -s -j $(addprefix ci/,$(STAGES))
	@$(TESTREPORT) summary $(REPORTS) $(if $(wildcard $(REPORTS)/test.time),test) $(STAGES)
