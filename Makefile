# make alone lists the targets.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS := -X main.version=$(VERSION)
ENGINE  ?= mysql
SERVER  ?=
LINT    := go tool -modfile=.tools/go.mod golangci-lint
NFPM    := go tool -modfile=.tools/nfpm.mod nfpm
PREFIX  ?= /usr/local
ARCHS   ?= amd64 arm64
DIST    ?= dist
# An ordinary user's PATH lacks these on Debian.
export PATH := $(PATH):/usr/local/sbin:/usr/sbin:/sbin

# $(call need,CHECK,PACKAGES,WHY): where CHECK fails, root gets the packages
# installed, and anybody else is told to.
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

# Without cgo: static programs, and 1.7 MB less of resident memory. Users and
# groups are then those of /etc/passwd and /etc/group.
.PHONY: build
build: ## put resilver and resilver-lab into bin/
	CGO_ENABLED=0 go build -trimpath -ldflags '$(LDFLAGS)' -o bin/ ./cmd/resilver ./cmd/resilver-lab

# Root may not ask git and Go about a clone of somebody else's: then what its owner
# has built is installed. The program is exchanged in one step, as mysqld's start
# guard runs it; one that runs changes to it by itself.
bindir  = $(DESTDIR)$(PREFIX)/bin
unitdir = $(DESTDIR)$(PREFIX)/lib/systemd/system
units   = resilver.service resilver-finish.service resilver-fence.service
here    = [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]

.PHONY: install
install: ## put program and units below PREFIX=/usr/local, DESTDIR= before it
	@if [ -O Makefile ]; then $(MAKE) --no-print-directory build; \
		elif [ ! -x bin/resilver ]; then echo "build it first, as the owner of this clone: make build" >&2; exit 1; fi
	install -Dm755 bin/resilver $(bindir)/.resilver.new
	mv -f $(bindir)/.resilver.new $(bindir)/resilver
	install -d $(unitdir)
	@for unit in $(units); do sed 's|/usr/bin/resilver|$(PREFIX)/bin/resilver|' deploy/systemd/$$unit | install -m644 /dev/stdin $(unitdir)/$$unit; done
	@if $(here); then sh deploy/packages/installed.sh; fi
	@echo "next, on each node: $(PREFIX)/bin/resilver install NODE.bundle"

.PHONY: uninstall
uninstall: ## take away what make install has put there, and what resilver install has made
	@if $(here); then PATH="$(PREFIX)/bin:$$PATH" sh deploy/packages/remove.sh remove; fi
	rm -f $(bindir)/resilver $(addprefix $(unitdir)/,$(units))
	@if $(here); then sh deploy/packages/removed.sh; fi

# What `git describe` says, as dpkg and rpm both order it: 1.0.0~rc1 < 1.0.0 <
# 1.0.0+12.gabc < 1.0.1, and before the first tag 0.0.0+COMMITS.gabc.
commits = $(shell git rev-list --count HEAD 2>/dev/null || echo 0)
ordered = sed -E 's/^([0-9a-f]{7,40})(-dirty)?$$/0.0.0-$(commits)-g&/; s/^v//; s/^[^0-9]/0.0.0-&/; \
	s/-([0-9]+)-g([0-9a-f]+)/+\1.g\2/; s/(\+.*)-dirty$$/\1.dirty/; s/-dirty$$/+0.dirty/; s/-/~/g' <<< '$(VERSION)'

.PHONY: packages
packages: export PACKAGE_VERSION = $(shell $(ordered))
packages: export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || date +%s)
packages: ## make deb and rpm for amd64 and arm64, in dist/; ARCHS=amd64 for that alone
	@mkdir -p $(DIST) && rm -f $(DIST)/resilver[-_]*.{deb,rpm}
	@for arch in $(ARCHS); do \
		export ARCH=$$arch BUILD=$(DIST)/$$arch; \
		CGO_ENABLED=0 GOOS=linux GOARCH=$$arch go build -trimpath -ldflags '-s -w $(LDFLAGS)' -o $$BUILD/ ./cmd/resilver; \
		sh deploy/packages/notices.sh > $$BUILD/NOTICES; \
		for format in deb rpm; do GOFLAGS= $(NFPM) package --config deploy/packages/nfpm.yaml --packager $$format --target $(DIST)/ >/dev/null; done; \
		rm -r $$BUILD; \
	done
	@ls -sh $(DIST)

BASE  ?=
IMAGE ?=
.PHONY: image
image: docker build ## make the image of deploy/compose.yaml from a database's: BASE=mariadb:11.8
	@[ -n '$(BASE)' ] || { echo "which database? make image BASE=mariadb:11.8, or another image that has a server" >&2; exit 2; }
	@sh deploy/container/image.sh '$(BASE)' '$(IMAGE)'

.PHONY: lab
lab: build ## get the database servers that tests and demo run on
	bin/resilver-lab fetch

# All that the integration tests run on, both series of MariaDB among it. What takes the
# network and what takes the processor go side by side. The server that tests take
# where they name no series is mostly one of the two.
.PHONY: series
series: build cc
	@go build -race ./... & race=$$!; \
	$(MAKE) --no-print-directory promtool & promtool=$$!; \
	bin/resilver-lab fetch mysql & mysql=$$!; \
	{ bin/resilver-lab fetch mariadb && bin/resilver-lab fetch mariadb --server 10.11; } & old=$$!; \
	bin/resilver-lab fetch mariadb --server 11.8 & new=$$!; \
	wait $$race; wait $$mysql; wait $$old; wait $$new; wait $$promtool

# Prometheus' program that checks the alerts. Debian's package would start a server.
.PHONY: promtool
promtool:
	@command -v promtool >/dev/null || .servers/promtool/bin/promtool --version >/dev/null 2>&1 || \
		sh cmd/resilver-lab/lab/get-server.sh promtool .servers/promtool

.PHONY: demo
demo: build ## watch a real cluster heal itself, under 3 minutes; ENGINE=mariadb SERVER=11.8 for that one
	bin/resilver-lab demo --engine $(ENGINE) --server '$(SERVER)'

PARTS   ?= copy repair rejoin scan switch
results  = cmd/resilver-lab/bench/results
sizes_copy   = --data 2GiB
sizes_repair = --small 100MB --data 3GB
sizes_rejoin = --small 200MB --data 4GB
sizes_scan   = --data 800MB
sizes_switch = --small 200MB --pool 256MB --soak 3s

.PHONY: percona
percona:
	$(call need,command -v pt-table-checksum,percona-toolkit,resilver scan is measured beside pt-table-checksum)

.PHONY: haproxy
haproxy:
	$(call need,command -v haproxy,haproxy,a switch is also measured through HAProxy)

# The page has the last results of each part, of whatever day.
.PHONY: bench
bench: build $(if $(filter scan,$(PARTS)),percona) $(if $(filter switch,$(PARTS)),haproxy) ## measure on a quiet machine, both engines, about an hour; writes docs/performance.md; PARTS=repair for that part alone
	$(foreach part,$(PARTS),bin/resilver-lab bench --only $(part) $(sizes_$(part)) -o json > bin/$(part).json && go run ./cmd/resilver-lab/bench/record bin/$(part).json $(results)/$(part).json &&) true
	bin/resilver-lab bench $(foreach part,copy repair rejoin scan switch,--from $(results)/$(part).json) --markdown docs/performance.md

.PHONY: cc
cc:
	$(call need,echo '#include <stdlib.h>' | cc -E -,gcc libc6-dev,the race detector needs a C compiler)

e2e = ./cmd/resilver-lab/e2e

.PHONY: test
test: build ## run the unit tests and heal one real replica, about 3 minutes
	@.ci/gotest test -short -p $(packages_at_once) ./...
	bin/resilver-lab fetch mysql
	@.ci/gotest test-heal -run '^TestHeal$$/^mysql$$' $(e2e)

# Many tests wait for a server or a timer, so there is room for more packages than cores.
packages_at_once = $(shell echo $$(($$(nproc) + 2)))
# Packages start in the order given, and the longest must not start last.
longest = ./watchdog/replica $(e2e) ./healing/method
# These simulations and the tests of healing/place check sequential code, so the race
# detector would only slow them down.
sequential = ^Test(NothingIsRebuiltForNothing|EveryFailoverEndsWhole|FailoversOfFive)$$

.PHONY: integration
integration: series crash ## run all tests without a build tag, on real servers and with the race detector
	$(call need,test -x /lib/systemd/systemd,systemd,tests have it read the units that install writes)
	@.ci/gotest simulations -run '$(sequential)' ./watchdog
	@.ci/gotest place ./healing/place
	@packages=$$(go list ./... | grep -vE '/healing/(crash|place)$$'); \
		.ci/gotest integration -race -timeout 20m -p $(packages_at_once) -skip '$(sequential)' $(longest) $$packages

# Without the race detector, which would only slow down its hundreds of processes.
.PHONY: crash
crash: ## disturb a modelled rebuild at every point, in two minutes; RESILVER_SEED=7 in other ways
	@RESILVER_CRASH=$(CURDIR)/.lab/crash.json RESILVER_REVISION=$(VERSION) CGO_ENABLED=0 .ci/gotest crash -trimpath ./healing/crash

.PHONY: debootstrap
debootstrap:
	$(call need,command -v debootstrap,debootstrap,the tests with systemd make a system of their own)

.PHONY: rpm
rpm:
	$(call need,command -v rpm,rpm,the tests with systemd look into the packages)

.PHONY: docker
docker:
	@out=$$(docker version 2>&1) || { \
		echo "docker is needed, whose daemon this user may ask; install docker.io and start it: $$(tail -n 1 <<< "$$out")" >&2; exit 1; }

.PHONY: disks
disks:
	@[ "$$(id -u)" = 0 ] || { echo "the long proofs mount file systems, fill them and cut their power: run them as root" >&2; exit 1; }
	$(call need,command -v mkfs.ext4 && command -v mount,e2fsprogs mount,the long proofs mount file systems)

.PHONY: networks
networks:
	$(call need,command -v ip && command -v nft && command -v nsenter,iproute2 nftables util-linux,the long proofs cut networks of their own)

.PHONY: clients
clients:
	$(call need,command -v haproxy && command -v chromium,haproxy chromium,some of the long proofs look at a cluster as its clients do)

PART ?=
.PHONY: proof
proof: ## run all tests with the build tag proof, as root, in parts of at most 15 minutes; PART=list names them, PART=upgrade or PART=2/3 selects, RACE=1 adds the race detector
	@.ci/proof $(PART)

# The following targets each run one group of make proof's tests, the random ones for longer.

.PHONY: faults
faults: build cc lab ## bring about every fault of the lab on both engines, and see what the sidecars make of it
	@.ci/gotest faults -race -tags proof -timeout 30m -run '^TestFaults$$' $(e2e)

.PHONY: cures
cures: build cc lab ## bring about the conditions that have a command for a cure, run that as status prints it, and see them end
	@.ci/gotest cures -race -tags proof -timeout 30m -parallel 4 -run '^TestCures$$' $(e2e)

.PHONY: upgrade
upgrade: cc lab ## build the released commits, and update real clusters of them to this tree; needs the history
	@.ci/gotest upgrade -race -tags proof -timeout 30m -parallel 4 -run '^TestUpgrade(UnderRebuilds|OfWhatWasStored)$$' $(e2e)

.PHONY: switches
switches: lab ## switch the primary a hundred times under writes, and kill each program at each step; ENGINES=mariadb for that alone
	@SHOW='writes rested|check: ' \
		.ci/gotest switches -tags proof -timeout 30m -parallel 4 -run '^TestSwitches/$(ENGINES)' $(e2e)

.PHONY: failovers
failovers: disks networks clients lab ## fail the primary over amid kills, cuts, frozen programs and full disks: six clusters for MINUTES=10 each, three at a time; SEED=7 for other blows, ENGINES=mariadb for those alone
	@SHOW='writes rested|check: ' RESILVER_SEED=$(SEED) \
		.ci/gotest failovers -tags proof -timeout 0 -parallel 3 -run '^TestFailovers$$/$(ENGINES)' $(e2e) -failovers.minutes $(MINUTES)

CASES ?=
.PHONY: incidents
incidents: disks networks lab ## run failures under 16 clients, and check what they were told; CASES='L1|L3' for those alone, ENGINES=mariadb for that one, COUNT=10 to repeat
	@SHOW='rows acknowledged' \
		.ci/gotest incidents -tags proof -timeout 0 -parallel 2 -count=$(or $(COUNT),1) -run '^TestIncidents$$/($(CASES))/$(ENGINES)' $(e2e)

.PHONY: deaths
deaths: disks networks lab ## cross each replica fault of the lab with the primary's death; CASES='row-missing|purged' for those alone
	@SHOW='commits resumed on' \
		.ci/gotest deaths -tags proof -timeout 0 -parallel 3 -run '^TestFaultAndDeath$$/($(CASES))' $(e2e)

# The long random runs try other cases at each commit; make proof has fixed seeds.
SEED    ?= $(shell printf %d 0x$$(git rev-parse --short=7 HEAD 2>/dev/null || echo 0))
CELLS   ?=
MINUTES ?= 10
.PHONY: chaos
chaos: disks build cc lab ## kill programs and cut the power in the middle of real rebuilds, for MINUTES=10; SEED=7 for other points, CELLS='mysql swap' for these; writes docs/reliability.md (full disks: make proof)
	@grep -qsF '"$(VERSION)"' .lab/crash.json || $(MAKE) --no-print-directory crash RESILVER_SEED=$(SEED)
	@failed=0; SHOW='cells to choose from|back in service after|cells are left' \
		RESILVER_CHAOS=$(CURDIR)/.lab/chaos.jsonl RESILVER_CHAOS_REVISION=$(VERSION) RESILVER_CHAOS_SEED=$(SEED) RESILVER_CHAOS_CELLS='$(CELLS)' RESILVER_CHAOS_MINUTES=$(MINUTES) \
		.ci/gotest chaos -race -tags proof -timeout $$(($(MINUTES) + 30))m -run TestInvariant5CrashMatrix $(e2e) || failed=$$?; \
		bin/resilver-lab reliability --from .lab/chaos.jsonl --markdown docs/reliability.md; exit $$failed

.PHONY: hiccups
hiccups: networks cc lab ## see that no replica is rebuilt for nothing: MINUTES=10 of cuts, restarts, locks and the like on real clusters; SEED=7 for others
	@SHOW='^ +[0-9.]+ s  db|for nothing' RESILVER_HICCUPS_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		.ci/gotest hiccups -race -tags proof -timeout $$(($(MINUTES) + 20))m -run '^TestHiccups$$' $(e2e)

.PHONY: divergence
divergence: cc lab ## change replicas behind replication's back, and see that they get the primary's rows again: MINUTES=10 on random tables; SEED=7 for others
	@SHOW='RESILVER_SEED=| rounds: |again after|rows differ|never had' RESILVER_DIVERGENCE_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		.ci/gotest divergence -race -tags proof -timeout $$(($(MINUTES) + 20))m -run '^Test(Divergence|Scan)$$' $(e2e)

# A suite is a part of make proof. These are the systems that its machines run.
system_hand       = bookworm
system_containers = (trixie|mysql)
system_secret     = trixie
system_secret-mysql = mysql
system         = $(or $(system_$(SUITE)),$(SUITE))
SUITE         ?=

.PHONY: images
images: docker debootstrap ## make the systems that make systemd starts, ahead of time
	go test -tags proof -timeout 20m -count=1 -run '^TestImages$$$(if $(SUITE),/^$(system)$$)' ./cmd/resilver-lab/e2e/systemd

.PHONY: systemd
systemd: ## prove heals under systemd, in containers; SUITE=bookworm, trixie, mysql or hand for one of four, containers, secret or secret-mysql for those of docker compose
	@RACE=1 .ci/proof $(or $(SUITE),bookworm trixie mysql hand)

.PHONY: lint
lint: ## check format, go vet and the linters of .golangci.yml
	@files=$$(git ls-files -co --exclude-standard '*.go' | xargs gofmt -l); \
		if [ -n "$$files" ]; then echo "gofmt would change:"; echo "$$files"; exit 1; fi
	go vet ./...
	go vet -tags proof ./...
	$(LINT) run --allow-parallel-runners --build-tags proof,record,mysql80 ./...

.PHONY: screenshots
screenshots: clients cc lab ## take the manual's pictures of the status page anew, from a real rebuild
	RESILVER_SCREENSHOTS=$(CURDIR)/docs go test -race -tags proof -timeout 10m -count=1 -run '^TestStatusPage$$|^TestDataLossStaysInView$$/mariadb' ./cmd/resilver-lab/e2e

.PHONY: docs
docs: ## write the lists in the manual that are made from the code
	go test -count=1 -run TestMadeFromTheCode ./cmd/internal/manual -write

.PHONY: clean
clean: ## remove bin/; the fetched servers stay
	rm -rf bin
