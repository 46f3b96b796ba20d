# MortarMQ. CI runs `make test`, `make test-long` and `make interop`. `make help` lists the targets.
#
# The io_uring backend is behind a build tag, and the library it uses links only with -checklinkname=0; both travel in
# GOFLAGS so that every go command below, and those that tests start, build the same thing.
SHELL := /bin/bash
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

DIST := dist
DIST_TARGETS := linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

# A module of its own, which keeps sarama and kafka-go out of go.mod.
KAFKA_TESTS := tests/kafka

FUZZTIME ?= 2s
TEST_TIMEOUT := 20m
ARGS ?=

.PHONY: all build build-race build-plain run check test test-long lint unit unit-short unit-long unit-plain ring-plain race fuzz smoke after-smoke crash crash-race kafka compat compat-api examples docs etcd interop interop-deps console-deps interop-go interop-kafka lint-js cross dist soak soak-interop sim sim-short sim-long sim-mutants model-long bench bench-groups bench-mixed bench-rocketmq bench-peers bench-peers-test bench-compare tidy clean help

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

test: build build-plain lint ## run the quick test suite
	$(BESIDE) 'sim-short compat-api' unit-short ring-plain smoke
	@echo "make test: everything passed"

# The rest: what `make test` has run already is skipped here, and only here.
test-long: ## run the tests that `make test` leaves out or shortens
	$(BESIDE) sim unit-long unit-plain race fuzz after-smoke compat
	@echo "make test-long: everything passed"

after-smoke: SKIP_SMOKE = -skip '$(SMOKE_PATTERN)'
after-smoke: crash kafka

# $(call install,PACKAGE,VERSION) installs a pinned tool as the rule's target. Failed downloads are retried; finished ones stay cached.
define install
@mkdir -p $(TOOLS)
@for try in 1 2 3 4 5; do \
	GOFLAGS='$(filter -gcflags=%,$(GOFLAGS))' GOGC=400 GOBIN=$(CURDIR)/$(TOOLS) go install $(1)@$(2) && exit 0; \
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
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOLANGCI) run --build-tags=uring,interop ./... ./tests/compat/testdata/load
	go mod tidy -diff
	cd $(KAFKA_TESTS) && GOFLAGS='$(PLAIN_GOFLAGS)' $(CURDIR)/$(GOLANGCI) run ./... && go mod tidy -diff

# Tests that start mortard processes run in `crash`. They live under tests/, or under cmd/PROGRAM/tests/ if they need
# that program's internal packages.
UNIT = $$(go list ./... | grep -v /tests/)
PROCESSES := ./tests/... ./cmd/mortarctl/tests/... ./cmd/mortarmq/tests/...

# Tests that need programs take those that were just built.
unit unit-short unit-long race smoke crash crash-race kafka soak-interop soak-long docs interop-go interop-kafka: export MORTARMQ_TEST_BINARIES = $(CURDIR)/$(BIN)

# Unit tests make much garbage beside little that lives: with Go's default goal the collector takes half of the time. Brokers under
# test keep the default, so this isn't for `crash`.
unit unit-short unit-long unit-plain race sim sim-short sim-long: export GOGC = 400
# It also saves the compiler a fifth of its time.
build build-race build-plain lint fuzz cross compat-api: export GOGC = 400

# Tests that run beside each other spend their time waiting: for leases, elections, retries. Those with processes are heavier.
PARALLEL := -parallel 8 -p 2
unit unit-long unit-plain race: PARALLEL := -parallel 16 -p 3
unit-short: PARALLEL := -parallel 16 -p 5

# `make lint` has run vet.
GOTEST = go test -vet=off $(PARALLEL) -timeout $(TEST_TIMEOUT)

unit: build ## run the unit tests with their full seed counts
	$(GOTEST) $(UNIT)

unit-short: build
	$(GOTEST) -short $(UNIT)

# The packages in which -short changes something. waltest.Seeds reads the flag for its callers.
SHORTENED = $(filter-out ./tests/%,$(sort $(dir $(shell grep -rlE --include='*_test.go' 'testing\.Short|waltest\.Seeds' ./*/))))

unit-long: build
	$(GOTEST) $(SHORTENED)

# The build tag decides about package ring only, and so about those that do their disk operations with its backends.
unit-plain: ## run the disk-related unit tests without io_uring
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) ./ring/... ./engine $$(go list ./cmd/... | grep -v /tests/)

ring-plain:
	GOFLAGS='$(PLAIN_GOFLAGS)' $(GOTEST) ./ring/...

# Packages without goroutines, by rule of tools/imports, where the race detector finds nothing, and the simulator, which runs them on one and would take
# minutes.
ALONE := /(engine/(group|ledger|metadata|deadletter|dedupsnap|replica|peerwire)|kafka/internal/membership|internal/kafkatxn|protocol|sim|sim/cmd/sim)$$

race: build ## run the unit tests with the race detector
	$(GOTEST) -race -short $$(go list ./... | grep -vE '/tests/|$(ALONE)')

fuzz: ## run every fuzz target for FUZZTIME (default 2s)
	tools/fuzz $(FUZZTIME)

# The process tests that `make test` runs, as lines of a package and a test name.
SMOKE_LIST := tests/smoke.txt
smoke-column = $(sort $(shell awk '/^[^\#]/ {print $$$(1)}' $(SMOKE_LIST)))
SMOKE_PATTERN = ^($(shell echo $(call smoke-column,2) | tr ' ' '|'))$$

smoke: build ## run a selection of the process tests, and one Kafka round trip
	$(GOTEST) -count=1 -run '$(SMOKE_PATTERN)' $(addprefix ./,$(filter-out $(KAFKA_TESTS),$(call smoke-column,1)))
	cd $(KAFKA_TESTS) && $(GOTEST) -count=1 -run '$(SMOKE_PATTERN)' .

crash: build ## test real broker processes: kill -9, restarts, corrupt data, the CLI and the manual
	$(GOTEST) -count=1 $(SKIP_SMOKE) $$(go list $(PROCESSES) | grep -v /tests/compat)

# The history test builds its own programs, without the race detector, so repeating it here would show nothing new.
crash-race: PARALLEL := -parallel 6 -p 2
crash-race: build build-race ## repeat the process tests with the race detector
	$(GOTEST) -race -count=1 -short $$(go list $(PROCESSES) | grep -vE '/tests/(compat|docs|history)')

kafka: build ## run franz-go, sarama and kafka-go against real brokers
	cd $(KAFKA_TESTS) && $(GOTEST) -count=1 $(SKIP_SMOKE) ./...

compat compat-api interop-go soak-long: export MORTARMQ_APIDIFF = $(CURDIR)/$(APIDIFF)

# -v shows what was skipped, and why.
compat: $(APIDIFF) ## check APIs, data, clients and upgrades against every release: make compat [ARGS='-run Data']
	set -o pipefail; go test -vet=off -v -parallel 16 -count=1 -timeout $(TEST_TIMEOUT) ./tests/compat $(ARGS) | grep -v '^=== '

compat-api: $(APIDIFF)
	set -o pipefail; $(GOTEST) -v -count=1 -run '^TestGoAPI' ./tests/compat | grep -v '^=== '

# $(call packages-with,PREFIX) lists this module's packages that have a test whose name starts with PREFIX.
packages-with = $(filter-out ./$(KAFKA_TESTS)/%,$(sort $(dir $(shell grep -rl --include='*_test.go' --exclude-dir=node_modules '^func $(1)' ./*/))))

docs: build ## regenerate the reference pages from the code
	MORTARMQ_UPDATE_DOCS=1 go test -count=1 -run '^TestReference' $(call packages-with,TestReference)
	MORTARMQ_UPDATE_DOCS=1 go test -C $(KAFKA_TESTS) -count=1 -run '^TestReference' ./...

# Each example is a module of its own. Linking the system's SQLite, where there is one, saves compiling it.
examples: build ## vet and test the example programs (needs a C compiler)
	cd examples/orders && export GOFLAGS='$(PLAIN_GOFLAGS) $(if $(wildcard /usr/include/sqlite3.h),-tags=libsqlite3)' && \
		go vet . && MORTARMQ_TEST_BINARIES=$(CURDIR)/$(BIN) go test -count=1 .

interop: ## run the tests that need Java, a browser or system packages (installs them; needs root or sudo)
	$(BESIDE) cross interop-go interop-kafka examples lint-js crash-race
	@echo "make interop: everything passed"

interop-deps:
	tools/interop-deps $(TOOLS)

console-deps: interop-deps
	npm --prefix cmd/mortard/internal/console ci

# Some of these tests compile the programs from scratch, several times.
interop-go: TEST_TIMEOUT := 40m
interop-go: build interop-deps console-deps $(APIDIFF) $(NFPM)
	set -o pipefail; PATH="$(CURDIR)/$(TOOLS):$$PATH:/usr/sbin:$(abspath $(BIN))" $(GOTEST) -v -tags=uring,interop -count=1 \
		-run '^TestInterop' $(call packages-with,TestInterop) | grep -v '^=== '

interop-kafka: build interop-deps
	set -o pipefail; go test -C $(KAFKA_TESTS) -vet=off -v -tags=uring,interop -parallel 3 -count=1 -timeout $(TEST_TIMEOUT) -run '^TestInterop' ./... | grep -v '^=== '

lint-js: console-deps ## lint and type-check the JavaScript client, the console and the scripts for RocketMQ's clients
	tools/rocketmq-clients lint
	tools/schemathesis lint
	npm --prefix client/web ci
	npm --prefix client/web run lint
	npm --prefix client/web run typecheck
	npm --prefix cmd/mortard/internal/console run lint
	npm --prefix cmd/mortard/internal/console run typecheck

cross: ## build the CLI for macOS and Windows
	for target in darwin/arm64 windows/amd64; do \
		GOFLAGS='$(PLAIN_GOFLAGS)' GOOS=$${target%/*} GOARCH=$${target#*/} go build -o $(BIN)/$$target/ ./cmd/mortarmq || exit 1; \
	done

dist: $(NFPM) ## build packages, archives and checksums in dist/: make dist [VERSION=v1.2.3] [DIST_TARGETS='linux/amd64']
	tools/dist $(NFPM) $(DIST) $(DIST_TARGETS)

soak: ## stress-test failover, crashes, groups and histories with random seeds (report in bin/failover.json): make soak [DURATION=30m] [SEED=n] [ARGS='--race --only groups']
	@mkdir -p $(BIN)
	go run ./tests/crash/cmd/soak --duration $(or $(DURATION),10m) --report $(BIN)/failover.json $(ARGS)
	$(if $(ARGS),,$(MAKE) soak-long soak-frameworks)

.PHONY: soak-long soak-frameworks
soak-long: build $(APIDIFF) ## plant breaks for the release guard, use up all topic ids and cut more connections (make soak without ARGS includes it)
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
	go test -tags=uring,mutants -count=1 -timeout 0 -v -run Mutants ./engine/replica ./wal/...
	go run -tags=uring,mutants ./sim/cmd/sim --mutants --seeds 2000 $(ARGS)

model-long: ## run the model tests with 10000 steps per seed: make model-long [MODEL_SEEDS=5000] [FIRST=n]
	go test -count=1 -timeout 0 -run Model ./engine/group -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Model ./net/kafka/internal/membership -args -steps 10000 -seeds $(or $(MODEL_SEEDS),1000) -first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run RandomRuns ./engine/ledger -args -model.steps 10000 -model.seeds $(or $(MODEL_SEEDS),1000) -model.first $(or $(FIRST),0)
	go test -count=1 -timeout 0 -run Letters_RandomLives ./engine/internal/delivery -args -letters.steps 10000 -letters.seeds $(or $(MODEL_SEEDS),1000) -letters.first $(or $(FIRST),0)

BENCH := go run ./bench/cmd/mortarbench --mortard ./$(BIN)/mortard

bench: build ## compare with Kafka and RocketMQ in about 30 minutes: make bench [PEERS=kafka] [ROWS=publish-1k] [PROFILE=1] [ARGS='--quick']
	@$(BENCH) $(if $(PEERS),--peers $(PEERS)) $(if $(ROWS),--rows $(ROWS)) $(if $(PROFILE),--profile) $(ARGS)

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
