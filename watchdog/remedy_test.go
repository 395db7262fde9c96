package watchdog

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// repointed is a server whose threads both run for a moment after a repoint, and then are as given.
type repointed struct {
	model.Remediator
	at                time.Time
	receiver, applier state.ThreadStatus
	recovers          bool // both run again a second after the repoint
}

func (s *repointed) ReplicateFrom(context.Context, string) error {
	s.at = time.Now()
	return nil
}

func (s *repointed) Observe(context.Context) state.Observation {
	src := state.SourceStatus{UUID: "uuid-db2", Receiver: s.receiver, Applier: s.applier}
	if time.Since(s.at) < 200*time.Millisecond || s.recovers && time.Since(s.at) > time.Second {
		src.Receiver = state.ThreadStatus{Running: state.ThreadRunning}
		src.Applier = src.Receiver
	}
	return state.Observation{Reachable: true, ReadOnly: true, Flavor: "mariadb", Sources: []state.SourceStatus{src}}
}

func TestRepointSucceedsOnlyIfReplicationRuns(t *testing.T) {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	for name, c := range map[string]struct {
		server  repointed
		wantErr string
	}{
		"replicates": {server: repointed{receiver: running, applier: running}},
		"the SQL thread fails": {
			server:  repointed{receiver: running, applier: state.ThreadStatus{Running: state.ThreadStopped, Errno: 1590, Message: "LOST_EVENTS"}},
			wantErr: "1590",
		},
		"the I/O thread is restarted": {
			server: repointed{receiver: state.ThreadStatus{Running: state.ThreadStopped}, applier: running, recovers: true},
		},
		"the I/O thread stays stopped": {
			server:  repointed{receiver: state.ThreadStatus{Running: state.ThreadStopped}, applier: running},
			wantErr: "does not replicate",
		},
		"cannot connect": {
			server:  repointed{receiver: state.ThreadStatus{Running: state.ThreadConnecting}, applier: running},
			wantErr: "does not replicate",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := (&fakeCollaborators{view: Cluster()}).newLoop(Broken().Policy)
				l.opts.Prober, l.opts.Remediator = &c.server, &c.server

				err := l.Repoint(t.Context(), RebuildPlan{Primary: "db2"})

				if (err != nil) != (c.wantErr != "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("returned %v, want %q", err, c.wantErr)
				}
			})
		})
	}
}
