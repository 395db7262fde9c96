//go:build proof

package systemd

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// These types are the parts of resilver's JSON output that the tests read.
type (
	nodeStatus   struct{ Name, Role, Health string }
	statusResult struct {
		Leader string
		Nodes  []nodeStatus
	}
	planResult struct {
		Diagnosis struct{ Class, Reason string }
		Guards    []model.Guard
	}
)

// queryJSON decodes the output of a resilver command. It returns false if the sidecar does not respond.
func queryJSON[T any](m *machine, command string) (T, bool) {
	m.t.Helper()
	var r T
	out, code := m.try("resilver " + command + " -o json 2>/dev/null")
	if code != 0 {
		return r, false
	}
	m.must(json.Unmarshal([]byte(out), &r))
	return r, true
}

func status(m *machine) statusResult {
	m.t.Helper()
	s, _ := queryJSON[statusResult](m, "status")
	return s
}

// endedRebuilds returns a node's finished rebuilds, newest first.
func endedRebuilds(m *machine) []model.Record {
	m.t.Helper()
	all, _ := queryJSON[[]model.Record](m, "history")
	var out []model.Record
	for _, r := range all {
		if r.Node == m.name && !r.Ended.IsZero() && !r.CopyPending {
			out = append(out, r)
		}
	}
	return out
}

// awaitRefusal waits until a guard in the plan fails for this reason. An empty name matches any guard.
func awaitRefusal(m *machine, guard, reason string) {
	m.t.Helper()
	var last planResult
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if p, ok := queryJSON[planResult](m, "plan"); ok {
			last = p
		}
		for _, g := range last.Guards {
			if (guard == "" || g.ID == guard) && g.Verdict != model.Pass && strings.Contains(g.Reason+g.Value, reason) {
				return
			}
		}
	}
	m.t.Fatalf("guard %s does not refuse for %q: %+v", guard, reason, last)
}

// awaitHealed waits until the node's newest rebuild has healed it. Other new rebuilds may have been cancelled, but must
// not have failed.
func (f *fleet) awaitHealed(m *machine, before int) model.Record {
	m.t.Helper()
	for deadline := time.Now().Add(4 * time.Minute); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		all := endedRebuilds(m)
		if len(all) <= before {
			continue
		}
		for _, r := range all[:len(all)-before] {
			if r.Outcome != model.Healed && r.Outcome != model.Cancelled {
				m.t.Fatalf("%s: outcome %s: %s", m.name, r.Outcome, r.Error)
			}
		}
		if r := all[0]; r.Outcome == model.Healed {
			m.t.Logf("%s healed from %s by %s, %.1f s after the grant, after %d that were cancelled",
				m.name, r.Donor, r.Method, r.Ended.Sub(r.Started.Time).Seconds(), len(all)-before-1)
			return r
		}
	}
	p, _ := queryJSON[planResult](m, "plan")
	m.t.Fatalf("%s has not healed within 4 minutes: %+v; its plan: %+v", m.name, endedRebuilds(m), p)
	return model.Record{}
}

// breakReplica deletes a row directly on a replica, and waits until its applier has stopped on that.
func (f *fleet) breakReplica(node int) {
	f.t.Helper()
	m := f.nodes[node]
	result, err := f.db[0].ExecContext(f.t.Context(), "INSERT INTO app.faults (note) VALUES ('new')")
	f.must(err)
	id, err := result.LastInsertId()
	f.must(err)
	m.wait("it has the row", func() bool {
		var n int
		f.must(f.db[node].QueryRowContext(f.t.Context(), "SELECT COUNT(*) FROM app.faults WHERE id=?", id).Scan(&n))
		return n == 1
	})
	conn, err := f.db[node].Conn(f.t.Context())
	f.must(err)
	defer func() { _ = conn.Close() }()
	for _, statement := range append(append([]string{"SET SESSION sql_log_bin=0"}, f.engine.open...), fmt.Sprintf("DELETE FROM app.faults WHERE id=%d", id), "SET SESSION sql_log_bin=1") {
		_, err = conn.ExecContext(f.t.Context(), statement)
		f.must(err)
	}
	if len(f.engine.open) > 0 {
		m.sql("SET GLOBAL super_read_only=ON")
	}
	_, err = f.db[0].ExecContext(f.t.Context(), "UPDATE app.faults SET note='updated' WHERE id=?", id)
	f.must(err)
	m.wait("its applier has stopped", func() bool { // on a busy machine, the rebuild may be under way by the first look
		out, _ := m.try(m.engine.client + " -Ne 'SHOW REPLICA STATUS'")
		_, code := m.try("test -e " + stateDir + "/journal.json")
		return strings.Contains(out, "1032") || code == 0
	})
}

// awaitCloning waits until a clone is in progress.
func (m *machine) awaitCloning() {
	m.t.Helper()
	m.sh(`for i in $(seq 1200); do
if grep -q '"step": *"stage"' ` + stateDir + `/journal.json 2>/dev/null && test $(du -s --block-size=1M ` + m.staging + `/new | cut -f1) -gt 1; then exit; fi
sleep 0.05; done; echo no copy is made; exit 1`)
}

// cloneProcesses lists the running processes that belong to a clone.
func (m *machine) cloneProcesses() string {
	m.t.Helper()
	out := m.sh(`ps -e -o comm= -o args= | grep -E '^(mbstream|mariadb-backup|mariabackup)|mysql\.resilver/' | grep -v grep || true`)
	return out
}
