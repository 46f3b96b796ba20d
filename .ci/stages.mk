# `make ci` runs everything that `make test` leaves out, as one dependency graph. The stage ci/NAME makes the target NAME
# and records its time. A failed stage does not stop the others; the summary reports it.

# Tests that depend on the real clock run in this order, one stage at a time. Those that leave the CPU idle come early,
# while there is background work to fill it.
TIMED := build unit-long unit-rest operate broker cluster ports bulk interop-kafka interop-heavy upgrade interop-go \
	faults race examples
# Downloads run beside them.
DOWNLOADS := interop-deps client-deps
# Work that needs no clock runs at low priority. The builds come first, in the order that tests need them. A second
# queue would finish early, and leave the CPU partly idle during the later tests.
BACKGROUND := releases client-builds package-tools race-packages build-race lint-js lint sim-mutants sim

STAGES := $(TIMED) $(DOWNLOADS) $(BACKGROUND)

# $(call in-order,STAGES) makes each stage wait for the one before it.
in-order = $(if $(word 2,$(1)),$(eval ci/$(word 2,$(1)): ci/$(word 1,$(1)))$(call in-order,$(wordlist 2,$(words $(1)),$(1))))
$(foreach queue,TIMED DOWNLOADS BACKGROUND,$(call in-order,$($(queue))))

ci/operate ci/client-builds: ci/client-deps
ci/bulk: ci/releases
ci/interop-kafka: ci/client-builds
ci/interop-go: ci/package-tools
ci/race: ci/race-packages ci/build-race

# At nice 19, a compiler beside dozens of brokers waits seconds for the CPU, and may hold a file system lock meanwhile.
$(addprefix ci/,$(BACKGROUND)): private PRIORITY := nice -n 10
ci/sim: private OPTIONS := SEEDS=500

.PHONY: ci $(STAGES) $(addprefix ci/,$(STAGES))

# A stage does not repeat what `make test` or another stage makes.
MADE_ELSEWHERE = $(filter-out $*,test $(STAGES)) $(if $(filter client-deps,$*),,console-deps)

$(addprefix ci/,$(STAGES)): ci/%:
	-@tools/ci/stage $(REPORTS) $* $(PRIORITY) $(INNER_MAKE) -s $(addprefix -o ,$(MADE_ELSEWHERE)) $* $(OPTIONS)

# The remaining targets only fill caches ahead of the tests, which would otherwise do this work themselves.
releases race-packages client-builds: export GOGC = 400

client-deps: console-deps $(WEED)
	tools/deps/maven-jars $(KAFKA_TESTS)/testdata/connect.pom.xml

client-builds:
	tools/deps/rocketmq-clients

releases:
	go test -vet=off -count=1 -timeout 0 -run '^TestReleases_Build' ./tests/upgrade

race-packages:
	$(WITH_CGO) go list -race -test -export $(call packages-in,race) $(RACE_UNITS) >/dev/null

package-tools: $(NFPM) $(HELM)
