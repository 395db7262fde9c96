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

// matrix is a cluster whose db2 is rebuilt again and again.
type matrix struct {
	c     *lab.Cluster
	n     *lab.Node
	gates string // a file for each point: there, it is open
}

func upMatrix(t *testing.T, engine string) *matrix {
	// Without the option a relay log that lost its end with the power keeps the
	// threads down for good.
	c := upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutSplit, DataMB: 5, Mysqld: []string{"relay_log_recovery=ON"}, Set: map[string]string{
		"policy.cooldown": "1s", "policy.broken_for": "1100ms", "policy.errant_confirm": "500ms", "quarantine.keep": "1s",
		"policy.budget": "{node_per_day: 10000, cluster_per_hour: 10000}",
	}})
	m := &matrix{c: c, n: c.Node(2), gates: t.TempDir()}
	onOwnDisk(t, m.n)
	var points []string
	for _, point := range chaos.Points() {
		must(t, m.open(point))
		points = append(points, point+"=wait:"+m.gate(point))
	}
	restartWith(t, m.n, strings.Join(points, ","))
	underLoad(t, c)
	return m
}

func (m *matrix) gate(point string) string { return filepath.Join(m.gates, point) }

func (m *matrix) open(point string) error { return os.WriteFile(m.gate(point), nil, 0o644) }

// run is one cell: break, hold, kill, bring back, judge.
func (m *matrix) run(t *testing.T, r *chaos.Result) error {
	must(t, m.c.WaitAgreed(t.Context(), chaos.Deadline))
	before := identityOf(t, m.n)
	known, err := records(t.Context(), m.n, m.n.Name)
	must(t, err)
	gate := m.gate(r.Point)
	for _, path := range []string{gate, gate + ".reached"} {
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	breakIt(t, m.c, m.n, "row-missing")
	reached(t, gate)
	victim, err := m.victim(t.Context(), r.Victim)
	must(t, err)

	seen := m.watch(t)
	if err := m.kill(t, victim, r); err != nil {
		return err
	}
	mine, err := m.healed(t.Context(), known, r.Time)
	looks := seen()
	r.Healed = time.Since(r.Time).Seconds()
	r.Served = servedAfter(looks, r.Time)
	if err != nil {
		return err
	}
	if err := m.judge(r, mine, looks, before.data); err != nil {
		return err
	}
	before.unchanged(t, m.n)
	doors(t, m.n, replicaDoors)
	quarantined(t, m.n, before, mine[0].ID)
	must(t, m.c.WaitAgreed(t.Context(), chaos.Deadline))
	equal(t, m.c)
	if r.Left = m.left(t); len(r.Left) > 0 {
		return fmt.Errorf("left behind: %s", strings.Join(r.Left, ", "))
	}
	return nil
}

// program is one that can be killed; without a kind it is all of the node's.
type program struct {
	of   *lab.Node
	kind lab.Program
}

func (m *matrix) victim(ctx context.Context, v chaos.Victim) (program, error) {
	switch v {
	case chaos.Sidecar:
		return program{m.n, lab.Sidecar}, nil
	case chaos.Power:
		return program{of: m.n}, nil
	case chaos.Mysqld:
		return program{m.n, lab.Mysqld}, nil
	case chaos.Supervisor:
		if pid := m.n.PID(lab.Mysqld); pid != 0 {
			return program{}, fmt.Errorf("mysqld runs as process %d, where it should be down", pid)
		}
		return program{m.n, lab.Supervisor}, nil
	}
	donor, err := m.donor(ctx)
	if v == chaos.DonorSidecar {
		return program{donor, lab.Sidecar}, err
	}
	return program{donor, lab.Mysqld}, err
}

// donor is that of the rebuild under way, or of the last one.
func (m *matrix) donor(ctx context.Context) (*lab.Node, error) {
	s, err := m.n.Status(ctx)
	if err != nil {
		return nil, err
	}
	if s.Lease != nil {
		return m.c.Named(s.Lease.Donor)
	}
	rs, err := records(ctx, m.n, m.n.Name)
	if err != nil || len(rs) == 0 {
		return nil, fmt.Errorf("neither a lease nor a rebuild names a donor: %w", err)
	}
	return m.c.Named(rs[0].Donor)
}

// kill ends a program, lets the rebuild go on without it, and brings it back
// as its manager would. That of mysqld is its supervisor.
func (m *matrix) kill(t *testing.T, p program, r *chaos.Result) error {
	if err := m.end(t.Context(), p); err != nil {
		return err
	}
	r.Time = time.Now().UTC()
	t.Logf("%s of %s killed at %s", r.Victim, p.of.Name, r.Point)
	if err := m.open(r.Point); err != nil {
		return err
	}
	switch p.kind {
	case lab.Sidecar:
		await(t, r.Pause)
		return p.of.StartSidecar()
	case lab.Supervisor:
		await(t, r.Pause)
		return p.of.StartServer(t.Context())
	case "":
		await(t, r.Pause)
		return errors.Join(p.of.StartSidecar(), p.of.StartServer(t.Context()))
	}
	return nil
}

func (m *matrix) end(ctx context.Context, p program) error {
	if p.kind == "" {
		return p.of.PowerCut(ctx)
	}
	return p.of.Kill(ctx, p.kind)
}

func await(t *testing.T, d time.Duration) {
	select {
	case <-t.Context().Done():
	case <-time.After(d):
	}
}

// healed waits until a rebuild that is not known yet has healed the node and
// left nothing to do, and returns those, newest first.
func (m *matrix) healed(ctx context.Context, known []model.Record, since time.Time) (mine []model.Record, err error) {
	old := map[string]bool{}
	for _, r := range known {
		old[r.ID] = true
	}
	opened := ""
	err = lab.WaitFor(ctx, chaos.Deadline-time.Since(since), m.n.Name+" to be healed", func(ctx context.Context) (bool, string) {
		s, err := m.n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		if s.Breaker.Open {
			opened = s.Breaker.Reason
			return true, ""
		}
		rs, err := records(ctx, m.n, m.n.Name)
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
			return false, fmt.Sprintf("%s; %s", present(ctx, m.n), told(mine))
		}
		return m.replicates(ctx, &s)
	})
	if opened != "" {
		return mine, fmt.Errorf("the breaker opened: %s", opened)
	}
	return mine, err
}

// replicates says whether the node does, and its own sidecar knows it.
func (m *matrix) replicates(ctx context.Context, s *admin.Status) (bool, string) {
	if well, why := foundHealthy(m.n, s); !well {
		return false, "healed, and " + why
	}
	status, err := m.n.Replica(ctx)
	if err != nil {
		return false, err.Error()
	}
	return status["Replica_IO_Running"] == "Yes" && status["Replica_SQL_Running"] == "Yes", "healed, and its threads do not run"
}

// told are rebuilds in a few words, newest first.
func told(rs []model.Record) string {
	out := []string{}
	for _, r := range rs {
		out = append(out, fmt.Sprintf("%s (%s)", r.Outcome, r.Error))
	}
	return strings.Join(out, ", ")
}
