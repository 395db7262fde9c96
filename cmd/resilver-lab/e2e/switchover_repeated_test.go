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

// switchoverLab is a cluster under writes in which two servers may never be writable at once.
type switchoverLab struct {
	*lab.Cluster
	t        *testing.T
	client   *lab.Load
	semiSync *semiSyncNames // nil: it is off
}

// upSwitchoverLab starts a cluster with a scheduled event. With semi-sync, which has no timeout, it is configured like
// `resilver setup`. Without it, db1 starts writable, as in an older cluster.
func upSwitchoverLab(t *testing.T, engine string, semi bool, set map[string]string) *switchoverLab {
	t.Helper()
	s := &switchoverLab{t: t}
	o := lab.Options{Engine: engine, DataMB: 1, MysqldOptions: []string{"event_scheduler=ON"}, SidecarConfig: map[string]string{"policy.broken_for": "10m", "policy.systemic_window": "20m"}}
	if semi {
		s.semiSync = new(semiSyncs[engine])
		o.MysqldOptions, o.SidecarConfig["policy.open_primary"] = append(o.MysqldOptions, s.semiSync.lines...), "auto"
	}
	for key, value := range set {
		o.SidecarConfig[key] = value
	}
	s.Cluster = upWith(t, o)
	db1, ctx := s.Node(1), t.Context()
	if semi {
		must(t, db1.ExecSQL(ctx, "SET GLOBAL "+s.semiSync.source+"_timeout=3600000", "SET GLOBAL "+s.semiSync.source+"_enabled=ON"))
	}
	must(t, db1.ExecSQL(ctx, "CREATE TABLE lab.ticks (at DATETIME PRIMARY KEY, text VARCHAR(9) CHARACTER SET utf8mb4)", "SET NAMES latin1",
		"CREATE EVENT lab.ticking ON SCHEDULE EVERY 1 SECOND DO INSERT IGNORE INTO lab.ticks VALUES (NOW(), '\xe4')",
		"CREATE EVENT lab.resting ON SCHEDULE EVERY 1 SECOND DISABLE DO DELETE FROM lab.ticks", "SET NAMES utf8mb4"))
	must(t, s.WaitRecordedAsPrimary(ctx, db1, time.Minute))
	var err error
	s.client, err = s.StartClientLoad(ctx, 50, s.Addresses()...)
	must(t, err)
	watching, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { s.watchSplitBrain(watching) })
	t.Cleanup(func() { stop(); watcher.Wait(); _, _ = s.client.Stop() })
	return s
}

func isWritable(ctx context.Context, n *lab.Node) bool {
	closed, err := n.QueryValue(ctx, "SELECT @@global.read_only + 0")
	return err == nil && closed == "0"
}

// watchSplitBrain fails the test if a server is writable both before and after another one is.
func (s *switchoverLab) watchSplitBrain(ctx context.Context) {
	for lab.Sleep(ctx, 20*time.Millisecond) == nil {
		open := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *lab.Node) bool { return !isWritable(ctx, n) })
		if len(open) > 1 && isWritable(ctx, open[0]) {
			s.t.Errorf("%s and %s are open", open[0].Name, open[1].Name)
			return
		}
	}
}

// awaitHealthyCluster waits until one server has the primary's settings and accepts writes, and the others replicate
// from it.
func (s *switchoverLab) awaitHealthyCluster() (primary *lab.Node) {
	s.t.Helper()
	must(s.t, lab.Poll(s.t.Context(), 2*time.Minute, 100*time.Millisecond, "a whole cluster", func(ctx context.Context) (bool, string) {
		var err error
		if primary, err = s.Primary(ctx); err != nil {
			return false, err.Error()
		}
		for _, n := range s.Nodes {
			if amiss := s.describeProblem(ctx, n, primary); amiss != "" {
				return false, n.Name + ": " + amiss
			}
		}
		return true, ""
	}))
	return primary
}

func (s *switchoverLab) describeProblem(ctx context.Context, n, primary *lab.Node) string {
	source, err := n.ReplicaStatus(ctx)
	if runs, _ := n.IsReplicating(ctx); err != nil || n == primary && source != nil || n != primary && (!runs || source["Source_Host"] != primary.Address) {
		return fmt.Sprintf("its source is %q, replicates %t, %v", source["Source_Host"], runs, err)
	}
	events, err := n.QueryValue(ctx, "SELECT COALESCE(GROUP_CONCAT(EVENT_NAME), '') FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'")
	if err != nil || events != map[bool]string{true: "ticking"}[n == primary] {
		return fmt.Sprintf("it runs the events %q, %v", events, err)
	}
	if is := s.semiSync; is != nil {
		waits, err := n.QueryValue(ctx, fmt.Sprintf("SELECT @@global.%[1]s_enabled * @@global.%[1]s_timeout", is.source))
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

// nextNode returns the node that follows n in the rotation.
func (s *switchoverLab) nextNode(n *lab.Node) *lab.Node {
	return s.Nodes[(slices.Index(s.Nodes, n)+1)%len(s.Nodes)]
}

// requireNothingLost requires equal tables with all acknowledged rows, without any repair or rebuild.
func (s *switchoverLab) requireNothingLost() {
	s.t.Helper()
	primary, ctx := s.awaitHealthyCluster(), s.t.Context()
	_, err := s.client.LongestGap(ctx, time.Minute)
	must(s.t, err)
	_, err = s.client.Stop()
	must(s.t, err)
	requireEqualData(s.t, s.Cluster)
	if history, err := primary.RebuildHistory(ctx); err != nil || len(history) > 0 {
		s.t.Errorf("the history has %+v, %v", history, err)
	}
	const event = "SELECT CONCAT_WS(' ', DEFINER, CHARACTER_SET_CLIENT, (SELECT GROUP_CONCAT(DISTINCT HEX(text)) FROM lab.ticks)) FROM information_schema.EVENTS WHERE EVENT_NAME = 'ticking'"
	for _, n := range s.Nodes {
		if is, err := n.QueryValue(ctx, event); err != nil || is != "root@localhost latin1 C3A4" {
			s.t.Errorf("the event on %s is of %q, %v", n.Name, is, err)
		}
	}
}

// TestRepeatedAndInterruptedSwitchovers runs `make switches`.
func TestRepeatedAndInterruptedSwitchovers(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		for name, semi := range map[string]bool{"asynchronous": false, "semi-sync": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := upSwitchoverLab(t, engine, semi, nil)
				t.Run("hundred-in-a-row", func(t *testing.T) { s.t = t; s.switchHundredTimes() })
				t.Run("killed-at-each-step", func(t *testing.T) { s.t = t; s.killAtEachStep() })
				s.t = t
				s.requireNothingLost()
			})
		}
	})
}

// switchHundredTimes requests each switchover on any node, once the previous one has ended.
func (s *switchoverLab) switchHundredTimes() {
	var downtimes []float64
	for i, primary := 0, s.awaitHealthyCluster(); i < 100; i++ {
		next := s.nextNode(primary)
		if i%3 == 0 {
			next = s.nextNode(next)
		}
		var out model.SwitchoverResult
		must(s.t, s.Nodes[i%len(s.Nodes)].RunResilverJSON(s.t.Context(), &out, "switch", next.Name))
		if out.WriteDowntimeSeconds == nil || len(out.Pending) > 0 || !isWritable(s.t.Context(), next) {
			s.t.Fatalf("switch %d: %+v", i, out)
		}
		primary, downtimes = next, append(downtimes, *out.WriteDowntimeSeconds)
	}
	slices.Sort(downtimes)
	s.t.Logf("%s: write downtime %.2f s median, %.2f s maximum", s.t.Name(), downtimes[50], downtimes[99])
}

// killAtEachStep pauses a switchover at each of its steps, and kills one of the processes that it waits for.
func (s *switchoverLab) killAtEachStep() {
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
		n.SetSidecarEnv("RESILVER_FAILPOINT=" + strings.Join(points, ","))
		must(s.t, n.StopSidecar(s.t.Context()))
		must(s.t, n.StartSidecar())
		s.awaitHealthyCluster()
	}
	for _, step := range steps {
		for _, victim := range step.victims {
			for _, program := range []lab.Program{lab.Sidecar, lab.Mysqld} {
				primary := s.awaitHealthyCluster()
				nodes := []*lab.Node{primary, s.nextNode(primary), s.nextNode(s.nextNode(primary))}
				said := s.killAt(gate(nodes[step.at], step.point), nodes[old], nodes[next], nodes[victim], program)
				s.t.Logf("%s, %s of node %d killed: %s is the primary after %s; %s", step.point, program, victim, s.awaitHealthyCluster().Name, primary.Name, said)
				_, err := s.client.LongestGap(s.t.Context(), time.Minute)
				must(s.t, err)
			}
		}
	}
}

// killAt returns the command's output.
func (s *switchoverLab) killAt(gate string, old, next, victim *lab.Node, program lab.Program) string {
	ctx := s.t.Context()
	_ = os.Remove(gate + ".reached")
	must(s.t, os.Remove(gate))
	said := make(chan string, 1)
	go func() {
		for began := time.Now(); ; time.Sleep(time.Second) {
			out, errs, code, err := old.RunResilverOutput(ctx, "switch", next.Name)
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
