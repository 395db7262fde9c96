//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// switchoverLab is a lab under a client's writes, in which no two servers may ever be open.
type switchoverLab struct {
	*lab.Cluster
	t        *testing.T
	client   *lab.Load
	semiSync *semiSync // nil: it is off
}

// upToSwitch starts one with an event. With semi-sync, for which commits wait without end, it is set
// up as `resilver setup` does it; without, db1 starts open, as in an older cluster.
func upToSwitch(t *testing.T, engine string, semi bool, set map[string]string) *switchoverLab {
	t.Helper()
	s := &switchoverLab{t: t}
	o := lab.Options{Engine: engine, DataMB: 1, Mysqld: []string{"event_scheduler=ON"}, Set: map[string]string{"policy.broken_for": "10m", "policy.systemic_window": "20m"}}
	if semi {
		s.semiSync = new(semiSyncs[engine])
		o.Mysqld, o.Set["policy.open_primary"] = append(o.Mysqld, s.semiSync.lines...), "auto"
	}
	for key, value := range set {
		o.Set[key] = value
	}
	s.Cluster = upWith(t, o)
	db1, ctx := s.Node(1), t.Context()
	if semi {
		must(t, db1.SQL(ctx, "SET GLOBAL "+s.semiSync.source+"_timeout=3600000", "SET GLOBAL "+s.semiSync.source+"_enabled=ON"))
	}
	must(t, db1.SQL(ctx, "CREATE TABLE lab.ticks (at DATETIME PRIMARY KEY, text VARCHAR(9) CHARACTER SET utf8mb4)", "SET NAMES latin1",
		"CREATE EVENT lab.ticking ON SCHEDULE EVERY 1 SECOND DO INSERT IGNORE INTO lab.ticks VALUES (NOW(), '\xe4')",
		"CREATE EVENT lab.resting ON SCHEDULE EVERY 1 SECOND DISABLE DO DELETE FROM lab.ticks", "SET NAMES utf8mb4"))
	must(t, s.WaitRecorded(ctx, db1, time.Minute))
	var err error
	s.client, err = s.StartClient(ctx, 50, s.Addresses()...)
	must(t, err)
	watching, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { s.neverTwo(watching) })
	t.Cleanup(func() { stop(); watcher.Wait(); _, _ = s.client.Stop() })
	return s
}

func isOpen(ctx context.Context, n *lab.Node) bool {
	closed, err := n.Value(ctx, "SELECT @@global.read_only + 0")
	return err == nil && closed == "0"
}

// neverTwo looks for a server that is open before and after another is.
func (s *switchoverLab) neverTwo(ctx context.Context) {
	for lab.Pause(ctx, 20*time.Millisecond) == nil {
		open := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *lab.Node) bool { return !isOpen(ctx, n) })
		if len(open) > 1 && isOpen(ctx, open[0]) {
			s.t.Errorf("%s and %s are open", open[0].Name, open[1].Name)
			return
		}
	}
}

// whole waits until one server takes writes, with all that belongs to that, and the others follow it.
func (s *switchoverLab) whole() (primary *lab.Node) {
	s.t.Helper()
	must(s.t, lab.Poll(s.t.Context(), 2*time.Minute, 100*time.Millisecond, "a whole cluster", func(ctx context.Context) (bool, string) {
		var err error
		if primary, err = s.Primary(ctx); err != nil {
			return false, err.Error()
		}
		for _, n := range s.Nodes {
			if amiss := s.amiss(ctx, n, primary); amiss != "" {
				return false, n.Name + ": " + amiss
			}
		}
		return true, ""
	}))
	return primary
}

func (s *switchoverLab) amiss(ctx context.Context, n, primary *lab.Node) string {
	source, err := n.Replica(ctx)
	if runs, _ := n.Replicating(ctx); err != nil || n == primary && source != nil || n != primary && (!runs || source["Source_Host"] != primary.Address) {
		return fmt.Sprintf("its source is %q, replicates %t, %v", source["Source_Host"], runs, err)
	}
	events, err := n.Value(ctx, "SELECT COALESCE(GROUP_CONCAT(EVENT_NAME), '') FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'")
	if err != nil || events != map[bool]string{true: "ticking"}[n == primary] {
		return fmt.Sprintf("it runs the events %q, %v", events, err)
	}
	if is := s.semiSync; is != nil {
		waits, err := n.Value(ctx, fmt.Sprintf("SELECT @@global.%[1]s_enabled * @@global.%[1]s_timeout", is.source))
		if err != nil || waits != map[bool]string{true: "3600000", false: "0"}[n == primary] {
			return fmt.Sprintf("it waits %s ms for acknowledgements, %v", waits, err)
		}
	}
	status, err := n.Status(ctx)
	if err != nil || status.Writes.Node != primary.Name || status.Writes.Reason != "" || slices.ContainsFunc(status.Nodes, func(n admin.NodeStatus) bool { return n.Health == state.HealthUnreachable }) {
		return fmt.Sprintf("%+v, %v", status.Writes, err)
	}
	return ""
}

// after is the node that comes after another.
func (s *switchoverLab) after(n *lab.Node) *lab.Node {
	return s.Nodes[(slices.Index(s.Nodes, n)+1)%len(s.Nodes)]
}

// lostNothing wants all acknowledged rows and equal tables, by no cure but the switches themselves.
func (s *switchoverLab) lostNothing() {
	s.t.Helper()
	primary, ctx := s.whole(), s.t.Context()
	_, err := s.client.LongestGap(ctx, time.Minute)
	must(s.t, err)
	_, err = s.client.Stop()
	must(s.t, err)
	equal(s.t, s.Cluster)
	if history, err := primary.History(ctx); err != nil || len(history) > 0 {
		s.t.Errorf("the history has %+v, %v", history, err)
	}
	const event = "SELECT CONCAT_WS(' ', DEFINER, CHARACTER_SET_CLIENT, (SELECT GROUP_CONCAT(DISTINCT HEX(text)) FROM lab.ticks)) FROM information_schema.EVENTS WHERE EVENT_NAME = 'ticking'"
	for _, n := range s.Nodes {
		if is, err := n.Value(ctx, event); err != nil || is != "root@localhost latin1 C3A4" {
			s.t.Errorf("the event on %s is of %q, %v", n.Name, is, err)
		}
	}
}

// TestSwitches is `make switches`.
func TestSwitches(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		for name, semi := range map[string]bool{"asynchronous": false, "semi-sync": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := upToSwitch(t, engine, semi, nil)
				t.Run("hundred", func(t *testing.T) { s.t = t; s.hundred() })
				t.Run("kills", func(t *testing.T) { s.t = t; s.kills() })
				s.t = t
				s.lostNothing()
			})
		}
	})
}

// hundred are switches in a row, each ordered when the one before has ended, on any node.
func (s *switchoverLab) hundred() {
	var downtimes []float64
	for i, primary := 0, s.whole(); i < 100; i++ {
		next := s.after(primary)
		if i%3 == 0 {
			next = s.after(next)
		}
		var out model.SwitchoverResult
		must(s.t, s.Nodes[i%len(s.Nodes)].Ask(s.t.Context(), &out, "switch", next.Name))
		if out.WriteDowntimeSeconds == nil || len(out.Pending) > 0 || !isOpen(s.t.Context(), next) {
			s.t.Fatalf("switch %d: %+v", i, out)
		}
		primary, downtimes = next, append(downtimes, *out.WriteDowntimeSeconds)
	}
	slices.Sort(downtimes)
	s.t.Logf("%s: write downtime %.2f s median, %.2f s maximum", s.t.Name(), downtimes[50], downtimes[99])
}

// kills has a switch stand at each of its steps, while one of the programs that it waits for is killed.
func (s *switchoverLab) kills() {
	const old, next, third = 0, 1, 2
	dir := s.t.TempDir()
	steps := []struct {
		point   string
		at      int
		victims []int
	}{
		{"switch-begun", old, []int{old, next}}, {"switch-closed", old, []int{old, next}}, {"switch-caught-up", old, []int{old, next}},
		{"switch-recorded", old, []int{old, next, third}}, {"switch-stopped", next, []int{old, next}}, {"switch-opened", next, []int{next}},
		{"switch-follows", old, []int{old}}, {"switch-follows", third, []int{next, third}},
	}
	// A sidecar goes on at a point while its file is there.
	gate := func(n *lab.Node, point string) string { return filepath.Join(dir, n.Name+"-"+point) }
	for _, n := range s.Nodes {
		var points []string
		for _, step := range steps {
			points = append(points, step.point+"=wait:"+gate(n, step.point))
			must(s.t, os.WriteFile(gate(n, step.point), nil, 0o600))
		}
		n.Env("RESILVER_FAILPOINT=" + strings.Join(points, ","))
		must(s.t, n.StopSidecar(s.t.Context()))
		must(s.t, n.StartSidecar())
		s.whole()
	}
	for _, step := range steps {
		for _, victim := range step.victims {
			for _, program := range []lab.Program{lab.Sidecar, lab.Mysqld} {
				primary := s.whole()
				nodes := []*lab.Node{primary, s.after(primary), s.after(s.after(primary))}
				said := s.killAt(gate(nodes[step.at], step.point), nodes[old], nodes[next], nodes[victim], program)
				s.t.Logf("%s, %s of node %d killed: %s is the primary after %s; %s", step.point, program, victim, s.whole().Name, primary.Name, said)
				_, err := s.client.LongestGap(s.t.Context(), time.Minute)
				must(s.t, err)
			}
		}
	}
}

// killAt returns what the command has said.
func (s *switchoverLab) killAt(gate string, old, next, victim *lab.Node, program lab.Program) string {
	ctx := s.t.Context()
	_ = os.Remove(gate + ".reached")
	must(s.t, os.Remove(gate))
	said := make(chan string, 1)
	go func() {
		for began := time.Now(); ; time.Sleep(time.Second) {
			out, errs, code, err := old.Resilver(ctx, "switch", next.Name)
			if code != 3 || time.Since(began) > 30*time.Second { // what was started a moment ago is not known to be well
				said <- strings.TrimSpace(fmt.Sprint(out, errs, err))
				return
			}
		}
	}()
	must(s.t, lab.Poll(ctx, time.Minute, 10*time.Millisecond, filepath.Base(gate), func(context.Context) (bool, string) {
		_, err := os.Stat(gate + ".reached")
		if err != nil && len(said) > 0 {
			s.t.Fatalf("the switch has not come to %s: %s", filepath.Base(gate), <-said)
		}
		return err == nil, ""
	}))
	must(s.t, victim.Kill(ctx, program))
	must(s.t, os.WriteFile(gate, nil, 0o600))
	if program == lab.Sidecar { // as its manager would; that of mysqld does
		must(s.t, victim.StartSidecar())
	}
	return <-said
}
