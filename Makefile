# Run make without a target to list the targets.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

VERSION ?= $(shell sh cmd/internal/version/version.sh)
LDFLAGS := -X resilver/cmd/internal/version.fromMake=$(VERSION)
ENGINE  ?= mysql
SERVER  ?=
LINT    := go tool -modfile=.tools/go.mod golangci-lint
NFPM    := go tool -modfile=.tools/nfpm.mod nfpm
PREFIX  ?= /usr/local
ARCHS   ?= amd64 arm64
DIST    ?= dist
# On Debian, these directories are only on root's PATH.
export PATH := $(PATH):/usr/local/sbin:/usr/sbin:/sbin

# $(call need,CHECK,PACKAGES,WHY) installs PACKAGES if the command CHECK fails. For a user
# other than root, it prints the command that installs them, and fails.
define need
@{ $(1); } >/dev/null 2>&1 || { \
	[ "$$(id -u)" = 0 ] || { echo "$(3); run as root: apt-get install $(2)" >&2; exit 1; }; \
	echo "$(3): installing $(2)"; \
	out=$$(apt-get -q -y update 2>&1; DEBIAN_FRONTEND=noninteractive apt-get -q -y install --no-install-recommends $(2) 2>&1) || { \
		echo "$(3), and apt-get cannot install $(2): $$(grep -m 1 -E '^(E:|W: Failed)' <<< "$$out" || tail -n 1 <<< "$$out")" >&2; exit 1; }; }
endef

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-11s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

# The generator runs on the build host, even when cross-compiling. Man pages carry the
# date of the commit, so that builds are reproducible.
commit_time = $(shell git log -1 --format=%ct 2>/dev/null || date +%s)
mangen = SOURCE_DATE_EPOCH=$(or $(SOURCE_DATE_EPOCH),$(commit_time)) CGO_ENABLED=0 GOOS= GOARCH= go run -trimpath ./cmd/internal/mangen

# Building without cgo gives static binaries that use 1.7 MB less resident memory. They look
# up users and groups only in /etc/passwd and /etc/group.
.PHONY: build
build: ## build resilver, resilver-lab, man pages and shell completions into bin/
	CGO_ENABLED=0 go build -trimpath -ldflags '$(LDFLAGS)' -o bin/ ./cmd/resilver ./cmd/resilver-lab
	@rm -f bin/generated/*.1 && $(mangen) bin/generated

bindir  = $(DESTDIR)$(PREFIX)/bin
unitdir = $(DESTDIR)$(PREFIX)/lib/systemd/system
share   = $(DESTDIR)$(PREFIX)/share
units   = resilver.service resilver-finish.service resilver-fence.service resilver-proxysql.service
on_live_system = [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]

# git and Go refuse to work in another user's checkout, so there root installs what the owner
# has built. The binary is replaced atomically, because mysqld's start guard may run it at any
# time. A running sidecar switches to the new binary automatically.
.PHONY: install
install: ## install the binary, units, manual, man pages and completions; accepts PREFIX=/usr/local and DESTDIR=
	@if [ -O Makefile ]; then $(MAKE) --no-print-directory build; \
		elif [ ! -x bin/resilver ] || [ ! -f bin/generated/resilver.1 ]; then echo "run make build first, as the owner of this checkout" >&2; exit 1; fi
	@if $(on_live_system); then RESILVER_BINARY=$(bindir)/resilver sh deploy/packages/check-peers.sh; fi
	install -Dm755 bin/resilver $(bindir)/.resilver.new
	mv -f $(bindir)/.resilver.new $(bindir)/resilver
	install -d $(unitdir)
	@for unit in $(units); do sed 's|/usr/bin/resilver|$(PREFIX)/bin/resilver|' deploy/systemd/$$unit | install -m644 /dev/stdin $(unitdir)/$$unit; done
	sh deploy/packages/share.sh install "$(share)" bin/generated
	@if $(on_live_system); then sh deploy/packages/installed.sh; fi
	@echo "next, on each node: $(PREFIX)/bin/resilver install NODE.bundle"

.PHONY: uninstall
uninstall: ## undo make install and resilver install
	@if $(on_live_system); then PATH="$(PREFIX)/bin:$$PATH" sh deploy/packages/remove.sh remove; fi
	rm -f $(bindir)/resilver $(addprefix $(unitdir)/,$(units))
	sh deploy/packages/share.sh remove "$(share)"
	@if $(on_live_system); then sh deploy/packages/removed.sh; fi

# With a tilde, dpkg and rpm sort a release candidate before its release.
.PHONY: packages
packages: export PACKAGE_VERSION = $(subst -,~,$(VERSION:v%=%))
packages: export SOURCE_DATE_EPOCH ?= $(commit_time)
packages: ## build deb and rpm packages for amd64 and arm64 into dist/; ARCHS=amd64 selects one
	@mkdir -p $(DIST) && rm -f $(DIST)/resilver[-_]*.{deb,rpm}
	@for arch in $(ARCHS); do \
		export ARCH=$$arch BUILD=$(DIST)/$$arch; \
		CGO_ENABLED=0 GOOS=linux GOARCH=$$arch go build -trimpath -ldflags '-s -w $(LDFLAGS)' -o $$BUILD/ ./cmd/resilver; \
		sh deploy/packages/notices.sh > $$BUILD/NOTICES; \
		$(mangen) $$BUILD/generated; \
		sh deploy/packages/share.sh install $$BUILD/share $$BUILD/generated; \
		find $$BUILD/share -exec touch -d @$$SOURCE_DATE_EPOCH {} +; \
		for format in deb rpm; do CGO_ENABLED=0 $(NFPM) package --config deploy/packages/nfpm.yaml --packager $$format --target $(DIST)/ >/dev/null; done; \
		rm -r $$BUILD; \
	done
	@ls -sh $(DIST)

BASE  ?=
IMAGE ?=
.PHONY: image
image: docker build ## build the image for deploy/compose.yaml from a database image, such as BASE=mariadb:11.8
	@[ -n '$(BASE)' ] || { echo "set BASE to a database image, such as: make image BASE=mariadb:11.8" >&2; exit 2; }
	@sh deploy/container/image.sh '$(BASE)' '$(IMAGE)'

.PHONY: lab
lab: build ## download the database servers for the tests and the demo
	bin/resilver-lab fetch

# Downloads everything that the integration tests need, including both MariaDB series, while
# the race build compiles. The default MariaDB is usually one of those two series.
.PHONY: series
series: build cc
	@go build -race ./... & race=$$!; \
	$(MAKE) --no-print-directory promtool & promtool=$$!; \
	bin/resilver-lab fetch mysql & mysql=$$!; \
	{ bin/resilver-lab fetch mariadb && bin/resilver-lab fetch mariadb --server 10.11; } & mariadb10=$$!; \
	bin/resilver-lab fetch mariadb --server 11.8 & mariadb11=$$!; \
	wait $$race; wait $$mysql; wait $$mariadb10; wait $$mariadb11; wait $$promtool

# promtool tests the alert rules, and Prometheus the dashboard. They are only unpacked, because Debian's package would start a server.
.PHONY: promtool
promtool:
	@.servers/promtool/bin/prometheus --version >/dev/null 2>&1 || sh cmd/resilver-lab/lab/get-server.sh promtool .servers/promtool

.PHONY: demo
demo: build ## watch a real cluster heal itself, under 3 minutes; ENGINE=mariadb SERVER=11.8 selects the server
	bin/resilver-lab demo --engine $(ENGINE) --server '$(SERVER)'

bench_parts   = copy scale warm repair rejoin scan tables switch commit backup transfer archive
bench_results = cmd/resilver-lab/bench/results
PARTS ?= $(bench_parts)

sizes_copy   = --data 2GiB
sizes_scale  = --small 1GiB --data 10GiB --rounds 2
sizes_warm   = --data 200MB --rounds 3
sizes_repair = --small 100MB --data 3GB
sizes_rejoin = --small 200MB --data 4GB
sizes_scan   = --data 800MB
sizes_tables = --tables 10000
sizes_switch = --small 200MB --pool 256MB --soak 3s
sizes_commit = --small 20MB --pool 256MB --soak 3s --rounds 9
sizes_backup = --data 2GiB
sizes_transfer = --engine mariadb --data 800MB --pool 256MB --rounds 2
sizes_archive = --small 20MB --pool 256MB --transactions 60000 --soak 4s --rounds 6

.PHONY: percona
percona:
	$(call need,command -v pt-table-checksum,percona-toolkit,resilver scan is benchmarked against pt-table-checksum)

.PHONY: haproxy
haproxy:
	$(call need,command -v haproxy,haproxy,switchover is also measured through HAProxy)

.PHONY: rclone
rclone:
	$(call need,command -v rclone,rclone,a benchmark and a proof test use rclone)

.PHONY: awscli
awscli:
	$(call need,command -v aws,awscli,a proof test creates a bucket with the commands of the manual)

# docs/performance.md shows the latest stored result of every part, including those that were not rerun.
.PHONY: bench
bench: build $(if $(filter scan tables,$(PARTS)),percona) $(if $(filter switch,$(PARTS)),haproxy) $(if $(filter backup archive,$(PARTS)),archivers) $(if $(filter transfer,$(PARTS)),rclone versitygw) ## benchmark both engines and write docs/performance.md, about two hours on an idle machine; PARTS=repair selects a part
	$(foreach part,$(PARTS),bin/resilver-lab bench --only $(part) $(sizes_$(part)) -o json > bin/$(part).json && go run ./cmd/resilver-lab/bench/record bin/$(part).json $(bench_results)/$(part).json &&) true
	bin/resilver-lab bench $(foreach part,$(bench_parts),--from $(bench_results)/$(part).json) --markdown docs/performance.md

.PHONY: cc
cc:
	$(call need,echo '#include <stdlib.h>' | cc -E -,gcc libc6-dev,the race detector needs a C compiler)

e2e = ./cmd/resilver-lab/e2e

heal_on_mysql = ^TestHeal$$/^mysql$$

.PHONY: test
test: build ## run the unit tests and heal one real replica, about 3 minutes
	@.ci/gotest test -short -p $(packages_at_once) ./...
	bin/resilver-lab fetch mysql
	@.ci/gotest test-heal -run '$(heal_on_mysql)' $(e2e)

# Many tests wait for a server or a timer, so there is room for more packages than cores.
packages_at_once = $(shell echo $$(($$(nproc) + 2)))
# Packages start in the order given, and the slowest must not start last.
slowest_packages = ./watchdog/mysql $(e2e) ./healing/clone/method
# These simulations and the tests of healing/node/swap check sequential code, so the race
# detector would only slow them down.
sequential_tests = ^Test(SimulationMakesNoNeedlessRebuilds|EveryFailoverSequenceConverges|RandomFailoverSequencesOnFiveNodes)$$
# These packages only read the source and the manual, and make test runs all their tests.
source_checks = cmd/internal/archtest|cmd/internal/manual|cmd/internal/mangen|watchdog/series
# QUICK=1 skips make crash and these tests. They need the S3 server, compare the simulated mysqld with the real ones, read
# encrypted binary logs, or repeat what the part core of make proof does: a MySQL clone, and a heal on MariaDB.
s3_tests   = ^Test(Probe|ServerThatRefusesTheConditionStoresObjects|UnreadableObjectAffectsOnlyItself|BackupInColdStorageIsNotGood)$$
slow_tests = $(s3_tests)|^TestContract$$/^real$$|Encrypted(Binlog|Log)|^Test(Clone|Heal)$$

.PHONY: integration
integration: series $(if $(QUICK),,versitygw crash) ## run the tests without a build tag, on real servers and with the race detector; QUICK=1 leaves out the slowest
	$(call need,test -x /lib/systemd/systemd,systemd,the tests validate unit files with systemd)
	@CGO_ENABLED=0 .ci/gotest simulations -run '$(sequential_tests)' ./watchdog
	@CGO_ENABLED=0 .ci/gotest swap ./healing/node/swap
	@packages=$$(go list ./... | grep -vE '/(healing/rebuild/crash|healing/node/swap|$(source_checks))$$'); \
		.ci/gotest integration -race -timeout 20m -p $(packages_at_once) \
			-skip '$(sequential_tests)|$(heal_on_mysql)$(if $(QUICK),|$(slow_tests))' $(slowest_packages) $$packages

# Without the race detector, which would only slow down its hundreds of processes.
.PHONY: crash
crash: ## inject a fault at every point of a simulated rebuild, about 2 minutes; RESILVER_SEED=7 sets the seed
	@RESILVER_CRASH=$(CURDIR)/.lab/crash.json RESILVER_REVISION=$(VERSION) CGO_ENABLED=0 .ci/gotest crash -trimpath ./healing/rebuild/crash

# The simulation needs a patched standard library. go vet cannot check it with that, so make lint does without.
simulation = -trimpath -tags simulation -overlay $$(go run ./cmd/resilver-lab/simulation/overlay .lab/overlay) -timeout 0
# The default of SEED, further down, changes with each commit, and the scenarios must not.
simulation_args = -args -traces $(CURDIR)/.lab/traces $(if $(filter-out file,$(origin SEED)),-seed $(SEED))
schedules = SHOW=' simulated ' CGO_ENABLED=0 .ci/gotest $@ $(simulation) -run '^TestSchedules$$' ./cmd/resilver-lab/simulation \
	$(simulation_args) -for $(or $(FOR),3m) -runs $(or $(RUNS),0)

.PHONY: simulate
simulate: ## run whole sidecars on a simulated machine under random faults, for FOR=3m; SEED=7 RUNS=1 repeats a run
	@$(schedules)

.PHONY: model
model: ## like simulate, for managed semi-sync and the holds on the replication threads, with faults between any two steps
	@$(schedules) -family semi-sync

.PHONY: undone
undone: ## check that the simulation finds faults: undo past fixes, one at a time, and simulate for at most FOR=5m each
	@.ci/undone $(CASES)

.PHONY: coverage
coverage: ## print the statement coverage of each package in FOR=5m of random schedules
	@.ci/coverage

.PHONY: scenarios
scenarios: ## run the scripted scenarios of the simulation; CASES=Arbiter selects some
	@CGO_ENABLED=0 .ci/gotest scenarios $(simulation) -run '$(CASES)' -skip '^TestSchedules$$' ./cmd/resilver-lab/simulation $(simulation_args)
	@$(if $(CASES),,CGO_ENABLED=0 .ci/gotest machine $(simulation) ./cmd/resilver-lab/simulation/machine)

.PHONY: debootstrap
debootstrap:
	$(call need,command -v debootstrap,debootstrap,the systemd tests build their own images)

.PHONY: rpm
rpm:
	$(call need,command -v rpm,rpm,the systemd tests inspect the rpm)

.PHONY: docker
docker:
	@out=$$(docker version 2>&1) || { \
		echo "this user needs access to a Docker daemon; install docker.io and start it: $$(tail -n 1 <<< "$$out")" >&2; exit 1; }

.PHONY: disks
disks:
	@[ "$$(id -u)" = 0 ] || { echo "the proof tests mount file systems, fill them and simulate power loss: run them as root" >&2; exit 1; }
	$(call need,command -v mkfs.ext4 && command -v mount && command -v unionfs,e2fsprogs mount unionfs-fuse,the proof tests mount file systems)

.PHONY: networks
networks:
	$(call need,command -v ip && command -v nft && command -v nsenter,iproute2 nftables util-linux,the proof tests partition their own networks)

.PHONY: clients
clients:
	$(call need,command -v haproxy && command -v chromium,haproxy chromium,some proof tests use a load balancer and a browser)

# The tests start the same build, which stays in Go's cache.
.PHONY: versitygw
versitygw: ## build the S3 server for the backup tests, about 3 CPU minutes
	@CGO_ENABLED=0 go tool -modfile=.tools/versitygw.mod -n versitygw >/dev/null

.PHONY: archivers
archivers:
	$(call need,command -v age && command -v zstd && command -v jq,age zstd jq,the proof tests open backups with stock tools)

PART ?=
.PHONY: proof
proof: ## run all tests with the build tag proof, as root, in parts of at most 20 minutes; PART=list names them, PART=upgrade or PART=2/3 selects, RACE=1 adds the race detector
	@.ci/proof $(PART)

# The following targets each run one group of make proof's tests, the random ones for longer.
# Unlike make proof, which has fixed seeds, they try new cases at each commit.
SEED    ?= $(shell printf %d 0x$$(git rev-parse --short=7 HEAD 2>/dev/null || echo 0))
MINUTES ?= 10

.PHONY: faults
faults: build cc lab ## inject every lab fault on both engines, and check how the sidecars respond
	@.ci/gotest faults -race -tags proof -timeout 30m -run '^TestFaults$$' $(e2e)

.PHONY: cures
cures: build cc lab ## check that the commands that status suggests fix their conditions
	@.ci/gotest cures -race -tags proof -timeout 30m -parallel 4 -run '^TestCures$$' $(e2e)

.PHONY: upgrade
upgrade: cc lab ## upgrade real clusters from earlier releases to this tree; needs the git history
	@.ci/gotest upgrade -race -tags proof -timeout 30m -parallel 4 -run '^TestUpgrade(UnderRebuilds|OpensStoredState)$$' $(e2e)

.PHONY: switches
switches: lab ## run 100 switchovers under writes, and kill each process at each step; ENGINES=mariadb selects an engine
	@SHOW='write downtime|check: ' \
		.ci/gotest switches -tags proof -timeout 30m -parallel 4 -run '^TestRepeatedAndInterruptedSwitchovers/$(ENGINES)' $(e2e)

.PHONY: failovers
failovers: disks networks clients lab ## test failover with kills, partitions, hangs and full disks: eight clusters for MINUTES=10 each, three at a time; accepts SEED=7, ENGINES=mariadb and MANAGED=1 (all with policy.semi_sync)
	@SHOW='write downtime|check: ' RESILVER_SEED=$(SEED) \
		.ci/gotest failovers -tags proof -timeout 0 -parallel 3 -run '^TestFailovers$$/$(ENGINES)' $(e2e) -failovers.minutes $(MINUTES) $(if $(MANAGED),-failovers.managed)

.PHONY: fast-failovers
fast-failovers: lab ## crash the primary's mysqld CRASHES=50 times on each engine under writes, and require a lossless failover at once; accepts SEED=7, ENGINES=mariadb and PARALLEL=2
	@SHOW='write downtime|has all' RESILVER_SEED=$(SEED) \
		.ci/gotest fast-failovers -tags proof -timeout 0 -parallel $(or $(PARALLEL),2) -run '^TestFastFailovers$$/$(ENGINES)' $(e2e) \
		-fast-failovers.crashes $(or $(CRASHES),50)

.PHONY: soak
soak: disks networks lab ## check that four long-lived clusters recover unattended from ROUNDS=25 of overlapping faults each; accepts SEED=7, FROM=12, ENGINES=mariadb, LAYOUTS=arbiter (or three) and PARALLEL=2
	@SHOW='soak: ' RESILVER_SEED=$(SEED) \
		.ci/gotest soak -tags proof -timeout 0 -parallel $(or $(PARALLEL),4) -run '^TestSoak$$/($(ENGINES))-($(LAYOUTS))' $(e2e) \
		-soak.from $(or $(FROM),1) -soak.rounds $(or $(ROUNDS),25)

CASES ?=
.PHONY: incidents
incidents: disks networks lab ## inject failures under 16 clients, and check the results that they received; accepts CASES='^fencing-|^crash-', ENGINES=mariadb, COUNT=10, PARALLEL=2, and SEMI_SYNC=strict with NODES=5
	@SHOW='rows acknowledged|at the virtual IP, ' \
		.ci/gotest incidents -tags proof -timeout 0 -parallel $(or $(PARALLEL),2) -count=$(or $(COUNT),1) -run '^TestIncidents$$/($(CASES))/$(ENGINES)' $(e2e) \
		-incidents.semi_sync='$(SEMI_SYNC)' -incidents.nodes=$(or $(NODES),3)

.PHONY: haproxy-impact
haproxy-impact: disks networks haproxy lab ## measure errors and pauses through HAProxy in switchovers and a failover, as root; ENGINES=mariadb selects an engine
	@SHOW='switchover, |killed primary, ' \
		.ci/gotest haproxy-impact -tags proof -timeout 30m -parallel 1 -run '^TestHAProxyImpact$$/$(ENGINES)' $(e2e)

# Debian has no ProxySQL package, so this test has its own build tag and is not part of make proof.
.PHONY: proxysql
proxysql: networks lab ## test resilver proxysql with switchovers and failures, as root; needs proxysql on the PATH; ENGINES=mariadb selects an engine
	@SHOW='through ProxySQL' \
		.ci/gotest proxysql -tags proxysql -timeout 30m -run '^TestProxySQL$$/$(ENGINES)' $(e2e)

.PHONY: memory
memory: lab versitygw ## measure the sidecars' peak memory in a backup to S3 and a restore of the cluster; DATA_MB=10737 needs 65 GB of disk
	@SHOW='peak memory' \
		.ci/gotest memory -tags proof -timeout 0 -run '^TestBackupMemory$$' $(e2e) -backup.mb $(or $(DATA_MB),10737)

.PHONY: deaths
deaths: disks networks lab ## combine each replica fault with a primary failure; CASES='row-missing|purged' selects faults
	@SHOW='commits resumed on' \
		.ci/gotest deaths -tags proof -timeout 0 -parallel 3 -run '^TestFaultAndDeath$$/($(CASES))' $(e2e)

CELLS ?=
.PHONY: chaos
chaos: disks build cc lab ## inject kills and power loss into real rebuilds for MINUTES=10, and update docs/reliability.md; accepts SEED=7 and CELLS='mysql swap' (full disks: make proof)
	@grep -qsF '"$(VERSION)"' .lab/crash.json || $(MAKE) --no-print-directory crash RESILVER_SEED=$(SEED)
	@failed=0; SHOW='cells to choose from|back in service after|cells are left' \
		RESILVER_CHAOS=$(CURDIR)/.lab/chaos.jsonl RESILVER_CHAOS_REVISION=$(VERSION) RESILVER_CHAOS_SEED=$(SEED) RESILVER_CHAOS_CELLS='$(CELLS)' RESILVER_CHAOS_MINUTES=$(MINUTES) \
		.ci/gotest chaos -race -tags proof -timeout $$(($(MINUTES) + 30))m -run TestInvariant5CrashMatrix $(e2e) || failed=$$?; \
		bin/resilver-lab reliability --from .lab/chaos.jsonl --markdown docs/reliability.md; exit $$failed

.PHONY: hiccups
hiccups: networks cc lab ## check that MINUTES=10 of brief partitions, restarts and locks cause no needless rebuild; accepts SEED=7, FAILOVER=auto (and no failover) and SATURATE=1 (keeps all cores busy)
	@SHOW='^ +[0-9.]+ s  db|for nothing' RESILVER_HICCUPS_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		RESILVER_HICCUPS_FAILOVER='$(FAILOVER)' RESILVER_HICCUPS_SATURATE='$(SATURATE)' \
		.ci/gotest hiccups -race -tags proof -timeout $$(($(MINUTES) + 20))m -run '^TestTransientFaultsCauseNoRebuild$$' $(e2e)

.PHONY: divergence
divergence: cc lab ## change rows directly on replicas for MINUTES=10, and check that they are repaired; accepts SEED=7
	@SHOW='RESILVER_SEED=| rounds: |again after|rows differ|never had' RESILVER_DIVERGENCE_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		.ci/gotest divergence -race -tags proof -timeout $$(($(MINUTES) + 20))m -run '^Test(Divergence|Scan)$$' $(e2e)

# A suite is a part of make proof. Unless it is listed here, it uses the image of the same name.
images_hand              = bookworm
images_containers        = (trixie|mysql)
images_containers-backups = trixie
images_crash-mariadb     = bookworm-ssh
images_crash-mysql       = mysql-ssh
images_maintenance       = (bookworm-ssh|trixie)
images_maintenance-mysql = (mysql-ssh|mysql)
images_major-upgrade     = bookworm-ssh
images_restore           = bookworm-ssh
images_restore-mysql     = mysql-ssh
images_secret            = trixie
images_secret-mysql      = mysql
suite_images = $(or $(images_$(SUITE)),$(SUITE))
SUITE ?=

.PHONY: images
images: docker debootstrap ## prebuild the container images for make systemd
	go test -tags proof -timeout 20m -count=1 -run '^TestImages$$$(if $(SUITE),/^$(suite_images)$$)' ./cmd/resilver-lab/e2e/systemd

.PHONY: systemd
systemd: ## test healing under systemd, in containers; SUITE= selects bookworm, trixie, mysql, hand, stock-mariadb, stock-mysql, crash-mariadb, crash-mysql, maintenance, maintenance-mysql, restore, restore-mysql or major-upgrade, or a Docker Compose suite: containers, containers-arbiter, containers-backups, secret or secret-mysql
	@RACE=1 .ci/proof $(or $(SUITE),bookworm trixie mysql hand)

# The tag mysql80 changes a package that nearly all others import, so its two files are checked apart.
test_tags = proof,simulation,record,proxysql

.PHONY: lint
lint: ## check format, go vet and the linters of .golangci.yml
	@files=$$(git ls-files -co --exclude-standard '*.go' | xargs gofmt -l); \
		if [ -n "$$files" ]; then echo "gofmt would change:"; echo "$$files"; exit 1; fi
	go vet -tags $(test_tags) ./...
	go vet -tags mysql80 ./watchdog/mysql ./watchdog/series/seriestest
	$(LINT) run --allow-parallel-runners --build-tags $(test_tags) ./...

.PHONY: screenshots
screenshots: clients cc lab ## retake the manual's screenshots of the status page
	RESILVER_SCREENSHOTS=$(CURDIR)/docs go test -race -tags proof -timeout 10m -count=1 -run '^TestStatusPage$$|^TestDataLossStaysInView$$/mariadb' ./cmd/resilver-lab/e2e

.PHONY: docs
docs: ## regenerate the parts of the manual that come from the code
	go test -count=1 -run TestMadeFromTheCode ./cmd/internal/manual -write

.PHONY: clean
clean: ## remove bin/, but keep the downloaded servers
	rm -rf bin
