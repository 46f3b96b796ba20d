# `make ci` runs everything that `make test` leaves out, as one dependency graph. The stage ci/NAME makes the target NAME
# and records its time. A failed stage does not stop the others; the summary reports it.

# Tests that depend on the real clock run in this order, one stage at a time. Those that leave the CPU idle come early,
# while there is background work to fill it.
TIMED := unit-long unit-plain bulk interop-kafka interop-heavy race kafka compat interop-go crash crash-race examples fuzz
# Downloads run beside them.
DOWNLOADS := interop-deps client-deps
# Work that needs no clock runs at low priority, in two queues. Each begins with what the tests need first.
BUILDS := releases client-builds build-race race-packages dist-packages fuzz-build cross lint-js
SIMULATIONS := sim-mutants sim

STAGES := $(TIMED) $(DOWNLOADS) $(BUILDS) $(SIMULATIONS)

# $(call in-order,STAGES) makes each stage wait for the one before it.
in-order = $(if $(word 2,$(1)),$(eval ci/$(word 2,$(1)): ci/$(word 1,$(1)))$(call in-order,$(wordlist 2,$(words $(1)),$(1))))
$(foreach queue,TIMED DOWNLOADS BUILDS SIMULATIONS,$(call in-order,$($(queue))))

ci/unit-plain ci/client-builds: ci/client-deps
ci/bulk: ci/releases
ci/interop-kafka: ci/client-builds
ci/race: ci/race-packages
ci/interop-go: ci/dist-packages
ci/fuzz: ci/fuzz-build

# At nice 19, a compiler beside dozens of brokers waits seconds for the CPU, and may hold a file system lock meanwhile.
$(addprefix ci/,$(BUILDS) $(SIMULATIONS)): private PRIORITY := nice -n 10
ci/fuzz-build: private OPTIONS := FUZZ_COVERAGE=module
# These programs are never run, so they need no optimization.
ci/cross: private OPTIONS := ARGS='-gcflags="all=-N -l -dwarf=false"'
ci/compat: private OPTIONS := ARGS='-skip "^TestGoAPI|"$$(call tests-in,bulk)'

.PHONY: ci $(STAGES) $(addprefix ci/,$(STAGES))

# An inner make adds the io_uring flags itself.
INNER_MAKE = env GOFLAGS='$(PLAIN_GOFLAGS)' MAKEFLAGS= make --no-print-directory

# A stage does not repeat what `make test` or another stage makes.
MADE_ELSEWHERE = $(filter-out $*,build unit-short ring-plain $(STAGES)) $(if $(filter client-deps,$*),,console-deps)

$(addprefix ci/,$(STAGES)): ci/%:
	-@tools/stage $(REPORTS) $* $(PRIORITY) $(INNER_MAKE) -s $(addprefix -o ,$(MADE_ELSEWHERE)) $* $(OPTIONS)

# The remaining targets only fill caches ahead of the tests, which would otherwise do this work themselves.
releases race-packages client-builds dist-packages: export GOGC = 400

client-deps: console-deps
	tools/maven-jars $(KAFKA_TESTS)/testdata/connect.pom.xml
	tools/schemathesis

client-builds:
	tools/rocketmq-clients

releases:
	go test -vet=off -count=1 -timeout 0 -run '^TestReleases_Build' ./tests/compat

race-packages:
	go list -race -test -export $(RACE_PROCESSES) $(RACE_UNITS) >/dev/null

dist-packages: $(NFPM)
	GOFLAGS='$(PLAIN_GOFLAGS)' CGO_ENABLED=0 go list -export -trimpath -tags=uring,grpcnotrace ./cmd/... >/dev/null
