//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/chaos"
	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// crashLab is a cluster whose db2 is rebuilt repeatedly.
type crashLab struct {
	c     *lab.Cluster
	n     *lab.Node
	gates string // a directory; the rebuild passes a point once a file of that name exists
}

func upCrashLab(t *testing.T, engine string) *crashLab {
	// Without the option a relay log that lost its end with the power keeps the
	// threads down for good.
	c := upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutSplit, DataMB: 5, MysqldOptions: []string{"relay_log_recovery=ON"}, SidecarConfig: map[string]string{
		"policy.cooldown": "1s", "policy.broken_for": "1100ms", "policy.errant_confirm": "500ms", "quarantine.keep": "1s",
		"policy.budget": "{node_per_day: 10000, cluster_per_hour: 10000}",
	}})
	m := &crashLab{c: c, n: c.Node(2), gates: t.TempDir()}
	moveToOwnDisk(t, m.n)
	var points []string
	for _, point := range chaos.Failpoints() {
		must(t, m.openGate(point))
		points = append(points, point+"=wait:"+m.gate(point))
	}
	restartWithFailpoint(t, m.n, strings.Join(points, ","))
	startLoad(t, c)
	return m
}

func (m *crashLab) gate(point string) string { return filepath.Join(m.gates, point) }

func (m *crashLab) openGate(point string) error { return os.WriteFile(m.gate(point), nil, 0o644) }

// runCell breaks the replica, pauses its rebuild, kills and restarts the victim, and checks the result.
func (m *crashLab) runCell(t *testing.T, r *chaos.Result) error {
	must(t, m.c.WaitAllHealthy(t.Context(), chaos.HealTimeout))
	before := identityOf(t, m.n)
	known, err := endedRebuilds(t.Context(), m.n, m.n.Name)
	must(t, err)
	gate := m.gate(r.Point)
	for _, path := range []string{gate, gate + ".reached"} {
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	injectFault(t, m.c, m.n, "row-missing")
	awaitGateReached(t, gate)
	victim, err := m.victim(t.Context(), r.Victim)
	must(t, err)

	seen := m.watchAsClient(t)
	if err := m.killAndRestart(t, victim, r); err != nil {
		return err
	}
	mine, err := m.awaitHealed(t.Context(), known, r.Time)
	looks := seen()
	r.HealedSeconds = time.Since(r.Time).Seconds()
	r.DowntimeSeconds = secondsOutOfService(looks, r.Time)
	if err != nil {
		return err
	}
	if err := m.checkOutcome(r, mine, looks, before.data); err != nil {
		return err
	}
	before.requirePreserved(t, m.n)
	requireAccessSettings(t, m.n, replicaAccessSettings)
	requireQuarantined(t, m.n, before, mine[0].ID)
	must(t, m.c.WaitAllHealthy(t.Context(), chaos.HealTimeout))
	requireEqualData(t, m.c)
	if r.Leftovers = m.leftovers(t); len(r.Leftovers) > 0 {
		return fmt.Errorf("left behind: %s", strings.Join(r.Leftovers, ", "))
	}
	return nil
}

// victimProcess is a process to kill. Without a kind, it stands for all processes of the node.
type victimProcess struct {
	of   *lab.Node
	kind lab.Program
}

func (m *crashLab) victim(ctx context.Context, v chaos.Victim) (victimProcess, error) {
	switch v {
	case chaos.Sidecar:
		return victimProcess{m.n, lab.Sidecar}, nil
	case chaos.PowerFailure:
		return victimProcess{of: m.n}, nil
	case chaos.Mysqld:
		return victimProcess{m.n, lab.Mysqld}, nil
	case chaos.Supervisor:
		if pid := m.n.PID(lab.Mysqld); pid != 0 {
			return victimProcess{}, fmt.Errorf("mysqld runs as process %d, where it should be down", pid)
		}
		return victimProcess{m.n, lab.Supervisor}, nil
	}
	donor, err := m.donor(ctx)
	if v == chaos.DonorSidecar {
		return victimProcess{donor, lab.Sidecar}, err
	}
	return victimProcess{donor, lab.Mysqld}, err
}

// donor returns the donor of the running or the last rebuild.
func (m *crashLab) donor(ctx context.Context) (*lab.Node, error) {
	s, err := m.n.Status(ctx)
	if err != nil {
		return nil, err
	}
	if s.Lease != nil {
		return m.c.NodeNamed(s.Lease.Donor)
	}
	rs, err := endedRebuilds(ctx, m.n, m.n.Name)
	if err != nil || len(rs) == 0 {
		return nil, fmt.Errorf("neither a lease nor a rebuild names a donor: %w", err)
	}
	return m.c.NodeNamed(rs[0].Donor)
}

// killAndRestart kills a process, lets the rebuild continue without it, and restarts it as its service manager would.
// mysqld is restarted by its supervisor.
func (m *crashLab) killAndRestart(t *testing.T, p victimProcess, r *chaos.Result) error {
	if err := m.terminate(t.Context(), p); err != nil {
		return err
	}
	r.Time = time.Now().UTC()
	t.Logf("%s of %s killed at %s", r.Victim, p.of.Name, r.Point)
	if err := m.openGate(r.Point); err != nil {
		return err
	}
	switch p.kind {
	case lab.Sidecar:
		sleepFor(t, r.RestartDelay)
		return p.of.StartSidecar()
	case lab.Supervisor:
		sleepFor(t, r.RestartDelay)
		return p.of.StartServer(t.Context())
	case "":
		sleepFor(t, r.RestartDelay)
		return errors.Join(p.of.StartSidecar(), p.of.StartServer(t.Context()))
	}
	return nil
}

func (m *crashLab) terminate(ctx context.Context, p victimProcess) error {
	if p.kind == "" {
		return p.of.PowerCut(ctx)
	}
	return p.of.Kill(ctx, p.kind)
}

func sleepFor(t *testing.T, d time.Duration) {
	select {
	case <-t.Context().Done():
	case <-time.After(d):
	}
}

// awaitHealed waits until a new rebuild has healed the node and cleaned up, and returns the new records, newest first.
func (m *crashLab) awaitHealed(ctx context.Context, known []model.Record, since time.Time) (mine []model.Record, err error) {
	old := map[string]bool{}
	for _, r := range known {
		old[r.ID] = true
	}
	opened := ""
	err = lab.WaitFor(ctx, chaos.HealTimeout-time.Since(since), m.n.Name+" to be healed", func(ctx context.Context) (bool, string) {
		s, err := m.n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		if s.Breaker.Open {
			opened = s.Breaker.Reason
			return true, ""
		}
		rs, err := endedRebuilds(ctx, m.n, m.n.Name)
		if err != nil {
			return false, err.Error()
		}
		mine = nil
		for _, r := range rs {
			if !old[r.ID] {
				mine = append(mine, r)
			}
		}
		if len(mine) == 0 || mine[0].Outcome != model.Healed || s.Lease != nil || exists(filepath.Join(m.n.StateDir(), "journal.json")) {
			return false, fmt.Sprintf("%s; %s", describeNode(ctx, m.n), summarizeRecords(mine))
		}
		return m.isReplicating(ctx, &s)
	})
	if opened != "" {
		return mine, fmt.Errorf("the breaker opened: %s", opened)
	}
	return mine, err
}

// isReplicating reports whether the node replicates and its sidecar knows it.
func (m *crashLab) isReplicating(ctx context.Context, s *admin.Status) (bool, string) {
	if well, why := foundHealthy(m.n, s); !well {
		return false, "healed, and " + why
	}
	status, err := m.n.ReplicaStatus(ctx)
	if err != nil {
		return false, err.Error()
	}
	return status["Replica_IO_Running"] == "Yes" && status["Replica_SQL_Running"] == "Yes", "healed, and its threads do not run"
}

// summarizeRecords describes rebuilds briefly, newest first.
func summarizeRecords(rs []model.Record) string {
	out := []string{}
	for _, r := range rs {
		out = append(out, fmt.Sprintf("%s (%s)", r.Outcome, r.Error))
	}
	return strings.Join(out, ", ")
}

// moveToOwnDisk puts a node on a disk whose power can be cut, and checks that a cut loses exactly what was not synced.
func moveToOwnDisk(t *testing.T, n *lab.Node) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("only root can mount a disk whose power can be cut")
	}
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	must(t, n.MoveToLoopDisk(t.Context(), 16<<10))
	kept, lost := filepath.Join(n.StateDir(), "kept"), filepath.Join(n.StateDir(), "lost")
	f, err := os.Create(kept)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
	must(t, os.WriteFile(lost, []byte("not synced"), 0o600))
	must(t, n.PowerCut(t.Context()))
	if _, err := os.Stat(lost); err == nil {
		t.Fatal("the disk keeps what was not synced: a cut would prove nothing")
	}
	must(t, os.Remove(kept)) // fails where what was synced is lost
	must(t, n.StartServer(t.Context()))
	must(t, n.StartSidecar())
}
