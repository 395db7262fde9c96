package fence

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestOnlyANewSidecarRulesOutAShutdown(t *testing.T) {
	const oldSidecar, newSidecar = time.Minute, time.Hour
	running := &model.LastSeen{}

	tests := []struct {
		name        string
		next        model.LeaseRenewal
		wantStopped bool
	}{
		{"the standby process", model.LeaseRenewal{Last: running}, true},
		{"a late renewal", model.LeaseRenewal{SidecarStart: oldSidecar, Last: running}, true},
		{"a new sidecar without mysqld", model.LeaseRenewal{SidecarStart: newSidecar}, true},
		{"a new sidecar that stops", model.LeaseRenewal{SidecarStart: newSidecar, Last: running, Stopping: true}, true},
		{"a new sidecar with mysqld", model.LeaseRenewal{SidecarStart: newSidecar, Last: running}, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			record := &state.PrimaryRecord{Node: "db1", Lease: &state.PrimaryLease{FailoverAfter: 10 * time.Second}}
			voter := NewLeaseVoter(func() *state.PrimaryRecord { return record })
			stop := model.LeaseRenewal{SidecarStart: oldSidecar, Last: running, Stopping: true}

			for _, renewal := range []model.LeaseRenewal{stop, tt.next} {
				if err := voter.Renew("db1", renewal); err != nil {
					t.Fatal(err)
				}
			}

			liveness, _ := voter.Liveness()
			if liveness.SidecarStopped != tt.wantStopped {
				t.Errorf("SidecarStopped = %v, want %v", liveness.SidecarStopped, tt.wantStopped)
			}
		})
	}
}

func TestVoterDatesOnlyAProtectionThatItSawBegin(t *testing.T) {
	for primaryEpoch, wantDated := range map[uint64]bool{5: true, 8: false} { // at 8, the voter's record is an old one
		record := &state.PrimaryRecord{Node: "db1", Epoch: 5, Lease: &state.PrimaryLease{FailoverAfter: 10 * time.Second}}
		voter := NewLeaseVoter(func() *state.PrimaryRecord { return record })
		if err := voter.Renew("db1", model.LeaseRenewal{Epoch: primaryEpoch}); err != nil {
			t.Fatal(err)
		}

		record.Epoch, record.SemiSync = 8, &state.ManagedSemiSync{Guaranteed: 1}
		if liveness, _ := voter.Liveness(); (liveness.ProtectedFor != nil) != wantDated {
			t.Errorf("with the primary at epoch %d: %v", primaryEpoch, liveness.ProtectedFor)
		}
	}
}
