//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restartIncidents are about `resilver restart`.
var restartIncidents = []incident{
	{
		name:    "maintenance-restart-all",
		managed: state.SemiSyncAuto,
		before:  refusedRestarts,
		event:   restartAll,
		want:    outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:     "maintenance-restart-all-own-semi-sync",
		semiSync: true,
		before: func(r *incidentRun) {
			for _, n := range r.Nodes {
				r.addOptions(n, "skip_slave_start=ON")
			}
		},
		event: restartAll,
		want:  outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "maintenance-restart-all-arbiter",
		managed: state.SemiSyncAuto,
		arbiter: true,
		before:  strictRefusesLastAcknowledger,
		event:   restartAll,
		want:    outcome{newPrimary: true, downtime: noStall},
	},
	{
		name:    "maintenance-restart-halts",
		managed: state.SemiSyncAuto,
		event:   restartHalts,
		want:    outcome{downtime: noStall},
	},
	{
		name:    "maintenance-restart-interrupted",
		managed: state.SemiSyncAuto,
		event:   interruptRestarts,
		want:    outcome{downtime: noStall},
	},
	{
		name:     "maintenance-restart-interrupted-command",
		semiSync: true,
		event:    interruptCommandRestarts,
		want:     outcome{downtime: noStall},
	},
	{
		name:    "maintenance-restart-gives-way-to-failover",
		managed: state.SemiSyncAuto,
		arbiter: true,
		event:   failOverAmidRestart,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:     "maintenance-restart-stopped-receiver-in-failover",
		semiSync: true,
		event:    failOverWithStoppedReceiver,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// addOptions appends lines to a node's option file, and returns a function that removes them.
func (r *incidentRun) addOptions(n *lab.Node, lines ...string) (undo func()) {
	r.t.Helper()
	before, err := os.ReadFile(n.OptionFile())
	must(r.t, err)
	must(r.t, os.WriteFile(n.OptionFile(), fmt.Appendf(nil, "%s\n[mysqld]\n%s\n", before, strings.Join(lines, "\n")), 0o644))
	return func() { must(r.t, os.WriteFile(n.OptionFile(), before, 0o644)) }
}

// watchServers returns a function that requires these servers to be the same processes as now.
func (r *incidentRun) watchServers(nodes ...*lab.Node) (requireUntouched func()) {
	pids := r.serverPIDs()
	return func() {
		r.t.Helper()
		for _, n := range nodes {
			if pid := n.PID(lab.Mysqld); pid != pids[n] {
				r.t.Fatalf("mysqld on %s was process %d and is now %d", n.Name, pids[n], pid)
			}
		}
	}
}

func (r *incidentRun) serverPIDs() map[*lab.Node]int {
	pids := map[*lab.Node]int{}
	for _, n := range r.Nodes {
		pids[n] = n.PID(lab.Mysqld)
	}
	return pids
}

// restartFails runs `resilver restart` on db1, and requires an exit code and texts in its output.
func (r *incidentRun) restartFails(args string, wantCode int, texts ...string) string {
	r.t.Helper()
	code, out := runResilver(r.t, r.db1, append([]string{"restart"}, strings.Fields(args)...)...)
	for _, text := range texts {
		if code != wantCode || !strings.Contains(out, text) {
			r.t.Fatalf("restart %s: exit code %d, want %d and %q in:\n%s", args, code, wantCode, text, out)
		}
	}
	return out
}

func refusedRestarts(r *incidentRun) {
	defer r.watchServers(r.Nodes...)()
	r.restartFails("db9", 2, "unknown node")
	r.restartFails("db2 --all", 2, "not both")
	r.restartFails("db2 --override replica", 2, "not a safety check")
	r.restartFails("--all --plan", 0, "1. restart db2\n2. restart db3\n3. switch over from db1 to db", "4. restart db1")

	// The primary comes last, but its options are validated first.
	for option, want := range map[string]string{
		"report_pasword=hunter2":          "does not know the option report_pasword",
		"innodb_buffer_pool_size=hunter2": "rejects the value of the option innodb_buffer_pool_size",
		"[hunter2":                        "Wrong group definition",
	} {
		undo := r.addOptions(r.db1, option)
		if out := r.restartFails("--all", 3, "option-files", want); strings.Contains(out, "hunter2") {
			r.t.Errorf("the refusal shows an option's value:\n%s", out)
		}
		undo()
	}

	// The sidecar refuses the primary even if its client skips the switchover.
	client, err := admin.Dial(r.db2.AdminSocket)
	must(r.t, err)
	_, err = client.BeginRestart(r.ctx, model.RestartRequest{Node: "db1", AfterSwitchover: true})
	if err == nil || !strings.Contains(err.Error(), "db1 is the primary") {
		r.t.Fatalf("restart of the primary without a switchover: %v", err)
	}

	// resilver has loaded this plugin with INSTALL PLUGIN, so no option file names it.
	if r.Engine() == lab.MySQL {
		r.addOptions(r.db3, "rpl_semi_sync_replica_trace_level=32")
	}
	r.command(r.db1, "pause", "--reason", "test", "--node", "db1")
}

func strictRefusesLastAcknowledger(r *incidentRun) {
	defer r.watchServers(r.Nodes...)()
	r.command(r.db1, "config", "set", "policy.semi_sync=strict")
	r.awaitMode(state.SemiSyncStrict)
	r.restartFails("db1 --override semi-sync", 3, "commits would wait for db1", "no server was stopped")

	r.command(r.db1, "config", "set", "policy.semi_sync=auto")
	r.awaitMode(state.SemiSyncAuto)
	r.restartFails("--all --plan", 0, "no replica acknowledges commits")
}

func restartAll(r *incidentRun) {
	pids := r.serverPIDs()
	for _, n := range r.Nodes {
		r.addOptions(n, "max_connect_errors=4711")
	}

	ctx, cancel := context.WithTimeout(r.ctx, 5*time.Minute)
	defer cancel()
	out, errs, code, err := r.db2.RunResilverOutput(ctx, "restart", "--all", "-o", "json")
	must(r.t, err)
	var result admin.RestartPlan
	if code != 0 || json.Unmarshal([]byte(out), &result) != nil || len(result.Steps) != len(r.Nodes)+1 {
		r.t.Fatalf("restart --all: exit code %d: %s%s", code, out, errs)
	}
	for _, step := range result.Steps {
		if !step.Done {
			r.t.Errorf("%s of %s is not done", step.Action, step.Node)
		}
	}

	for _, n := range r.Nodes {
		value, err := n.QueryValue(r.ctx, "SELECT @@max_connect_errors")
		must(r.t, err)
		if value != "4711" || n.PID(lab.Mysqld) == pids[n] {
			r.t.Errorf("%s was not restarted with the new option: it is %s", n.Name, value)
		}
	}
	r.requireNoHealing()
	r.command(r.db1, "resume", "--node", "db1")
}

func (r *incidentRun) requireNoHealing() {
	r.t.Helper()
	history, err := r.db1.RebuildHistory(r.ctx)
	must(r.t, err)
	for _, record := range history {
		if record.Started.After(r.began) {
			r.t.Errorf("the history has a new record: %+v", record)
		}
	}
}

// restartHalts uses an option that is valid, but with which mysqld cannot start.
func restartHalts(r *incidentRun) {
	defer r.watchServers(r.db1, r.db3)()
	undo := r.addOptions(r.db2, "innodb_log_group_home_dir=/nonexistent/redo")

	r.restartFails("--all", 1, "restart db2: mysqld did not start again", "find mysqld's error in /", "`resilver restart db3`, then `resilver restart db1`")
	r.awaitCondition(r.db2, state.RestartFailed)
	r.restartFails("db3", 3, "nodes-up")
	r.pause(3 * brokenFor)
	r.requireNoHealing()

	undo()
	must(r.t, r.db2.WaitReplicating(r.ctx, 2*time.Minute))
}

// startRestart runs `resilver restart` on db1 in the background.
func (r *incidentRun) startRestart(args ...string) (*exec.Cmd, *strings.Builder) {
	r.t.Helper()
	out := &strings.Builder{}
	cmd := exec.CommandContext(r.ctx, r.ResilverBinary(), append([]string{"restart", "--socket", r.db1.AdminSocket}, args...)...)
	cmd.Stdout, cmd.Stderr = out, out
	must(r.t, cmd.Start())
	return cmd, out
}

// awaitRestartPhase waits until the node's running or last restart has reached a phase.
func (r *incidentRun) awaitRestartPhase(n *lab.Node, want model.RestartPhase) {
	r.t.Helper()
	client, err := admin.Dial(r.db1.AdminSocket)
	must(r.t, err)
	must(r.t, lab.Poll(r.ctx, 2*time.Minute, 20*time.Millisecond, "the restart to be "+string(want), func(ctx context.Context) (bool, string) {
		status, err := client.RestartStatus(ctx, n.Name)
		return status.Phase == want, fmt.Sprintf("%+v, %v", status, err)
	}))
}

// awaitRestartable waits until all safety checks for a restart of the node pass.
func (r *incidentRun) awaitRestartable(n *lab.Node) {
	r.t.Helper()
	r.awaitRestartChecks(n.Name)
}

// awaitRestartChecks does so for an argument of `resilver restart`: a node's name, or --all.
func (r *incidentRun) awaitRestartChecks(target string) {
	r.t.Helper()
	must(r.t, lab.Poll(r.ctx, time.Minute, time.Second, "the safety checks to pass", func(context.Context) (bool, string) {
		out := r.command(r.db1, "restart", target, "--plan")
		refused := strings.Contains(out, "FAIL")
		if refused {
			r.t.Logf("restart %s is not possible yet: %s", target, out)
		}
		return !refused, out
	}))
}

// gateAt restarts the node's sidecar so that it waits at a failpoint until the returned file exists.
func (r *incidentRun) gateAt(n *lab.Node, point string) (gate string) {
	r.t.Helper()
	gate = filepath.Join(r.t.TempDir(), "go-on")
	restartWithFailpoint(r.t, n, point+"=wait:"+gate)
	n.SetSidecarEnv()
	r.awaitRestartable(n)
	return gate
}

// cancelRestart cancels before the stop. The advice must still name that node.
func cancelRestart(r *incidentRun) {
	defer r.watchServers(r.db2)()
	gate := r.gateAt(r.db2, "restart.drained")
	r.awaitRestartChecks("--all")
	cli, out := r.startRestart("--all")
	awaitGateReached(r.t, gate)
	r.command(r.db2, "cancel")
	must(r.t, os.WriteFile(gate, nil, 0o644))

	err := cli.Wait()
	for _, want := range []string{"cancelled by", "`resilver restart db2`, then `resilver restart db3`"} {
		if err == nil || !strings.Contains(out.String(), want) {
			r.t.Errorf("a cancelled restart: %v, want %q in: %s", err, want, out)
		}
	}
}

// cancelDuringStart requires that a server that is still starting is not reported as misconfigured.
func cancelDuringStart(r *incidentRun) {
	gate := r.gateAt(r.db2, "restart.started")
	cli, out := r.startRestart("db2")
	awaitGateReached(r.t, gate)
	must(r.t, r.db2.WaitReplicating(r.ctx, time.Minute)) // so that the new process id is known
	must(r.t, r.db2.Signal(lab.Mysqld, syscall.SIGSTOP))
	r.command(r.db2, "cancel")
	must(r.t, os.WriteFile(gate, nil, 0o644))

	err := cli.Wait()
	must(r.t, r.db2.Signal(lab.Mysqld, syscall.SIGCONT))
	if err == nil || !strings.Contains(out.String(), "while mysqld was starting") {
		r.t.Errorf("a restart that was cancelled during the start: %v: %s", err, out)
	}
}

func interruptRestarts(r *incidentRun) {
	defer r.watchServers(r.db1, r.db3)()

	cancelRestart(r)
	cancelDuringStart(r)

	// The node that has begun finishes without the CLI.
	gate := r.gateAt(r.db2, "restart.drained")
	before := r.db2.PID(lab.Mysqld)
	r.awaitRestartChecks("--all")
	cli, out := r.startRestart("--all")
	awaitGateReached(r.t, gate)
	response, err := httpGet(r.ctx, r.db2, "/replica")
	must(r.t, err)
	must(r.t, response.Body.Close())
	if response.StatusCode != 503 {
		r.t.Errorf("/replica answers %d before the stop", response.StatusCode)
	}
	r.restartFails("db3", 3, "db2 holds the rebuild lease")
	must(r.t, cli.Process.Signal(syscall.SIGINT))
	if err := cli.Wait(); err == nil || !strings.Contains(out.String(), "interrupted") || !strings.Contains(out.String(), "`resilver restart db3`") {
		r.t.Errorf("after SIGINT: %v: %s", err, out)
	}
	must(r.t, os.WriteFile(gate, nil, 0o644))
	r.awaitRestartPhase(r.db2, model.RestartDone)
	if r.db2.PID(lab.Mysqld) == before {
		r.t.Error("db2 was not restarted")
	}

	// The supervisor starts mysqld although the sidecar has died during the shutdown.
	r.awaitRestartable(r.db2)
	before = r.db2.PID(lab.Mysqld)
	cli, out = r.startRestart("db2")
	must(r.t, lab.Poll(r.ctx, time.Minute, 5*time.Millisecond, "the shutdown", func(ctx context.Context) (bool, string) {
		_, err := r.db2.QueryValue(ctx, "SELECT 1")
		return err != nil, ""
	}))
	must(r.t, r.db2.Kill(r.ctx, lab.Sidecar))
	must(r.t, r.db2.WaitReplicating(r.ctx, time.Minute))
	must(r.t, r.db2.StartSidecar())
	if err := cli.Wait(); err != nil || r.db2.PID(lab.Mysqld) == before {
		r.t.Errorf("the restart was not completed: %v: %s", err, out)
	}
	r.requireNoHealing()
}

func interruptCommandRestarts(r *incidentRun) {
	defer r.watchServers(r.db1, r.db3)()
	useForeignManager(r.t, r.Cluster, r.db2)
	must(r.t, r.db2.WaitReplicating(r.ctx, time.Minute))

	for _, c := range []struct {
		point    string
		restarts bool
	}{{"restart.stopped", true}, {"restart.prepared", false}} {
		gate := r.gateAt(r.db2, c.point)
		before := r.db2.PID(lab.Mysqld)
		cli, out := r.startRestart("db2")
		awaitGateReached(r.t, gate)
		must(r.t, r.db2.Kill(r.ctx, lab.Sidecar))
		must(r.t, r.db2.StartSidecar())

		err := cli.Wait()
		if restarted := r.db2.PID(lab.Mysqld) != before; restarted != c.restarts || (err == nil) != c.restarts {
			r.t.Errorf("killed at %s: restarted is %t: %v: %s", c.point, restarted, err, out)
		}
		must(r.t, r.db2.WaitReplicating(r.ctx, 10*time.Second))
	}

	r.awaitRestartable(r.db2)
	r.command(r.db1, "restart", "db2")

	interruptSlowStop(r, false)
	interruptSlowStop(r, true)
}

// interruptSlowStop kills the sidecar after the service manager has accepted a stop, which takes effect 20 s later.
// mysqld must be started again, even if the operator cancels the restart meanwhile.
func interruptSlowStop(r *incidentRun, cancel bool) {
	accepted := filepath.Join(filepath.Dir(r.db2.Socket), "stop-accepted")
	must(r.t, os.RemoveAll(accepted))
	acceptOnly, err := json.Marshal([]string{"/usr/bin/touch", accepted})
	must(r.t, err)
	must(r.t, r.db2.SetConfig(map[string]string{"mysql.service.stop": string(acceptOnly)}))
	must(r.t, r.db2.StopSidecar(r.ctx))
	must(r.t, r.db2.StartSidecar())
	r.awaitRestartable(r.db2)

	cli, out := r.startRestart("db2")
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "the stop request", func(context.Context) (bool, string) {
		_, err := os.Stat(accepted)
		return err == nil, fmt.Sprint(err)
	}))
	must(r.t, r.db2.Kill(r.ctx, lab.Sidecar))
	must(r.t, r.db2.StartSidecar())
	r.pause(10 * time.Second)
	if cancel {
		r.command(r.db2, "cancel")
	}
	r.pause(10 * time.Second)
	must(r.t, r.db2.Signal(lab.Mysqld, syscall.SIGTERM))

	if err := cli.Wait(); err != nil && !cancel {
		r.t.Fatalf("the restart was not completed: %v: %s", err, out)
	}
	must(r.t, r.db2.WaitReplicating(r.ctx, time.Minute))
}

// failOverAmidRestart has the only replica promoted while it holds the lease for its restart.
func failOverAmidRestart(r *incidentRun) {
	defer r.watchServers(r.db2)()
	gate := r.gateAt(r.db2, "restart.drained")
	r.awaitProtected()
	client, err := admin.Dial(r.db2.AdminSocket)
	must(r.t, err)
	_, err = client.BeginRestart(r.ctx, model.RestartRequest{})
	must(r.t, err)
	awaitGateReached(r.t, gate)

	primaryDies(r)
	r.awaitCommits(true)
	must(r.t, os.WriteFile(gate, nil, 0o644))
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "the restart to fail", func(ctx context.Context) (bool, string) {
		status, err := client.RestartStatus(ctx, "")
		return status.Phase == model.RestartFailed && strings.Contains(status.Error, "not stopped"), fmt.Sprintf("%+v, %v", status, err)
	}))
}

// failOverWithStoppedReceiver lets the primary die after the restart has stopped db2's I/O thread. The next primary
// needs db2 to acknowledge commits.
func failOverWithStoppedReceiver(r *incidentRun) {
	defer r.watchServers(r.db2)()
	r.command(r.db1, "pause", "--node", "db2", "--reason", "so that db3 is promoted")
	gate := r.gateAt(r.db2, "restart.prepared")
	cli, _ := r.startRestart("db2")
	awaitGateReached(r.t, gate)

	primaryDies(r)
	r.pause(7 * time.Second) // the failover begins after one lease TTL
	must(r.t, os.WriteFile(gate, nil, 0o644))
	r.awaitCommits(true)
	must(r.t, r.db2.WaitReplicating(r.ctx, time.Minute))
	r.command(r.db2, "resume", "--node", "db2")
	_ = cli.Process.Kill() // it has lost its sidecar
	_ = cli.Wait()
}
