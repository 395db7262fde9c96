package cli

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const lostThreeText = "DATA LOSS: 3 transactions committed on db3 did not reach the new primary"

var lostThree = state.Missing{Transactions: 3, Compared: true, Exact: true}

// failoverWith is a failover from db3 to db1 with the given evidence of data loss.
func failoverWith(f state.Failover) state.RoleChange {
	f.Cause, f.LastAliveAt, f.WritableAt = state.ServerCrashed, stampAt(1), stampAt(13)
	return state.RoleChange{From: "db3", To: "db1", Failover: &f}
}

func TestAckDataLoss(t *testing.T) {
	lost := model.FailoverRecord(failoverWith(state.Failover{Missing: lostThree}))
	const line = "acknowledged the failover db3 -> db1 at 2026-01-02T03:04:13.000Z: " + lostThreeText + "\n"

	for name, c := range map[string]struct {
		losses []model.Record
		want   string
	}{
		"none": {nil, "there is no data loss to acknowledge\n"},
		"one":  {[]model.Record{lost}, line},
		"two":  {[]model.Record{lost, lost}, line + line},
	} {
		d := &fakeDaemon{losses: c.losses}
		stdout, stderr, code := runCLI(t.Context(), "ack", "--data-loss", "--socket", serve(t, d))
		if code != 0 || stderr != "" || stdout != c.want {
			t.Errorf("%s: exit %d, %q, %q; want %q", name, code, stdout, stderr, c.want)
		}

		// A plain ack would also close the circuit breaker.
		if !slices.Equal(d.requests, []string{"ack of data loss"}) {
			t.Errorf("%s: asked %q", name, d.requests)
		}
	}
}

// TestStatusAfterAFailover checks that data loss degrades the verdict until an operator acknowledges it.
func TestStatusAfterAFailover(t *testing.T) {
	const (
		healthy = "HEALTHY: the primary db1 is writable, and all nodes are healthy\n"
		heading = "\n\nFailover db3 -> db1 at 2026-01-02T03:04:13.000Z (30s ago), write downtime 12s\n  cause: mysqld on db3 crashed\n  "
		fix     = "\n  Fix: run `resilver rejoin` on db3 to move them into an archive, review it, and replay it on the primary; " +
			"then run `resilver ack --data-loss` on any node (steps: docs/after-failover.md)"
	)

	for name, c := range map[string]struct {
		failover      state.Failover
		verdict, data string
	}{
		"lossless":     {state.Failover{Lossless: true}, healthy, "no acknowledged write was lost"},
		"data loss":    {state.Failover{Missing: lostThree}, "DEGRADED: the primary db1 is writable; a failover LOST DATA\n", lostThreeText + fix},
		"acknowledged": {state.Failover{Missing: lostThree, AckedBy: "ann"}, healthy, lostThreeText + "\n  acknowledged by ann"},
	} {
		group := model.ConsensusState{Leader: "db1", Quorum: true, Failovers: []state.RoleChange{failoverWith(c.failover)}}
		s := admin.NewStatus("orders", "db1", stampAt(43), group)
		s.Nodes = []admin.NodeStatus{{Name: "db1", Role: state.RolePrimary, Health: state.HealthHealthy}}

		stdout, stderr, code := runCLI(t.Context(), "status", "--socket", serve(t, &fakeDaemon{statuses: []admin.Status{s}}))
		if code != 0 || !strings.HasPrefix(stdout, c.verdict) || !strings.Contains(stdout, heading+c.data+"\n\nNODE") {
			t.Errorf("%s: exit %d\n%s%s", name, code, stdout, stderr)
		}
	}
}

// TestHistoryOfAFailover checks that the outcome says whether data was lost, and is never "healed".
func TestHistoryOfAFailover(t *testing.T) {
	for name, c := range map[string]struct {
		failover        state.Failover
		outcome, remark string
	}{
		"lossless":         {state.Failover{Lossless: true}, "promoted", ""},
		"nothing missing":  {state.Failover{Missing: state.Missing{Compared: true, Exact: true}}, "promoted", "no data was lost"},
		"not counted yet":  {state.Failover{}, "POSSIBLE-LOSS", "POSSIBLE DATA LOSS"},
		"counted":          {state.Failover{Missing: lostThree}, "DATA-LOSS", lostThreeText},
		"acknowledged":     {state.Failover{Missing: lostThree, AckedBy: "ann"}, "DATA-LOSS", lostThreeText},
		"an older release": {state.Failover{MissingGTIDs: "0-3-7"}, "DATA-LOSS", "at least 0-3-7"},
	} {
		record := model.FailoverRecord(failoverWith(c.failover))
		socket := serve(t, &fakeDaemon{history: []model.Record{record}})

		for _, args := range [][]string{{"history"}, {"history", record.ID}} {
			stdout, stderr, code := runCLI(t.Context(), append(args, "--socket", socket)...)
			words := strings.Fields(stdout)
			if code != 0 || !slices.Contains(words, c.outcome) || slices.Contains(words, "healed") || !strings.Contains(stdout, c.remark) {
				t.Errorf("%s: %s: exit %d\n%s%s", name, args, code, stdout, stderr)
			}
		}
	}
}
