package cli

import (
	"context"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestStatusText(t *testing.T) {
	s := statusAtStep(state.StepStage, 1<<20)
	s.Pauses = append(s.Pauses, model.Pause{By: "ann", Reason: "backup", Node: "db3"}, model.Pause{By: "bob", Reason: "upgrade\x1b[2J", Until: stampAt(9)})
	s.Breaker = model.Breaker{Open: true, Reason: "rolled back", Since: stampAt(2)}
	var b strings.Builder
	printStatus(&b, s)
	want := `DEGRADED: the primary db1 is writable; db2 is being rebuilt; the circuit breaker is open; automatic recovery is paused for all nodes
automatic failover is off (it needs policy.failover=auto, mode heal and three nodes)

NODE  ROLE     HEALTH      LAG   DONOR      VERSION  ADDRESS   NOTE
db1   primary  healthy     -     -          9.7.4    db1:3306
db2   replica  rebuilding  -     -          -        -         from db3: stage      [#####.......................]  20%  1.0 MiB of 5.0 MiB  1.0 MiB/s  ETA 2.0s
db3   replica  healthy     0.2s  BACKUPING  -        -

paused: db3, by ann, until ` + "`resilver resume --node db3`" + `: backup
  Fix: when the pause is no longer needed, run ` + "`resilver resume --node db3`" + ` on any node
paused: the cluster, by bob, until 2026-01-02T03:04:09.000Z: upgrade [2J
  Fix: when the pause is no longer needed, run ` + "`resilver resume`" + ` on any node, or wait: this clears automatically at 2026-01-02T03:04:09.000Z
breaker: OPEN since 2026-01-02T03:04:02.000Z: rolled back; rebuilds are suspended
  Fix: find the cause in ` + "`resilver history`, then run `resilver ack`" + ` on any node

cluster orders, seen by db2 at 2026-01-02T03:04:05.000Z; Raft leader (unrelated to the primary): db1
rebuild lease: db2 rebuilds from db3, copying, token 9
`
	if b.String() != want {
		t.Errorf("got\n%s\nwant\n%s", b.String(), want)
	}
}

// TestStatusOfANewCluster checks that the status names a sidecar that has never run, and the consequences.
func TestStatusOfANewCluster(t *testing.T) {
	s := admin.NewStatus("orders", "db1", stampAt(5), model.ConsensusState{})
	s.Nodes = append(s.Nodes, admin.NewNodeStatus(state.NodeView{Report: state.Report{Node: "db1", Health: state.HealthHealthy}}, state.RolePrimary, nil))
	s.NeverSeen, s.AwaitingUpgrade = append(s.NeverSeen, "10.0.0.3:7373"), []string{"db3"}
	var b strings.Builder
	printStatus(&b, s)
	want := `DEGRADED: the primary db1 is writable; there is no quorum; no contact with 10.0.0.3:7373
automatic failover is off (it needs policy.failover=auto, mode heal and three nodes)

NODE  ROLE     HEALTH   LAG  DONOR  VERSION  ADDRESS  NOTE
db1   primary  healthy  -    -      -        -

10.0.0.3:7373: no sidecar has responded at this address (cluster.join)
  Fix: start resilver on that host; if the host is gone for good, run ` + "`resilver node remove NODE`" + ` on any node
no quorum: rebuilds and failovers are blocked
  Fix: start a majority of the sidecars; a new cluster needs every node of cluster.join
the cluster upgrade is waiting for db3: start or upgrade those sidecars, or run ` + "`resilver node remove db3`" + ` if a node is gone for good

cluster orders, seen by db1 at 2026-01-02T03:04:05.000Z; Raft leader (unrelated to the primary): none
`
	if b.String() != want {
		t.Errorf("got\n%s\nwant\n%s", b.String(), want)
	}
}

// TestStatusOfIsolatedNode checks that the status says since when the node is isolated and which nodes it reaches, and
// does not show a lease that must have expired.
func TestStatusOfIsolatedNode(t *testing.T) {
	const cut = "db2: isolated since 2026-01-02T03:04:01.000Z: no Raft leader is reachable; rebuilds are blocked; reachable: db3, unreachable: db1\n" +
		"  Fix: start the unreachable sidecars, or restore the network\n\n" +
		"cluster orders, seen by db2 at 2026-01-02T03:04:59.000Z; Raft leader (unrelated to the primary): none\n"
	held := &model.LeaseInfo{Token: 9, Holder: "db2", Donor: "db3", Phase: model.PhaseCritical}
	for want, state := range map[string]model.ConsensusState{
		cut: {},
		cut + "rebuild lease: unknown since 2026-01-02T03:04:03.000Z, when the last known lease expired\n": {Lease: held, ExpiredAt: stampAt(3)},
		cut + "rebuild lease: db2 rebuilds from db3, critical, token 9 (last known state)\n":               {Lease: held},
	} {
		s := admin.NewStatus("orders", "db2", stampAt(59), state)
		s.IsolatedSince, s.Reachable, s.Unreachable = stampAt(1), []string{"db3"}, []string{"db1"}
		var b strings.Builder
		printStatus(&b, s)
		if _, got, _ := strings.Cut(b.String(), "NOTE\n\n"); got != want {
			t.Errorf("got\n%s\nwant\n%s", b.String(), want)
		}
	}
}

func TestStatusWatch(t *testing.T) {
	for name, flags := range map[string][]string{"text": nil, "json": {"-o", "json"}} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			d := &fakeDaemon{statuses: []admin.Status{statusAtStep(state.StepStage, 1<<20), statusAtStep("", 0)}}
			d.onStatus = func(n int) {
				if n == 3 {
					cancel()
				}
			}
			stdout, stderr, code := runCLI(ctx, append(flags, "status", "--watch", "--socket", serve(t, d))...)
			if code != 0 || stderr != "" {
				t.Fatalf("exit %d, %s", code, stderr)
			}
			sep := "cluster orders"
			if flags != nil {
				sep = `{"cluster":"orders"`
			}
			// The context is cancelled during the third request, whose page may still be shown.
			if n := strings.Count(stdout, sep); n < 2 || n > 3 {
				t.Errorf("%d pages:\n%s", n, stdout)
			}
		})
	}
}

func TestScreenRedrawsInPlace(t *testing.T) {
	var b strings.Builder
	s := screen{w: &b, isTerminal: true}
	s.show("one\ntwo\n")
	s.show("three\n")
	if want := "\x1b[2J\x1b[Hone\x1b[K\ntwo\x1b[K\n\x1b[J" + "\x1b[Hthree\x1b[K\n\x1b[J"; b.String() != want {
		t.Errorf("got %q", b.String())
	}
}

func TestStatusEndsWithScanSummary(t *testing.T) {
	const first = "rows last verified by checksum: "
	compared := model.ScanStatus{Oldest: "shop.orders"}
	log := model.SkippedTable{Table: "shop.log"}
	for name, c := range map[string]struct {
		db2, db3 state.Stamp
		here     model.ScanStatus // the scan status of db2
		want     string
	}{
		"no node is scanned":           {here: model.ScanStatus{DisabledReason: "it is delayed"}},
		"no scan has finished":         {here: compared, want: first + "db2 pending, db3 pending\n"},
		"only another node is scanned": {db3: stampAt(2), here: model.ScanStatus{DisabledReason: "it is delayed"}, want: first + "db3 at 2026-01-02T03:04:02.000Z, db2 pending\n"},
		"all": {db2: stampAt(1), db3: stampAt(2), here: compared,
			want: first + "db2 at 2026-01-02T03:04:01.000Z (oldest table: shop.orders), db3 at 2026-01-02T03:04:02.000Z\n"},
		"overdue, and tables left out": {db3: stampAt(2), here: model.ScanStatus{Oldest: "shop.orders", Overdue: true, Skipped: []model.SkippedTable{log, log, log, log}},
			want: first + "db3 at 2026-01-02T03:04:02.000Z, db2 pending\n" +
				"db2: the scan of shop.orders is overdue (scan.every)\n  Fix: run `resilver scan --status` on db2 to see why\n" +
				"db2: tables excluded from scans: 4 (shop.log, shop.log, shop.log, …); `resilver scan --status` on db2 says why\n"},
	} {
		s := statusAtStep("", 0)
		s.Nodes[1].RowsVerifiedAt, s.Nodes[1].Rows, s.Nodes[2].RowsVerifiedAt = c.db2, admin.NewRowsStatus(c.here), c.db3
		var b strings.Builder
		printStatus(&b, s)
		if _, got, _ := strings.Cut(b.String(), "lease: free\n"); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}

func TestRebuildLeaseTextDescribesOperation(t *testing.T) {
	for want, held := range map[string]model.LeaseInfo{
		"db2 rebuilds from db3, copying, token 9":        {Donor: "db3", Trigger: state.TriggerAuto},
		"db2 runs a backup from db3, copying, token 9":   {Donor: "db3", Trigger: state.TriggerBackup},
		"db2 restores its old datadir, copying, token 9": {Trigger: state.TriggerRollback},
		"db2 repairs rows from db1, token 9":             {Donor: "db1", Trigger: state.TriggerScan},
	} {
		held.Holder, held.Token, held.Phase = "db2", 9, model.PhaseCopying
		if got := rebuildLeaseText(admin.NewStatus("orders", "db2", stampAt(5), model.ConsensusState{Leader: "db1", Lease: &held})); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
