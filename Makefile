# Waxwing. `make check` is everything that a merge needs; CI runs it through .ci/run.

GO      ?= go
BIN     := bin
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -s -w -X main.version=$(VERSION)
TOOLS   := honnef.co/go/tools/cmd/staticcheck golang.org/x/vuln/cmd/govulncheck golang.org/x/perf/cmd/benchstat
STATIC   = CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)'

FUZZTIME ?= 2s

# The nested modules that `make modules` checks.
MODULES := $(patsubst %/go.mod,%,$(wildcard contrib/*/go.mod))
MODULES += test/browsertest test/kafkaclients test/kubernetes test/openapiclient

# The race detector leaves out the arithmetic of TLS handshakes, which shares no memory and is a quarter of the time of
# many tests. docs/decisions/0270-time-of-the-checks.md explains this and the order of `check`.
ARITHMETIC := crypto/ecdh $(patsubst %,crypto/internal/fips140/%/...,edwards25519 nistec mlkem bigmod)
RACE       := $(GO) test -race -vet=off $(ARITHMETIC:%=-gcflags=%=-race=false)
RACE_ENV   := CGO_ENABLED=1 GORACE=atexit_sleep_ms=0

.PHONY: build man release test-release kubernetes check lint background test race modules kafka-clients tidy nightly mutants
.PHONY: fmt fix vet staticcheck vuln house fuzz static cross compose bench peers test-peers s3 tools clean

build: ## the binary, for this machine
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o $(BIN)/waxwing ./cmd/waxwing

man: ## the man pages and completions
	$(GO) run ./cmd/internal/man $(VERSION) $(BIN)

release: ## everything that users install, in dist/; PLATFORMS=linux/amd64 builds less
	rm -rf dist
	$(GO) run -C deploy/release . -version '$(VERSION)' $(if $(PLATFORMS),-platforms '$(PLATFORMS)')

check: fmt ## everything a merge needs
	$(MAKE) -j2 race background
	$(MAKE) -j2 modules compose fuzz

background: # uses the processors while tests wait
	GOGC=300 nice $(MAKE) -j1 lint static

lint: fmt vet fix staticcheck vuln house ## the checks that only read the code

test: ## what the README says
	$(GO) test ./...

race: ## lanes 1 and 2, with the race detector; the longest packages start first
	WAXWING_LANE=2 $(RACE_ENV) .ci/race './cmd/waxwing ./cluster ./...' $(RACE) -p 3 -timeout 80m

modules: ## vets and tests the nested modules, without the race detector
	@set -e; for m in $(MODULES); do echo "== $$m"; $(GO) vet -C $$m ./...; \
		WAXWING_LANE=2 $(GO) test -C $$m -timeout 30m ./...; done

kafka-clients: ## the matrix of Kafka clients, and the whole test suite of franz-go
	WAXWING_LANE=3 $(GO) test -C test/kafkaclients -count=1 -v -timeout 1h .

test-release: ## builds the release twice, and installs the deb under systemd; needs root
	$(GO) vet -C deploy/release .
	$(GO) test -C deploy/release -count=1 -v -timeout 1h .

kubernetes: ## the Helm chart on a real Kubernetes, which is compiled first; needs root
	WAXWING_LANE=3 $(GO) test -C test/kubernetes -count=1 -v -timeout 2h .

s3: ## the archive against a real S3 server, which is compiled first
	$(GO) vet -C test/s3 .
	$(GO) test -C test/s3 -count=1 -v -timeout 1h .

tidy: ## after a change of go.mod: the nested modules must follow it
	@set -e; for m in . bench/peers deploy/release test/s3 $(MODULES); do $(GO) mod tidy -C $$m; done

nightly: ## lanes 1 to 3
	WAXWING_LANE=3 $(RACE_ENV) .ci/race ./... $(RACE) -timeout 6h
	$(MAKE) cross test-peers test-release kubernetes kafka-clients s3 fuzz FUZZTIME=10m FUZZFLAGS=-fuzz=Fuzz

mutants: ## plants each known fault, or those whose file names match ONLY, and shows which test turns red
	WAXWING_LANE=3 $(GO) test -count=1 -v -run '^TestS03Mutants$$/($(ONLY))' -timeout 2h ./test/mutant

fmt:
	@out=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$out" || { echo "gofmt would change:"; echo "$$out"; exit 1; }

vet:
	$(GO) vet ./...

fix:
	@out=$$($(GO) fix -diff ./... 2>&1); test -z "$$out" || { echo "go fix would change:"; echo "$$out"; exit 1; }

tools:
	@mkdir -p $(BIN)
	@$(GO) build -C tools -o $(CURDIR)/$(BIN)/ $(TOOLS)

staticcheck: tools
	$(BIN)/staticcheck ./...

vuln: tools ## skipped, with a word, where the vulnerability database cannot be reached
	@.ci/vuln $(BIN)/govulncheck

house: ## the structure of the project, and its types on other platforms
	WAXWING_LANE=2 $(GO) test -count=1 ./test/house

fuzz: ## every fuzz target for FUZZTIME
	@.ci/fuzz $(FUZZTIME) $(FUZZFLAGS)

static: ## the static binary for linux/amd64
	GOOS=linux GOARCH=amd64 $(STATIC) -o $(BIN)/waxwing-linux-amd64 ./cmd/waxwing
	@if command -v file >/dev/null; then file $(BIN)/waxwing-linux-amd64 | grep -q 'statically linked'; fi

cross: static ## one static binary for each platform we serve
	GOOS=linux GOARCH=arm64 $(STATIC) -o $(BIN)/waxwing-linux-arm64 ./cmd/waxwing
	GOOS=darwin GOARCH=arm64 $(STATIC) -o $(BIN)/waxwing-darwin-arm64 ./cmd/waxwing
	CGO_ENABLED=0 GOOS=windows GOARCH=amd64 $(GO) build -o /dev/null ./client

compose: ## the compose file, with the real binary, where there is a Docker engine
	@.ci/compose

peers: ## the same jobs with other brokers in turn
	cd bench/peers && $(GO) run .

test-peers: ## every job with every broker that is here, for a moment
	$(GO) vet -C bench/peers ./...
	$(GO) test -C bench/peers ./...

bench: ## the benchmarks of the hot paths
	$(GO) test -run '^$$' -bench . -benchmem ./...

clean:
	rm -rf $(BIN) dist
