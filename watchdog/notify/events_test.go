package notify

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestChangedVerdictIsSentOnce(t *testing.T) {
	for name, c := range map[string]struct {
		lossless bool
		missing  state.Missing
		severity Severity
		says     string // empty: no message
	}{
		"ruled out":      {false, state.Missing{Exact: true}, Info, "no data was lost"},
		"confirmed":      {false, state.Missing{Exact: true, Transactions: 2}, Critical, "DATA LOSS: 2"},
		"lost after all": {true, state.Missing{Exact: true, Transactions: 2, SemiSyncSkipped: true}, Critical, "DATA LOSS: 2"},
		"still lossless": {true, state.Missing{Exact: true, Transactions: 2}, "", ""},
		"still unknown":  {false, state.Missing{}, "", ""},
	} {
		now := time.Now()
		f := &state.Failover{Lossless: c.lossless, WritableAt: state.StampOf(now)}
		raft := model.ConsensusState{Failovers: []state.RoleChange{{From: "db1", To: "db2", Failover: f}}}

		var o outbox
		o.prepare("orders", "db2", now)
		o.queueEvents(eventsOf(raft), now)

		// The former primary returns when the failover itself is too old to be sent.
		now = now.Add(3 * maxAge)
		if f.RevisedBy(c.missing) {
			c.missing.RevisedAt = state.StampOf(now)
		}
		f.Missing = c.missing
		o.queueEvents(eventsOf(raft), now)
		o.queueEvents(eventsOf(raft), now)

		updates := o.Queue[1:]
		if c.says == "" && len(updates) == 0 {
			continue
		}
		if len(updates) != 1 || updates[0].Message.Severity != c.severity || !strings.Contains(updates[0].Message.Text, c.says) {
			t.Errorf("%s: %+v", name, updates)
		}
	}
}
