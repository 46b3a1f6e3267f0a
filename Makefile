# Ostraka's commands. Everything needs only Go, make and git; tools are built into .bin at pinned versions.
SHELL := /bin/bash
.DEFAULT_GOAL := help

BIN := $(CURDIR)/.bin
BUF := v1.75.0
PROTOC_GEN_GO := v1.36.12
PROTOC_GEN_GO_GRPC := v1.6.2
STATICCHECK := v0.8.2
GOTEST ?= go test

.PHONY: help build run test test-invariants test-once test-upgrade race race-raftfsm race-e2e lint generate check-generated bench bench-compare bench-expiry bench-failover bench-memory bench-overload torture torture-smoke torture-selftest sim sim-long sim-selftest fuzz check check-compare clean

help: ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

build: ## the binary, ./ostraka
	go build -o ostraka ./cmd/ostraka

run: build ## a cluster of three processes on this machine; Ctrl-C ends it
	./ostraka dev --data-dir data/dev

test: ## every test, real processes included
	$(GOTEST) -vet=off -timeout 20m ./... # lint vets, and more than go test would

test-invariants: ## the store's model tests with invariants checked at each write, as the race detector has them, but in mapped memory
	$(GOTEST) -vet=off -tags invariants ./store -run 'Churn$$|RandomOperations|Compact|Invariants'

test-once: ## INCREMENTS (2000000) and more while leaders are killed and paused: each write is done once
	OSTRAKA_TEST_INCREMENTS=$(or $(INCREMENTS),2000000) go test ./cmd/ostraka/e2e -run '^TestExactlyOnce$$' -v -count 1 -timeout 60m

FROM ?= HEAD~1
test-upgrade: ## a cluster of an earlier build, FROM=COMMIT, is taken to this one node by node, back, and forth, under load
	OSTRAKA_TEST_FROM=$(FROM) go test ./cmd/ostraka/e2e -run '^TestRollingUpgrade$$' -v -count 1

race: ## every test with the race detector, in the processes that tests start too; long ones in short
	$(GOTEST) -race -short -vet=off -timeout 25m $$(go list ./... | grep -vE '/(raftfsm|e2e)$$')
	$(MAKE) --no-print-directory -j 2 race-raftfsm race-e2e # one computes in virtual time, the other mostly waits

race-raftfsm:
	@$(RACE_RAFTFSM)

race-e2e:
	OSTRAKA_TEST_RACE=1 $(GOTEST) -race -short -vet=off -timeout 25m ./cmd/ostraka/e2e

# Under raftfsm's bubbles of virtual time the race detector itself crashes now and then, in its own C++ code: a signal outside of Go,
# which no fault of Go code brings about. Such a run says nothing, and is repeated; any other failure is one.
define RACE_RAFTFSM
mkdir -p $(BIN); log=$(BIN)/race-raftfsm.log; \
for try in 1 2 3 4 5; do \
	if $(GOTEST) -race -short -vet=off -timeout 25m ./raftfsm > $$log 2>&1; then cat $$log; exit 0; fi; \
	if grep -qE 'DATA RACE|^ *--- FAIL|^panic' $$log || ! grep -qE '^SIGSEGV: segmentation violation|^ThreadSanitizer: CHECK failed' $$log; then break; fi; \
	echo "the race detector crashed by itself, try $$try"; \
done; cat $$log; exit 1
endef

lint: $(BIN)/staticcheck ## gofmt, go vet, staticcheck, tidy modules, imports that run one way
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "gofmt would change: $$unformatted"; exit 1; }
	go vet ./...
	$(BIN)/staticcheck ./...
	go test -vet=off .
	go mod tidy -diff
	go mod verify

GENERATED = git hash-object proto/buf*.yaml proto/ostraka/v1/*.proto proto/*.pb.go

generate: $(BIN)/buf $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc ## the code in proto/ from its .proto files
	cd proto && PATH="$(BIN):$$PATH" buf lint && PATH="$(BIN):$$PATH" buf generate
	$(GENERATED) > proto/generated.sum

# Building buf takes longer than all else that lints, so its result is not made again but compared by its sum.
check-generated: ## fails if the code in proto/ or its .proto files were changed since the last make generate
	@$(GENERATED) | diff -q - proto/generated.sum || { echo "run make generate and commit the result"; exit 1; }

bench: ## Go microbenchmarks, ten counts, for benchstat
	go test -run '^$$' -bench . -benchmem -count 10 ./shard ./store ./raftfsm/...

# bench/compare is a module of its own, so that etcd's dependencies (some 180 MB) stay out of this one, and of make test.
COMPARE ?=
bench-compare: build ## etcd, Redis and Ostraka side by side on this machine, ten minutes; COMPARE='-rounds 1' adds flags
	cd bench/compare && go build -o $(BIN)/compare .
	mkdir -p data
	$(BIN)/compare -binary $(CURDIR)/ostraka -dir $(CURDIR)/data -json data/compare.json -plot data/compare.svg $(COMPARE)

FAILOVERS ?= 50
bench-failover: build ## how long writes stand still when a leader is killed, etcd and Ostraka in turn, FAILOVERS (50) times each
	cd bench/compare && go build -o $(BIN)/compare .
	mkdir -p data
	$(BIN)/compare -binary $(CURDIR)/ostraka -dir $(CURDIR)/data -failovers $(FAILOVERS) $(COMPARE)

check-compare: $(BIN)/staticcheck ## lint, build and tests of bench/compare
	cd bench/compare && go vet ./... && $(BIN)/staticcheck ./... && go mod tidy -diff && go mod verify && \
		env -u TMPDIR -u GOTMPDIR go test -timeout 10m ./... # it refuses to measure in memory, where .ci/run keeps the data of other tests

MEMORY ?=
bench-memory: build ## 4 million keys in the store, a node and Redis: memory, restarts, snapshots; ten minutes; MEMORY='-only store' adds flags
	go run ./bench/memory -binary $(CURDIR)/ostraka $(MEMORY)

bench-expiry: build ## what a million keys that expire in the same second do to the latency of others, seven minutes
	go run ./bench/expiry -binary $(CURDIR)/ostraka

OVERLOAD ?=
bench-overload: build ## up to ten times what a cluster on this machine can do, five minutes; OVERLOAD='-loads writes' adds flags
	mkdir -p data
	go run ./bench/overload -binary $(CURDIR)/ostraka -json data/overload.json -plot data/overload.svg $(OVERLOAD)

MINUTES ?= 5
SEED ?= 0
TORTURE ?=
torture: build ## break a cluster under load for MINUTES (5) and check every promise; SEED=7 repeats a script, TORTURE='-only isolate' adds flags
	go run ./bench/torture -binary $(CURDIR)/ostraka -dir $(CURDIR)/data/torture -minutes $(MINUTES) -seed $(SEED) -ledger docs/torture-ledger.md $(TORTURE)

torture-smoke: build ## a minute of it, always the same script
	go run ./bench/torture -binary $(CURDIR)/ostraka -dir $(CURDIR)/data/torture -minutes 1 -seed 1

torture-selftest: ## known-bad builds, broken for up to MINUTES (5) each until they are caught, and a good one that must not be
	go build -tags knownbad -o $(BIN)/ostraka-knownbad ./cmd/ostraka
	go run ./bench/torture -binary $(BIN)/ostraka-knownbad -dir $(CURDIR)/data/torture-selftest -minutes $(MINUTES) -seed $(SEED) -selftest all $(TORTURE)

SIM ?=
sim: ## clusters in virtual time, one per processor, broken by scripts, for MINUTES (5); SEED=7 MINUTES=0 repeats one, SIM='-only wipe -length 1h' adds flags
	mkdir -p data/sim
	GOGC=400 go test ./server/simtest -run '^TestSimulations$$' -count 1 -v -timeout 0 -args -minutes $(MINUTES) -seed $(SEED) -artefacts $(CURDIR)/data/sim $(SIM)

sim-long: ## the same with clusters that live for half a day, at rest between faults: a thousand virtual minutes and more in a real one, for each processor
	@$(MAKE) --no-print-directory sim SIM='-length 12h -quiet 2h $(SIM)'

sim-selftest: ## simulations of known-bad builds: each must be caught
	go test ./server/simtest -run '^TestKnownBadBuilds$$' -count 1 -v -timeout 0 -args -selftest all

FUZZTIME ?= 20s
fuzz: ## every fuzz target for FUZZTIME (20s); what it finds stays in testdata/fuzz
	@set -e; for pkg in $$(go list ./...); do \
		for target in $$(go test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
			echo "== $$pkg $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 100x $$pkg; done; done

check: lint check-generated test test-invariants torture-smoke race check-compare ## what CI runs

clean: ## the binary and the tools
	rm -rf ostraka .bin

$(BIN)/buf:
	GOBIN=$(BIN) go install github.com/bufbuild/buf/cmd/buf@$(BUF)
$(BIN)/protoc-gen-go:
	GOBIN=$(BIN) go install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO)
$(BIN)/protoc-gen-go-grpc:
	GOBIN=$(BIN) go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GEN_GO_GRPC)
$(BIN)/staticcheck:
	GOBIN=$(BIN) go install honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK)
