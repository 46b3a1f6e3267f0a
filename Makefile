# Building, running and testing need only Go, make and git. Tools are built into .bin at pinned versions.
.DEFAULT_GOAL := help

BIN := $(CURDIR)/.bin
BUF := v1.75.0
PROTOC_GEN_GO := v1.36.12
PROTOC_GEN_GO_GRPC := v1.6.2
STATICCHECK := v0.8.2
APIDIFF := v0.0.0-20261211212107-2c960c75c82f
# The releases, whose exported API and whose clusters must keep working.
RELEASES := 2d456dce20eb61cd913be780416f84b1a426c279 318c4846828ee3642dff2e776117f42b6454bf44

# Randomized tests use fixed seeds, so that a failure belongs to the change at hand. test-long picks fresh ones.
TEST_SEED ?= 1
export OSTRAKA_TEST_SEED = $(TEST_SEED)
export RAPID_SEED = $(TEST_SEED)
export RAPID_NOFAILFILE = true
# make lint runs all of vet. Go's test cache can't see the sources of the binaries that tests build, nor rapid's seed.
GOTEST := go test -vet=off -count 1

HASH := \#
# No target with a help line is a file.
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.* $(HASH)$(HASH) .*/\1/p' Makefile) race-raftfsm race-e2e check-rest

help: ## show this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

build: ## build ./ostraka
	go build -o ostraka ./cmd/ostraka

run: build ## run a three-node cluster on this machine; Ctrl-C stops it
	./ostraka dev --data-dir data/dev

DIST ?= $(CURDIR)/data/dist
PLATFORMS ?=
dist: ## build archives, packages and images into data/dist: PLATFORMS=linux/amd64 (all)
	rm -f $(DIST)/ostraka[_-]* $(DIST)/SHA256SUMS
	CGO_ENABLED=0 go run -C deploy/dist -trimpath . -root $(CURDIR) -out $(abspath $(DIST)) -platforms '$(PLATFORMS)'

check-dist: ## build a release for this machine, and run its archive, packages, image, compose file and chart
	cd deploy/dist && $(GOTEST) . && go mod tidy -diff
	$(MAKE) --no-print-directory dist DIST=$(BIN)/dist PLATFORMS=$$(go env GOOS)/$$(go env GOARCH)
	OSTRAKA_TEST_DIST=$(BIN)/dist $(GOTEST) -parallel 4 -timeout 20m ./deploy

# Only to see that they compile, which is quicker without optimization and with fewer garbage collections.
CROSS := GOGC=400 CGO_ENABLED=0 go build -trimpath -gcflags 'all=-N -l -dwarf=false'

CROSS_PLATFORMS ?= darwin/arm64 darwin/amd64 linux/arm64
cross: ## compile the binary and clienttest for macOS and arm64, and the client for Windows
	for platform in $(CROSS_PLATFORMS); do \
		GOOS=$${platform%/*} GOARCH=$${platform#*/} $(CROSS) ./cmd/ostraka ./client/clienttest || exit 1; done
	GOOS=windows GOARCH=amd64 $(CROSS) ./client

CONSOLE_PORT ?= 17400
console-screenshot: build ## remake docs/console.png from a cluster under load; needs Node.js and Chromium (90 s)
	cd server/internal/console/browsertest && npm ci --ignore-scripts && \
		node screenshot.js $(CURDIR)/ostraka "$$(command -v chromium)" $(CONSOLE_PORT) $(CURDIR)/docs/console.png

test: ## run all tests, including those with real processes
	$(GOTEST) -timeout 20m ./...

test-quick: ## run the short tests, without end-to-end, simulation and benchmark tools; for use between commits
	$(GOTEST) -short -p 4 $$(go list ./... | grep -vE '/(e2e$$|simtest$$|bench/)') # some packages mostly wait

ROUNDS ?= 10
test-long: ## run the long forms of the randomized tests with fresh seeds, ROUNDS (10) times
	@for round in $$(seq $(ROUNDS)); do seed=$$(date +%s); echo "== seed $$seed"; \
		OSTRAKA_TEST_LONG=1 OSTRAKA_TEST_SEED=$$seed RAPID_SEED=$$seed $(GOTEST) -timeout 30m ./raftfsm/... ./store/... ./shard ./client || \
		{ echo "Seed $$seed failed. Add it to .ci/seeds; make test-seeds repeats it."; exit 1; }; done

test-seeds: ## run the seeds in .ci/seeds, which once failed
	@sed '/^#/d; /^$$/d' .ci/seeds | while read -r seed package test; do \
		OSTRAKA_TEST_LONG=1 OSTRAKA_TEST_SEED=$$seed RAPID_SEED=$$seed $(GOTEST) -run "^$$test\$$" $$package || exit 1; done

test-invariants: ## run the store's model tests with invariant checks on each write
	$(GOTEST) -tags invariants ./store -run 'Churn$$|RandomOperations|Compact|Invariants'

test-complexity: ## compare each Redis command's work on a thousand and on a million elements
	OSTRAKA_TEST_LONG=1 $(GOTEST) -v -timeout 30m ./store/rediseval -run '^TestWorkFollowsComplexity$$'

test-once: ## check exactly-once writes under faults: INCREMENTS (2000000)
	OSTRAKA_TEST_INCREMENTS=$(or $(INCREMENTS),2000000) go test ./cmd/ostraka/e2e -run '^TestExactlyOnce$$' -v -count 1 -timeout 60m

FROM ?= $(RELEASES)
test-upgrade: ## test a rolling upgrade and rollback under load: FROM=COMMIT (each release)
	OSTRAKA_TEST_FROM='$(FROM)' go test ./cmd/ostraka/e2e -run '^TestRollingUpgrade' -v -count 1 -timeout 30m

# Long tests that add nothing under the race detector. make test runs them all.
# These have one goroutine, or are about sizes and durations:
NOT_RACED := TestChurn|TestRandomOperations|TestAuditFindsEveryFlippedBit|TestHistoryTellsEveryChange|TestBytesPerKey
NOT_RACED := $(NOT_RACED)|TestBatchKeepsTheBytesOfALease|TestFirstToExpireBehindLeasesOfItsSlot|TestViewGivesMemoryBack
NOT_RACED := $(NOT_RACED)|TestAtomicAppendsToSoMuch|TestAnswersToBatchesThatNobodyTakes|TestLeadersStayAtRest
NOT_RACED := $(NOT_RACED)|TestBusyShardDelaysNoOther|TestScanBringsNoNodeToItsLimit|TestAddressesStayAsGiven
NOT_RACED := $(NOT_RACED)|TestReleasedLogsReplay|TestRandomCommandsThroughReplication|TestReplayOfManyCommands
NOT_RACED := $(NOT_RACED)|TestLargeValuesAreNotCopiedForResults|TestRoundsEqualOneStore|TestLargeCollectionsAcrossShards
NOT_RACED := $(NOT_RACED)|TestOtherWritesEndNoWatch|TestIndexFindsWhatAListFinds
# Shorter tests run the same recoveries, reads, watches and bootstraps as these:
NOT_RACED := $(NOT_RACED)|TestRecoveryCutOff(Anywhere|InTheMetaGroup)|TestRecover(FromMixedAges|WhatTheMapLacks)
NOT_RACED := $(NOT_RACED)|TestReadLevels|TestSlowWatchIsCompacted|TestBootstrapCutOff
RACE := CGO_ENABLED=1 $(GOTEST) -race -short -timeout 25m -skip '^($(NOT_RACED))$$'

# These packages run on their own below, have no concurrency, or only measure.
NOT_RACED_PACKAGES := /(raftfsm|e2e|shard|balance|records|deploy|ostraka-db/ostraka)$$|/bench/
NOT_RACED_PACKAGES := $(NOT_RACED_PACKAGES)|/(rediseval|pagetree|script|geo|resp|rdb|redis)$$

race: ## run the short tests with the race detector, also in the processes they start
	$(RACE) $$(go list ./... | grep -vE '$(NOT_RACED_PACKAGES)')
	$(MAKE) --no-print-directory -j 2 race-raftfsm race-e2e # one computes, the other mostly waits

# All of that takes over 20 minutes on two cores. CI races the client, what serves requests, and parts of the rest.
QUICK_RACED := ./client ./raftfsm/transport ./raftfsm/wal ./server/proxy \
	$(addprefix ./server/internal/,auth connlimit exec forward kvgrpc redisevents redisport tlsconn watch)

race-quick: ## run the part of make race that CI has time for
	$(RACE) $(QUICK_RACED)
	$(RACE) -cpu 1 -run '(Views|Readers)BesideWrites|UnderWrites|Propos|Confirm|RoundsThroughFaults' ./store ./raftfsm

# One processor: in Go 1.26 the timers of a synctest bubble share one race context, and the detector crashes when two
# threads fire them at once (compare golang.org/issue/78156), as they do in clusters that run in virtual time. The
# detector finds races by happens-before, so it needs no parallelism.
race-raftfsm:
	$(RACE) -cpu 1 ./raftfsm

race-e2e:
	OSTRAKA_TEST_RACE=1 $(RACE) ./cmd/ostraka/e2e

# $(call tagged,PATTERN) lists the packages that have a file whose build constraint matches.
tagged = $(sort $(addprefix ./,$(dir $(shell git grep -lE '^//go:build .*($(1))' -- '*.go' ':!bench/compare'))))
# Code that one set of build tags leaves unused is used by another.
STATICCHECK_TAGS := $(BIN)/staticcheck -checks inherit,-U1000 -tags

lint: $(BIN)/staticcheck ## run gofmt, vet and staticcheck on all code, tests and build tags
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "gofmt would change: $$unformatted"; exit 1; }
	go vet ./...
	$(BIN)/staticcheck ./...
	go vet -tags knownbad,invariants $(call tagged,knownbad|invariants)
	$(STATICCHECK_TAGS) knownbad,invariants $(call tagged,knownbad|invariants)
	CGO_ENABLED=1 go vet -race $(call tagged,race)
	$(STATICCHECK_TAGS) race $(call tagged,race)
	$(GOTEST) .
	go mod tidy -diff
	go mod verify

check-api: $(BIN)/apidiff ## fail if the exported Go API breaks programs written against a release
	@for release in $(RELEASES); do .ci/check-api $(BIN)/apidiff $$release || exit 1; done

GENERATED = git hash-object proto/buf*.yaml proto/ostraka/v1/*.proto proto/*.pb.go

generate: $(BIN)/buf $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc ## regenerate the code in proto/ from the .proto files
	cd proto && PATH="$(BIN):$$PATH" buf lint && PATH="$(BIN):$$PATH" buf generate
	$(GENERATED) > proto/generated.sum

# Building buf takes longer than all else that lints, so its result is not made again but compared by its sum.
check-generated: ## fail if proto/ has changed since the last make generate
	@$(GENERATED) | diff -q - proto/generated.sum || { echo "run make generate and commit the result"; exit 1; }

bench: ## run the Go microbenchmarks ten times, for benchstat
	go test -run '^$$' -bench . -benchmem -count 10 ./shard ./store ./raftfsm/...

# bench/compare is a module of its own, so that etcd's dependencies (some 180 MB) stay out of this one, and of make test.
COMPARE ?=
bench-compare: build ## compare with etcd and Redis (10 min): COMPARE='-rounds 1'
	cd bench/compare && go build -o $(BIN)/compare .
	mkdir -p data
	$(BIN)/compare -binary $(CURDIR)/ostraka -dir $(CURDIR)/data -json data/compare.json -plot data/compare.svg $(COMPARE)

FAILOVERS ?= 50
bench-failover: build ## measure write downtime after a leader kill, also for etcd: FAILOVERS (50)
	cd bench/compare && go build -o $(BIN)/compare .
	mkdir -p data
	$(BIN)/compare -binary $(CURDIR)/ostraka -dir $(CURDIR)/data -failovers $(FAILOVERS) $(COMPARE)

check-compare: $(BIN)/staticcheck ## lint and test the bench/compare module
	cd bench/compare && go vet ./... && $(BIN)/staticcheck ./... && go mod tidy -diff && go mod verify && \
		env -u TMPDIR -u GOTMPDIR go test -timeout 10m ./... # it refuses to measure in memory, where .ci/run keeps the data of other tests

# A module of its own too. Its tests skip what is not installed: see doc.go there.
check-redis-clients: build $(BIN)/staticcheck ## run real Redis clients and job queues: OSTRAKA_TEST_JOBS (200)
	cd cmd/ostraka/e2e/redisclients && go vet ./... && $(BIN)/staticcheck ./... && go mod tidy -diff && \
		OSTRAKA_TEST_BINARY=$(CURDIR)/ostraka $(GOTEST) -parallel 2 -timeout 60m .

SCALE ?=
bench-scale: build ## measure 3, 6 and 9 nodes with equal CPU quotas (2 min, needs root): SCALE='-cores 0.2'
	mkdir -p data
	go run ./bench/measure scale -binary $(CURDIR)/ostraka -plot data/scale.svg $(SCALE)

MEMORY ?=
bench-memory: build ## measure memory, restarts and snapshots (10 min): MEMORY='-only store'
	go run ./bench/measure memory -binary $(CURDIR)/ostraka $(MEMORY)

bench-expiry: build ## measure latency while a million keys expire at once (7 min)
	go run ./bench/measure expiry -binary $(CURDIR)/ostraka

RESHARD ?=
bench-reshard: build ## measure a reshard of 4 million keys under writes (3 min): RESHARD='-to 4'
	go run ./bench/measure reshard -binary $(CURDIR)/ostraka $(RESHARD)

SPANNING ?=
bench-spanning: build ## measure pipelines and transactions on four shards beside one (2 min): SPANNING='-rounds 5'
	go run ./bench/measure spanning -binary $(CURDIR)/ostraka $(SPANNING)

BACKUP ?=
bench-backup: build ## measure a backup of 4 million keys, and its effect on other calls
	go run ./bench/measure backup -binary $(CURDIR)/ostraka $(BACKUP)

OVERLOAD ?=
bench-overload: build ## measure up to tenfold overload (5 min): OVERLOAD='-loads writes'
	mkdir -p data
	go run ./bench/measure overload -binary $(CURDIR)/ostraka -json data/overload.json -plot data/overload.svg $(OVERLOAD)

MINUTES ?= 5
SEED ?= 0
TORTURE ?=
torture: build ## inject faults into a real cluster: MINUTES (5), SEED, TORTURE='-only isolate'
	go run ./bench/torture -binary $(CURDIR)/ostraka -dir $(CURDIR)/data/torture -minutes $(MINUTES) -seed $(SEED) -ledger docs/torture-ledger.md $(TORTURE)

RUNS ?= 2
torture-moving: build ## torture RUNS (2) clusters with moves running all the time, a core for each: MINUTES (5)
	go build -o $(BIN)/torture ./bench/torture
	mkdir -p data
	seq $(RUNS) | xargs -P $(RUNS) -I {} sh -c '$(BIN)/torture -binary ostraka -dir data/torture-{} -moving -rate 300 \
		-minutes $(MINUTES) -ledger docs/torture-ledger.md $(TORTURE) > data/torture-{}.log 2>&1; \
		status=$$?; tail -n 4 data/torture-{}.log; exit $$status'

torture-smoke: build ## run one minute of torture with a fixed seed
	go run ./bench/torture -binary $(CURDIR)/ostraka -dir $(CURDIR)/data/torture -minutes 1 -seed 1 -moving

torture-selftest: ## check that torture catches builds with known bugs: MINUTES (5) each
	go build -tags knownbad -o $(BIN)/ostraka-knownbad ./cmd/ostraka
	go run ./bench/torture -binary $(BIN)/ostraka-knownbad -dir $(CURDIR)/data/torture-selftest -minutes $(MINUTES) -seed $(SEED) -selftest all $(TORTURE)

SIM ?=
sim: ## simulate faults in virtual time: MINUTES (5; 0 for one run), SEED, SIM='-only wipe'
	mkdir -p data/sim
	GOGC=400 go test ./server/simtest -run '^TestSimulations$$' -count 1 -v -timeout 0 -args -minutes $(MINUTES) -seed $(SEED) -artefacts $(CURDIR)/data/sim $(SIM)

sim-long: ## simulate clusters that run for 12 virtual hours each
	@$(MAKE) --no-print-directory sim SIM='-length 12h -quiet 2h $(SIM)'

sim-balance: ## check in simulation that 50 nodes and 256 shards reach balance (11 min)
	GOGC=400 go test ./server/simtest -run '^TestGrowthReachesBalance$$' -count 1 -v -timeout 0 -args -nodes 50 -shards 256

sim-selftest: ## check that simulation catches builds with known bugs
	go test ./server/simtest -run '^TestKnownBadBuilds$$' -count 1 -v -timeout 0 -args -selftest all

test-redis-suite: build ## run Redis 7.2's Tcl tests against both Redis ports (needs tclsh): REDIS_SOURCE=dir
	go run ./bench/redissuite -binary $(CURDIR)/ostraka -source "$(REDIS_SOURCE)"
	go run ./bench/redissuite -binary $(CURDIR)/ostraka -source "$(REDIS_SOURCE)" -shards 4
	go run ./bench/redissuite -binary $(CURDIR)/ostraka -source "$(REDIS_SOURCE)" -cluster

FUZZTIME ?= 20s
fuzz: ## run each fuzz target for FUZZTIME (20s); findings go to testdata/fuzz
	@set -e; for pkg in $$(go list ./...); do \
		for target in $$(go test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
			echo "== $$pkg $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 100x $$pkg; done; done

check: lint check-generated check-api test check-rest cross ## run everything that CI runs

check-rest: test-seeds test-invariants torture-smoke race-quick
	$(MAKE) --no-print-directory -j 2 check-compare check-dist check-redis-clients # each waits about half of the time

clean: ## remove the binary and the tools
	rm -rf ostraka .bin

$(BIN)/buf:
	GOBIN=$(BIN) go install github.com/bufbuild/buf/cmd/buf@$(BUF)
$(BIN)/protoc-gen-go:
	GOBIN=$(BIN) go install google.golang.org/protobuf/cmd/protoc-gen-go@$(PROTOC_GEN_GO)
$(BIN)/protoc-gen-go-grpc:
	GOBIN=$(BIN) go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@$(PROTOC_GEN_GO_GRPC)
$(BIN)/staticcheck:
	GOBIN=$(BIN) go install honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK)
$(BIN)/apidiff:
	GOBIN=$(BIN) go install golang.org/x/exp/cmd/apidiff@$(APIDIFF)
