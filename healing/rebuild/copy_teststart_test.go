package rebuild

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestCloneHasATemporaryIdentityWhileCompared checks that the clone's server_id and server_uuid differ from those of
// the live server while both replicate, and that the server_uuid is restored afterwards.
func TestCloneHasATemporaryIdentityWhileCompared(t *testing.T) {
	r, file := newRebuildWithStagedClone(t, "mysql")
	r.facts.Self.ServerID = 1<<31 + 7
	seen := map[uint32]bool{}
	for range 3 {
		id, restore, err := r.assignTemporaryIdentity()
		if err != nil || id < 1<<31 || id == r.facts.Self.ServerID || seen[id] {
			t.Fatal(id, err)
		}
		seen[id] = true
		text, err := os.ReadFile(file)
		if err != nil || strings.Contains(string(text), ownUUID) || !strings.HasPrefix(string(text), "[auto]\nserver-uuid=") {
			t.Errorf("while it is compared: %s, %v", text, err)
		}
		if err := restore(); err != nil {
			t.Fatal(err)
		}
		if text, err = os.ReadFile(file); err != nil || string(text) != "[auto]\nserver-uuid="+ownUUID+"\n" {
			t.Errorf("afterwards: %s, %v", text, err)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if _, _, err := r.assignTemporaryIdentity(); err == nil {
		t.Error("a copy without auto.cnf got an identity")
	}
}

// TestTableIsRecognizedInTheApplierError uses the wording of errors 1032 and 1062 in MySQL 9.7.4 and MariaDB 10.11.
func TestTableIsRecognizedInTheApplierError(t *testing.T) {
	r := Rebuild{}
	r.facts.Self.Sources = []state.SourceStatus{{Applier: state.ThreadStatus{
		Message: "Could not execute Update_rows event on table lab.faults; Can't find record in 'faults', Error_code: 1032; handler error HA_ERR_KEY_NOT_FOUND"}}}
	for table, want := range map[model.TableName]bool{{Schema: "lab", Table: "faults"}: true, {Schema: "lab", Table: "fault"}: false, {Schema: "b", Table: "faults"}: false} {
		if r.namedInApplierError(table) != want {
			t.Errorf("%s: %v", table, !want)
		}
	}
}

func TestLiveServerServesDuringSlowTestStart(t *testing.T) {
	for name, c := range map[string]struct {
		lasts, drains time.Duration
		serves        bool
	}{
		"quick": {lasts: 3 * time.Second},
		"slow":  {lasts: time.Hour, drains: drainTime, serves: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRebuildWithLease(t, &fakeCluster{})
				r.journal.Step = state.StepTestStart
				drain := r.serveIfSlow()
				time.Sleep(c.lasts)
				if r.Progress().OutOfService() == c.serves {
					t.Errorf("after %s: in service %t", c.lasts, !c.serves)
				}

				r.journal.FinishedAt = state.StampOf(time.Now())
				drain(t.Context())
				drained := time.Since(r.journal.FinishedAt.Time)
				if !r.Progress().OutOfService() || drained != c.drains {
					t.Errorf("before the swap: out of service %t, after a wait of %s", r.Progress().OutOfService(), drained)
				}
			})
		})
	}
}
