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
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-9s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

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

# All that the quick tests run on, both series of MariaDB among it. What takes the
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

# $(call slowest,LOG): the ten tests of a verbose log that took longest, less
# those that only hold others, and what the whole run took.
slowest = awk '/^ *--- (PASS|FAIL): / {n = $$3; took[n] = substr($$4, 2); while (sub(/\/[^\/]*$$/, "", n)) holds[n]} \
	END {for (n in took) if (! (n in holds)) printf "%7.1f s  %s\n", took[n], n}' $(1) | sort -rn | sed -n 1,10p; echo "=== $$SECONDS s in all"

# What the failed tests of a verbose log said, each by itself, less the ends of
# the servers' logs: tests that run side by side speak in turns.
said = /^=== / {name = $$3; next} /^    [^ ]/ {log_end = /=== the end of/} ! log_end {lines[name] = lines[name] $$0 "\n"} \
	/--- FAIL: / {failed[$$3]} /DATA RACE|^panic:/ {print} END {for (name in failed) print "=== " name "\n" lines[name]}

# What a test tries of too many cases to try all is others at another revision,
# and the same ones again at the same.
test crash proof: export RESILVER_SEED ?= $(shell printf %d 0x$$(git rev-parse --short=7 HEAD 2>/dev/null || echo 0))

# Without the race detector, which would only slow down its hundreds of processes.
.PHONY: crash
crash: ## disturb a modelled rebuild at every point, in two minutes; RESILVER_SEED=7 in other ways
	@mkdir -p .lab
	RESILVER_CRASH=$(CURDIR)/.lab/crash.json RESILVER_REVISION=$(VERSION) CGO_ENABLED=0 go test -trimpath -count=1 ./healing/crash

# Packages are tested in this order; the longest must not begin last.
longest := ./cmd/resilver-lab/e2e ./watchdog/replica ./healing/method

.PHONY: test
test: series crash ## run the tests, on real servers, with the race detector
	$(call need,test -x /lib/systemd/systemd,systemd,tests have it read the units that install writes)
	@mkdir -p .lab
	@echo "go test -race ./...  (all of its output goes to .lab/test.log)"
	@go test -race -v -timeout 11m $(longest) $$(go list ./... | grep -v '/healing/crash$$') > >(tee .lab/test.log | grep --line-buffered -E '^(ok|FAIL|--- FAIL|panic:)|DATA RACE|servers?: m') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/test.log:"; awk '$(said)' .lab/test.log; \
		.ci/again .lab/test.log -race -timeout 11m; }; \
		sleep 1; $(call slowest,.lab/test.log)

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

# The quick tests of the package, which make test runs, are none of the proofs. One
# is in every part: all others have networks that are whole.
PART ?= 1/1
proofs = $(sort TestCutAtStop $(shell grep -ho '^func Test[A-Za-z0-9_]*' cmd/resilver-lab/e2e/proof_*_test.go | cut -c 6- | sort | \
	awk -v part=$(PART) 'BEGIN {split(part, p, "/")} NR % p[2] == p[1] % p[2]'))
empty :=

.PHONY: networks
networks:
	$(call need,command -v ip && command -v nft && command -v nsenter,iproute2 nftables util-linux,the long proofs cut networks of their own)

.PHONY: clients
clients:
	$(call need,command -v haproxy && command -v chromium,haproxy chromium,some of the long proofs look at a cluster as its clients do)

seen = $(filter TestPrimaryDies TestWritesFollowThePrimary TestBalancerFile TestReadsGoOnThroughABalancer TestStatusPage TestPageShowsTextAsText,$(proofs))

.PHONY: proof
proof: disks networks $(if $(seen),clients) cc lab ## run the long proofs on real clusters: faults, crashes, refusals; PART=2/3 for a third of them
	@mkdir -p .lab
	@echo "$(words $(proofs)) proofs, part $(PART)  (all of their output goes to .lab/proof.log)"
	@go test -race -tags proof -timeout 50m -parallel 4 -count=1 -v -run '^($(subst $(empty) ,|,$(strip $(proofs))))$$' ./cmd/resilver-lab/e2e \
		> >(tee .lab/proof.log | grep --line-buffered -E '^(ok|FAIL|panic:)|^--- |DATA RACE') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/proof.log:"; awk '$(said)' .lab/proof.log; \
		.ci/again .lab/proof.log -race -tags proof -timeout 50m; }; \
		sleep 1; $(call slowest,.lab/proof.log)

.PHONY: faults
faults: build cc lab ## bring about every fault of the lab on both engines, and see what the sidecars make of it
	@mkdir -p .lab
	@echo "TestFaults  (all of its output goes to .lab/faults.log)"
	@go test -race -tags proof -timeout 15m -count=1 -v -run '^TestFaults$$' ./cmd/resilver-lab/e2e \
		> >(tee .lab/faults.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|DATA RACE') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/faults.log:"; awk '$(said)' .lab/faults.log; exit 1; }; \
		sleep 1; $(call slowest,.lab/faults.log)

.PHONY: cures
cures: build cc lab ## bring about the conditions that have a command for a cure, run that as status prints it, and see them end
	@mkdir -p .lab
	@echo "TestCures  (all of its output goes to .lab/cures.log)"
	@go test -race -tags proof -timeout 15m -parallel 4 -count=1 -v -run '^TestCures$$' ./cmd/resilver-lab/e2e \
		> >(tee .lab/cures.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|DATA RACE') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/cures.log:"; awk '$(said)' .lab/cures.log; exit 1; }

.PHONY: upgrade
upgrade: build cc lab ## build the released commits, and update real clusters of them to this tree; needs the history
	@mkdir -p .lab
	@echo "TestUpgrade  (all of its output goes to .lab/upgrade.log)"
	@go test -race -tags proof -timeout 15m -parallel 4 -count=1 -v -run '^TestUpgrade' ./cmd/resilver-lab/e2e \
		> >(tee .lab/upgrade.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|DATA RACE') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/upgrade.log:"; awk '$(said)' .lab/upgrade.log; exit 1; }

.PHONY: switches
switches: lab ## switch the primary a hundred times under writes, and kill each program at each step; ENGINES=mariadb for that alone
	@mkdir -p .lab
	@echo "TestSwitches  (all of its output goes to .lab/switches.log)"
	@go test -tags proof -timeout 20m -parallel 4 -count=1 -v -run '^TestSwitches/$(ENGINES)' ./cmd/resilver-lab/e2e \
		> >(tee .lab/switches.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|DATA RACE|writes rested|check: ') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/switches.log:"; awk '$(said)' .lab/switches.log; exit 1; }

.PHONY: failovers
failovers: disks networks clients lab ## fail the primary over amid kills, cuts, frozen programs and full disks: six clusters for MINUTES=10 each, three at a time; SEED=7 for other blows, ENGINES=mariadb for those alone
	@mkdir -p .lab
	@echo "TestFailovers  (all of its output goes to .lab/failovers.log)"
	@RESILVER_SEED=$(SEED) go test -tags proof -timeout 0 -parallel 3 -count=1 -v -run '^TestFailovers$$/$(ENGINES)' ./cmd/resilver-lab/e2e -failovers.minutes $(MINUTES) \
		> >(tee .lab/failovers.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|writes rested|check: ') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/failovers.log:"; awk '$(said)' .lab/failovers.log; exit 1; }

CASES ?=
.PHONY: incidents
incidents: disks networks lab ## run failures under 16 clients, and check what they were told; CASES='L1|L3' for those alone, ENGINES=mariadb for that one, COUNT=10 to repeat
	@mkdir -p .lab
	@echo "TestIncidents  (all of its output goes to .lab/incidents.log)"
	@go test -tags proof -timeout 0 -parallel 2 -count=$(or $(COUNT),1) -v -run '^TestIncidents$$/($(CASES))/$(ENGINES)' ./cmd/resilver-lab/e2e \
		> >(tee .lab/incidents.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|no tests to run|rows acknowledged') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/incidents.log:"; awk '$(said)' .lab/incidents.log; exit 1; }

.PHONY: deaths
deaths: disks networks lab ## cross each replica fault of the lab with the primary's death; CASES='row-missing|purged' for those alone
	@mkdir -p .lab
	@echo "TestFaultAndDeath  (all of its output goes to .lab/deaths.log)"
	@go test -tags proof -timeout 0 -parallel 3 -count=1 -v -run '^TestFaultAndDeath$$/($(CASES))' ./cmd/resilver-lab/e2e \
		> >(tee .lab/deaths.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|no tests to run|commits resumed on') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/deaths.log:"; awk '$(said)' .lab/deaths.log; exit 1; }

# Other cells at another revision, and the same ones again at the same.
SEED    ?= $(shell printf %d 0x$$(git rev-parse --short=7 HEAD 2>/dev/null || echo 0))
CELLS   ?=
MINUTES ?= 10
.PHONY: chaos
chaos: disks build cc lab ## kill programs and cut the power in the middle of real rebuilds, for MINUTES=10; SEED=7 for other points, CELLS='mysql swap' for these; writes docs/reliability.md (full disks: make proof)
	@mkdir -p .lab
	@grep -qsF '"$(VERSION)"' .lab/crash.json || $(MAKE) --no-print-directory crash
	@echo "some of the crash matrix, for $(MINUTES) minutes  (all of its output goes to .lab/chaos.log)"
	@failed=0; RESILVER_CHAOS=$(CURDIR)/.lab/chaos.jsonl RESILVER_CHAOS_REVISION=$(VERSION) RESILVER_CHAOS_SEED=$(SEED) RESILVER_CHAOS_CELLS='$(CELLS)' RESILVER_CHAOS_MINUTES=$(MINUTES) \
		go test -race -tags proof -timeout $$(($(MINUTES) + 30))m -count=1 -v -run TestInvariant5CrashMatrix ./cmd/resilver-lab/e2e \
		> >(tee .lab/chaos.log | grep --line-buffered -E '^(ok|FAIL|panic:)|--- FAIL|DATA RACE|cells to choose from|back in service after|cells are left') 2>&1 || failed=$$?; \
		bin/resilver-lab reliability --from .lab/chaos.jsonl --markdown docs/reliability.md; exit $$failed

.PHONY: hiccups
hiccups: networks cc lab ## see that no replica is rebuilt for nothing: MINUTES=10 of cuts, restarts, locks and the like on real clusters; SEED=7 for others
	@mkdir -p .lab
	@echo "hiccups for $(MINUTES) minutes  (all of their output goes to .lab/hiccups.log)"
	@RESILVER_HICCUPS_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		go test -race -tags proof -timeout $$(($(MINUTES) + 20))m -count=1 -v -run '^TestHiccups$$' ./cmd/resilver-lab/e2e \
		> >(tee .lab/hiccups.log | grep --line-buffered -E '^(ok|FAIL|panic:)|^ *--- |DATA RACE|^ +[0-9.]+ s  db|for nothing') 2>&1

.PHONY: divergence
divergence: cc lab ## change replicas behind replication's back, and see that they get the primary's rows again: MINUTES=10 on random tables; SEED=7 for others
	@mkdir -p .lab
	@echo "diverging replicas for $(MINUTES) minutes  (all of their output goes to .lab/divergence.log)"
	@RESILVER_DIVERGENCE_MINUTES=$(MINUTES) RESILVER_SEED=$(SEED) \
		go test -race -tags proof -timeout $$(($(MINUTES) + 20))m -count=1 -v -run '^Test(Divergence|Scan)$$' ./cmd/resilver-lab/e2e \
		> >(tee .lab/divergence.log | grep --line-buffered -E '^(ok|FAIL|panic:)|^ *--- |DATA RACE|RESILVER_SEED=| rounds: |again after|rows differ|never had') 2>&1

# The tests of each suite, and the system that its machines have. One takes 3 to 7
# minutes alone, on two cores.
suite_bookworm = TestSetupBookworm|TestPackage|TestSystemd
suite_trixie   = TestSetupTrixie
suite_mysql    = TestSetupMySQL
suite_hand     = TestHeal
suite_containers = TestContainersMariaDB|TestContainersMySQL
suite_secret   = TestSecretMariaDB
suite_secret-mysql = TestSecretMySQL
of_containers  = ./cmd/resilver-lab/e2e/containers
of_secret      = $(of_containers)
of_secret-mysql = $(of_containers)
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
systemd: docker cc debootstrap rpm ## prove heals under systemd, in containers; SUITE=bookworm, trixie, mysql or hand for one of four, containers, secret or secret-mysql for those of docker compose
	@[ -z '$(SUITE)' ] || [ -n '$(suite_$(SUITE))' ] || { echo "there is no SUITE=$(SUITE): bookworm, trixie, mysql, hand, containers, secret, secret-mysql" >&2; exit 2; }
	@mkdir -p .lab
	@echo "go test $(or $(of_$(SUITE)),./cmd/resilver-lab/e2e/systemd) $(SUITE)  (all of its output goes to .lab/systemd.log)"
	@go test -race -tags proof -timeout 25m -parallel 3 -count=1 -v $(if $(SUITE),-run '^($(suite_$(SUITE)))$$') $(or $(of_$(SUITE)),./cmd/resilver-lab/e2e/systemd) \
		> >(tee .lab/systemd.log | grep --line-buffered -E '^(ok|FAIL|panic:)|^ *--- |DATA RACE') 2>&1 || { \
		sleep 1; echo "=== what failed, from .lab/systemd.log:"; awk '$(said)' .lab/systemd.log; \
		.ci/again .lab/systemd.log -race -tags proof -timeout 25m; }

.PHONY: lint
lint: ## check format, go vet and the linters of .golangci.yml
	@files=$$(git ls-files -co --exclude-standard '*.go' | xargs gofmt -l); \
		if [ -n "$$files" ]; then echo "gofmt would change:"; echo "$$files"; exit 1; fi
	go vet ./...
	go vet -tags proof ./...
	$(LINT) run --allow-parallel-runners --build-tags proof,mysql80 ./...

.PHONY: screenshots
screenshots: clients cc lab ## take the manual's pictures of the status page anew, from a real rebuild
	RESILVER_SCREENSHOTS=$(CURDIR)/docs go test -race -tags proof -timeout 10m -count=1 -run '^TestStatusPage$$' ./cmd/resilver-lab/e2e

.PHONY: docs
docs: ## write the lists in the manual that are made from the code
	go test -count=1 -run TestMadeFromTheCode ./cmd/internal/manual -write

.PHONY: clean
clean: ## remove bin/; the fetched servers stay
	rm -rf bin
