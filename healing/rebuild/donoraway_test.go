package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"resilver/healing/journal"
	"resilver/healing/method"
	"resilver/healing/mysqld"
	"resilver/healing/survey"
	"resilver/healing/transfer"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// donorSays answers for the donor.
type donorSays struct {
	watchdog.Peers
	state watchdog.PeerState
	err   error
}

func (d donorSays) State(context.Context, string) (watchdog.PeerState, error) { return d.state, d.err }

// TestWhatPassesAtTheDonor: it costs no budget, is no failure, of a drill neither,
// and the donor is left alone for a short while only.
func TestWhatPassesAtTheDonor(t *testing.T) {
	well := donorSays{state: watchdog.PeerState{Observation: state.Observation{Reachable: true}}}
	full, down := well, well
	full.state.Observation.Connections, full.state.Observation.MaxConnections = 151, 151
	down.state.Observation = state.Observation{Err: "connection refused"}
	tool := &transfer.DonorError{Text: "mariadb-backup: exit status 1: Zu viele Verbindungen"}
	_, unopened := opened(nil, errors.New("db3 answered: dial mysqld for a tunnel: connection refused"))
	_, toolless := opened(nil, fmt.Errorf("db3 answered: %w: xtrabackup is not there", watchdog.ErrNoDonor))
	_, givenUp := opened(nil, fmt.Errorf("open a backup stream of db3: %w", context.Canceled))
	_, stale := opened(nil, fmt.Errorf("db3 answered: %w", watchdog.ErrTokenStale))
	for _, c := range []struct {
		name   string
		err    error
		donor  donorSays
		passes bool
		ends   watchdog.Result
	}{
		{"no connection left", &method.RefusedError{Errno: 1040}, well, true, watchdog.Cancelled},
		{"nothing after the login, as while an instance is locked", &method.StallError{After: time.Minute}, well, true, watchdog.Cancelled},
		{"no right to be copied", &method.RefusedError{Errno: 1227}, well, false, watchdog.Cancelled},
		{"a stream that is not opened", unopened, well, true, watchdog.Cancelled},
		{"a donor without the tool", toolless, well, false, watchdog.Failed},
		{"a rebuild that is given up meanwhile", givenUp, well, false, watchdog.Failed},
		{"a tool's complaint at a full donor", tool, full, true, watchdog.Cancelled},
		{"a tool's complaint while mysqld restarts", tool, down, true, watchdog.Cancelled},
		{"a tool's own complaint", tool, well, false, watchdog.Cancelled},
		{"a stream that breaks off as the sidecar restarts", transfer.ErrTorn, donorSays{err: errors.New("connection refused")}, true, watchdog.Cancelled},
		{"a stream that is damaged", transfer.ErrTorn, well, false, watchdog.Failed},
		{"a lease that is gone", stale, down, false, watchdog.Failed},
	} {
		for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill} {
			r := &Rebuild{bytes: 300, o: &Options{Options: survey.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}, Peers: c.donor}}, log: slog.New(slog.DiscardHandler),
				j: journal.Journal{Step: state.StepStage, Record: watchdog.Record{Donor: "db3", Trigger: trigger}}}
			err := fmt.Errorf("copy from the donor: %w", c.err)
			if away := r.donorAway(t.Context(), &err); away != c.passes || !errors.Is(err, c.err) {
				t.Errorf("%s: passes %t: %v", c.name, away, err)
			}
			r.conclude(err)
			ends := c.ends
			if trigger == state.TriggerDrill && !c.passes {
				ends = watchdog.Failed
			}
			if rec := r.j.Record; rec.Outcome != ends || rec.DonorPasses != c.passes || c.passes && (!rec.Untouched || rec.DonorFault == "") {
				t.Errorf("%s, %s: %+v", c.name, trigger, rec)
			}
		}
	}
}
