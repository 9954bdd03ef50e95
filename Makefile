# Waxwing. A merge needs `make check`, which CI runs through .ci/run. `make full` and `make nightly` are slower.

GO      ?= go
BIN     := bin
VERSION ?= $(shell git describe --tags --match 'v[0-9]*' --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X main.version=$(VERSION)
STATIC   = CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)'

# The parts of each check, the cheap ones first. Each is a target; PARTS='a b' runs only those.
CHECK   := fmt tidy vet lint-go lint-python lint-typescript lint-java site demo test texts smoke
FULL    := workflows unused vuln static tls browser modules compose kafka race slow
FULL    += celery bridge life clients
NIGHTLY := vuln short race-long slow-long cross test-peers test-release kubernetes kafka-clients kafka-programs s3 vault
NIGHTLY += shuffled sleepers celery-long soak-long fuzz-long

# These parts of `make full` mostly wait for timeouts, so they run one after the other beside the rest. They must stay
# together, because they share the tools of Python, Node and Java, and RabbitMQ.
WAITING := clients celery bridge life

# The tests of the full suite that a merge needs: the scripts of the command line, kill -9, a power cut, a failover to a
# standby, a restore from the archive, and a Kafka client.
SMOKE := TestScripts|TestKilledLeaderLosesNothing|TestPowerCutLosesNothing|TestStandbyPage|TestArchivePage|TestDevKcat

# The tests whose processes `make race-long` watches for data races. Together they use most of a node under faults.
RACED := $(SMOKE)|TestMembershipChangesSurviveKills|TestGroupHandlesEveryRecordThroughKills|TestScheduleKillNine
RACED := $(RACED)|TestPlannedStopFailsNoPublish|TestReconnectStormIsServed

# The tests of the full suite that compare the program with a page or a table, and take only seconds.
TEXTS := TestCommandsAtTheirLimits|TestDocumentedCommands|TestReadmeCommands|TestReadmeWorker|TestCompanyCAPublishers
TEXTS := $(TEXTS)|TestDevPages|TestApplyPage|TestCertificatePage|TestEnrolmentPage|TestTutorial|TestMigrationPages

# make would find nothing to do for the name of a folder, and so pass.
ifneq ($(filter-out $(CHECK) $(FULL) $(NIGHTLY),$(PARTS)),)
$(error PARTS may name only these: $(sort $(CHECK) $(FULL) $(NIGHTLY)))
endif

FUZZTIME ?= 2s
SOAKTIME ?= 3m

ALL_MODULES = $(dir $(shell git ls-files '*go.mod'))
MODULES    := $(dir $(wildcard contrib/*/go.mod)) test/compat test/kubernetes test/openapiclient

# All checks share one build of each package, without debug information. `make vet` runs all of vet, so go test need
# not run a part of it. No test result comes from the cache. docs/internals/tests.md describes the suites.
SHARED := $(CHECK) $(FULL) short race-long slow-long kubernetes shuffled sleepers celery-long soak
SHARED += soak-long fuzz fuzz-long
$(SHARED): export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -vet=off -count=1
$(SHARED): export CGO_ENABLED := 0

# Everything that users install, and every slower check, uses the toolchain that go.mod pins. The parts of `make check`
# use whichever Go the environment selects.
TOOLCHAIN := $(shell sed -n 's/^toolchain //p' go.mod)
build release fix mutants soak fuzz $(FULL) $(NIGHTLY): export GOTOOLCHAIN := $(TOOLCHAIN)

# Only `make nightly` draws new seeds, so that the result of the other checks depends on the change alone.
$(CHECK) $(FULL): export WAXWING_TEST_SEED ?= 1
$(CHECK) $(FULL): export RAPID_SEED ?= 1

# TEST is go test, with a line for each test that was skipped.
TEST := $(abspath $(BIN))/report $(GO) test

# All packages. The longest start first, so that the others fill their pauses.
PACKAGES := ./test/e2e ./cluster ./cluster/integration ./broker/integration ./...

UNTRACKED := git ls-files --others --exclude-standard

# The race detector leaves out the arithmetic of TLS handshakes, which shares no memory and is a quarter of the time of
# many tests. Packages that are left out must not use Go's specialized allocators: these do not tell the detector that
# memory is used anew, so it would report races with the previous owner.
ARITHMETIC := crypto/ecdh $(patsubst %,crypto/internal/fips140/%/...,edwards25519 nistec mlkem bigmod)
RACE       := $(TEST) -race $(ARITHMETIC:%=-gcflags=%=-race=false)
RACE_ENV   := CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 GOEXPERIMENT=nosizespecializedmalloc

.PHONY: build man release version check full nightly fix packages report mutants bench peers soak fuzz clean
.PHONY: $(CHECK) $(FULL) $(NIGHTLY)

build: ## the binary, for this machine
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o $(BIN)/waxwing ./cmd/waxwing

man: ## the man pages and completions
	$(GO) run ./cmd/internal/man $(VERSION) $(BIN)

LIBRARIES ?= python npm java kafka

release: ## everything that users install, in dist/; PLATFORMS=linux/amd64 and LIBRARIES= build less
	rm -rf dist
	$(GO) run -C deploy/release . -version '$(VERSION)' -libraries '$(LIBRARIES)' \
		$(if $(PLATFORMS),-platforms '$(PLATFORMS)')

version: ## writes VERSION=v1.2.3 into the binary, the chart, the Go modules and the libraries
	$(GO) run -C deploy/release . -version '$(VERSION)' version

check: ## what a merge needs
	@.ci/parts $(or $(PARTS),$(CHECK))

full: ## what must pass before an issue is resolved; after a stop it goes on where it was
	@.ci/parts --remember $(BIN)/full --beside '$(WAITING)' $(or $(PARTS),$(FULL))

nightly: ## the tests that take hours; it goes on likewise
	@.ci/parts --remember $(BIN)/nightly $(or $(PARTS),$(NIGHTLY))

fix: ## applies go mod tidy, go fix and gofmt to all modules
	@set -e; for m in $(ALL_MODULES); do $(GO) mod tidy -C $$m; done
	@set -e; for m in $(ALL_MODULES); do $(call if_packages,$$m) $(GO) fix -C $$m -trimpath ./...; done
	@gofmt -w $$(git ls-files '*.go')

# A module that only pins the version of a program has no packages.
if_packages = test -z "$$($(GO) list -C $(1) ./... 2>/dev/null)" ||

packages: ## installs the Debian packages for FOR=check, full, nightly, release or compose; needs root
	@.ci/install $(or $(FOR),full)
	@rm -rf $(BIN)/full $(BIN)/nightly # tests that were skipped may run now

report: # another part may be using it
	@$(GO) build -o $(BIN)/report.$$$$ ./test/harness/report && mv $(BIN)/report.$$$$ $(BIN)/report

# The parts of `make check`.

fmt:
	@.ci/golangci-lint fmt --diff || { echo "FAIL: run make fix"; exit 1; }

tidy: ## the nested modules must follow a change of go.mod
	@printf '%s\n' $(ALL_MODULES) | xargs -P 4 -I @ sh -c \
		'out=$$($(GO) mod tidy -C @ -diff 2>&1) || { echo "$$out" | tail -n 20; echo "FAIL @go.mod: run make fix"; exit 1; }'

vet: # it also compiles most of what the other parts need
	GOGC=300 $(GO) vet ./...

lint-go: ## golangci-lint on the new code of all modules
	@.ci/lint go

lint-python: ## ruff on new Python, and mypy on the library's source
	@.ci/lint python

lint-typescript: ## Biome on new TypeScript and JavaScript, and tsc on the library's source
	@.ci/lint typescript

lint-java: ## the format of the Java library and its starter, and Error Prone
	@.ci/lint java

site: ## the documentation site, in bin/site; a broken link fails the build
	docs/site/build

demo: ## the README's first command
	$(GO) run ./cmd/waxwing demo

test: report ## the README's second command, with the suite check; the tests must leave no file in the checkout
	@$(UNTRACKED) >$(BIN)/untracked
	WAXWING_SUITE=check $(TEST) -p 3 -timeout 30m ./...
	@$(UNTRACKED) | diff $(BIN)/untracked - || { echo "FAIL: tests have left these files; use t.TempDir"; exit 1; }

texts: report ## the tests of pages and tables that the suite check lacks
	WAXWING_SUITE=full $(TEST) -timeout 30m -run '^($(TEXTS))$$' ./test/e2e ./broker/integration
	$(TEST) -C test/kafkaclients -run '^(TestThePageListsTheDifferences|TestGuideListsTheTestedReleases)$$' . ./oracle

smoke: report
	WAXWING_SUITE=full $(TEST) -timeout 30m -run '^($(SMOKE))$$' ./test/e2e

# The parts of `make full`.

workflows:
	$(GO) build -C tools -o $(CURDIR)/$(BIN)/ github.com/rhysd/actionlint/cmd/actionlint
	$(BIN)/actionlint

unused: ## a change can leave old code unused, and lint-go reports only new lines
	.ci/golangci-lint run --enable-only unused ./...

vuln: ## known vulnerabilities in the program
	$(GO) build -ldflags=-w -o $(BIN)/waxwing-symbols ./cmd/waxwing
	@.ci/vuln $(BIN)/waxwing-symbols

static: ## the static binary for linux/amd64
	GOOS=linux GOARCH=amd64 $(STATIC) -o $(BIN)/waxwing-linux-amd64 ./cmd/waxwing
	@if command -v file >/dev/null; then file $(BIN)/waxwing-linux-amd64 | grep -q 'statically linked'; fi

slow: report ## the full suite
	WAXWING_SUITE=full .ci/packages '$(PACKAGES)' $(TEST) -p 3 -timeout 90m

race: report ## the race detector, for the tests within one process
	WAXWING_SUITE=check $(RACE_ENV) .ci/packages '$(PACKAGES)' $(RACE) -p 3 -timeout 90m

# test_module vets a nested module, and runs its full suite or the one in the second argument. Its packages take turns,
# because several of them start many JVMs, whose handshakes would otherwise time out on a busy machine.
test_module = (cd $(1) && $(GO) vet ./... && \
	WAXWING_SUITE=$(or $(2),full) $(CURDIR)/.ci/packages ./... $(TEST) -count=1 -p 1 -timeout $(if $(2),3h,1h))

modules: report ## the nested modules that have no part of their own
	$(GO) vet -C test/soak .
	@failed=0; for m in $(MODULES); do $(call test_module,$$m) || failed=1; done; exit $$failed

bridge: report ## the bridges of the migration guides, with NATS and RabbitMQ
	$(GO) vet -C examples/bridge .
	.ci/rabbitmq $(TEST) -C examples/bridge .

clients: report ## the Python, TypeScript and Java libraries: their own tests, and those that they share with Go
	$(GO) build -o $(BIN)/waxwing-clients ./cmd/waxwing
	WAXWING_BINARY=$(abspath $(BIN)/waxwing-clients) .ci/step python client/python/check
	WAXWING_BINARY=$(abspath $(BIN)/waxwing-clients) .ci/step typescript client/typescript/check
	WAXWING_BINARY=$(abspath $(BIN)/waxwing-clients) .ci/step java client/java/check
	WAXWING_BINARY=$(abspath $(BIN)/waxwing-clients) $(TEST) -timeout 1h -parallel 4 ./test/clients -clients

celery: ## Celery's workers on three nodes under faults, beside RabbitMQ, and kombu's own tests; ONLY=words selects tests
	$(GO) build -o $(BIN)/waxwing-clients ./cmd/waxwing
	WAXWING_BINARY=$(abspath $(BIN)/waxwing-clients) .ci/rabbitmq client/python/check tests/celery_system -k '$(ONLY)'

tls: report ## rustls, OpenSSL, GnuTLS, Java, Node and Chromium connect with the certificates of pki init
	$(TEST) -timeout 30m ./test/tlslibraries -tls

kafka: report ## the matrix of Kafka clients
	$(call test_module,test/kafkaclients)

browser: report ## the web page in Chromium
	$(call test_module,test/browsertest)

life: report ## one cluster from `cluster init` to a restore, by the pages; STAGES=regex selects stages; needs root
	$(TEST) -timeout 1h -run '^TestClusterLife$$' ./test/e2e -life='$(or $(STAGES),.)'

compose: static ## one container and the compose file; as root it starts a Docker engine if none runs
	@.ci/compose

# The parts of `make nightly`.

short: ## go test -short starts no node
	@.ci/short

# A test does not notice a race in a process that it kills. So each process writes its reports to a file.
race-long: report ## the race detector in real processes, with new seeds
	@rm -rf $(BIN)/races; mkdir $(BIN)/races
	failed=0; WAXWING_SUITE=full $(RACE_ENV) GORACE='log_path=$(abspath $(BIN))/races/process' \
		$(RACE) -timeout 2h -run '^($(RACED))$$' ./test/e2e || failed=1; \
	if grep -rh '' $(BIN)/races; then echo "FAIL: the race detector has written these reports"; failed=1; fi; \
	exit $$failed

slow-long: report ## the nightly suite, with its large sizes and new seeds
	WAXWING_SUITE=nightly .ci/packages '$(PACKAGES)' $(TEST) -p 3 -timeout 0

shuffled: ## the README's suite 30 times in random order, half of them beside two busy processes
	@.ci/flakes shuffled 30

sleepers: ## 100 times each test of the README's suite that can sleep in virtual time
	@.ci/flakes sleepers 100

cross: static report ## one static binary for each platform we serve; that for linux/arm64 runs under QEMU
	GOOS=linux GOARCH=arm64 $(STATIC) -o $(BIN)/waxwing-linux-arm64 ./cmd/waxwing
	GOOS=darwin GOARCH=arm64 $(STATIC) -o $(BIN)/waxwing-darwin-arm64 ./cmd/waxwing
	CGO_ENABLED=0 GOOS=windows GOARCH=amd64 $(GO) build -o /dev/null ./client
	$(TEST) -count=1 -timeout 30m -run '^(TestArm64RunsTheDemo|TestArm64NodeWorksAmongOthers)$$' ./test/e2e \
		-arm64 $(abspath $(BIN)/waxwing-linux-arm64)

test-peers: report ## every job with every broker that is here, for a moment
	$(GO) vet -C bench/peers ./...
	.ci/rabbitmq $(TEST) -C bench/peers -count=1 -timeout 30m ./...

test-release: ## builds the release twice, installs it, and runs the workflows in a new Debian; needs root
	$(GO) vet -C deploy/release .
	$(GO) test -C deploy/release -count=1 -v -timeout 5h .

kubernetes: ## the Helm chart on a real Kubernetes, which is compiled first; needs root
	WAXWING_SUITE=nightly $(GO) test -C test/kubernetes -count=1 -v -timeout 2h .

kafka-clients: report ## the matrix of Kafka clients, their releases, and the whole test suite of franz-go
	$(call test_module,test/kafkaclients,nightly)

kafka-programs: ## Streams, Spring, Debezium, Flink and MirrorMaker, and the examples in Rust and .NET
	WAXWING_SUITE=nightly .ci/dotnet $(GO) test -C test/kafkaclients -count=1 -v -timeout 1h ./programs

s3: ## the archive and the tier against versitygw, which is compiled first, and against SeaweedFS
	$(GO) vet -C test/s3 .
	.ci/step versitygw $(GO) test -C test/s3 -count=1 -v -timeout 1h .
	@.ci/seaweedfs $(GO) test -C test/s3 -count=1 -v -timeout 1h .

vault: report ## the page about Vault, with a real one and its agents; needs root
	@.ci/vault $(TEST) -count=1 -timeout 30m -run '^TestVaultPage$$' ./test/e2e

celery-long: ## jobs of an hour
	@WAXWING_LONG_JOB_SECONDS=3600 $(MAKE) --no-print-directory celery ONLY=test_a_long_job

soak-long:
	@$(MAKE) --no-print-directory soak SOAKTIME=45m

fuzz-long:
	@.ci/fuzz 10m -fuzz=Fuzz

# No check runs these as they are.

soak: ## all features under random faults for SOAKTIME; docs/internals/soak.md has the other variables; needs root
	$(GO) vet -C test/soak .
	$(GO) test -C test/soak -v -timeout 0 . -soak.time $(SOAKTIME) -soak.ending '$(SOAKENDING)' \
		-soak.dir '$(abspath $(SOAKDIR))' -soak.from '$(SOAKFROM)'

fuzz: ## every fuzz target for FUZZTIME
	@.ci/fuzz $(FUZZTIME)

mutants: ## plants each known fault, or those whose file names match ONLY, and shows which test turns red
	WAXWING_SUITE=nightly $(GO) test -count=1 -v -run '^TestMutantsTurnTheirTestsRed$$/($(ONLY))' -timeout 2h ./test/mutant

peers: ## the same jobs with other brokers in turn
	cd bench/peers && $(GO) run .

bench: ## the benchmarks of the hot paths
	$(GO) test -run '^$$' -bench . -benchmem ./...

clean:
	rm -rf $(BIN) dist
