package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/clone/transfer"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// fixedPeer gives the same answer for every peer. The tests use it as the donor.
type fixedPeer struct {
	model.Peers
	state model.PeerState
	err   error
}

func (d fixedPeer) State(context.Context, string) (model.PeerState, error) { return d.state, d.err }

// TestTransientDonorFaultIsNotAFailure checks that a transient fault uses no budget and fails neither a rebuild nor a
// drill. It is recorded as transient, so the donor is avoided only briefly.
func TestTransientDonorFaultIsNotAFailure(t *testing.T) {
	healthy := fixedPeer{state: model.PeerState{Observation: state.Observation{Reachable: true}}}
	full, down := healthy, healthy
	full.state.Observation.Connections, full.state.Observation.MaxConnections = 151, 151
	down.state.Observation = state.Observation{Err: "connection refused"}
	tool := &transfer.DonorError{Text: "mariadb-backup: exit status 1: Zu viele Verbindungen"}
	_, notOpened := classifyDonorDial(nil, errors.New("db3 answered: dial mysqld for a tunnel: connection refused"))
	_, toolMissing := classifyDonorDial(nil, fmt.Errorf("db3 answered: %w: xtrabackup is not there", model.ErrNoDonor))
	_, cancelled := classifyDonorDial(nil, fmt.Errorf("open a backup stream of db3: %w", context.Canceled))
	_, stale := classifyDonorDial(nil, fmt.Errorf("db3 answered: %w", model.ErrTokenStale))
	for _, c := range []struct {
		name      string
		err       error
		donor     fixedPeer
		transient bool
		outcome   model.Result
	}{
		{"too many connections", &method.RefusedError{Errno: 1040}, healthy, true, model.Cancelled},
		{"stall after the login, as under an instance lock", &method.StallError{After: time.Minute}, healthy, true, model.Cancelled},
		{"clone privilege missing", &method.RefusedError{Errno: 1227}, healthy, false, model.Cancelled},
		{"stream cannot be opened", notOpened, healthy, true, model.Cancelled},
		{"backup tool missing on the donor", toolMissing, healthy, false, model.Failed},
		{"rebuild cancelled meanwhile", cancelled, healthy, false, model.Failed},
		{"tool error at the donor's connection limit", tool, full, true, model.Cancelled},
		{"tool error while mysqld restarts", tool, down, true, model.Cancelled},
		{"tool error at a healthy donor", tool, healthy, false, model.Cancelled},
		{"stream interrupted by a sidecar restart", transfer.ErrIncomplete, fixedPeer{err: errors.New("connection refused")}, true, model.Cancelled},
		{"damaged stream", transfer.ErrIncomplete, healthy, false, model.Failed},
		{"stale lease token", stale, down, false, model.Failed},
	} {
		for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill} {
			r := &Rebuild{bytesCopied: 300, opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}, Peers: c.donor}}, log: slog.New(slog.DiscardHandler),
				journal: journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{Donor: "db3", Trigger: trigger}}}}
			err := fmt.Errorf("copy from the donor: %w", c.err)
			if err = r.attributeToDonor(t.Context(), err); !errors.Is(err, c.err) {
				t.Errorf("%s: %v", c.name, err)
			}
			r.recordOutcome(err)
			outcome := c.outcome
			if trigger == state.TriggerDrill && !c.transient {
				outcome = model.Failed
			}
			if rec := r.journal.Record; rec.Outcome != outcome || rec.DonorFaultTransient != c.transient || c.transient && (!rec.NotAttempted || rec.DonorFault == "") {
				t.Errorf("%s, %s: %+v", c.name, trigger, rec)
			}
		}
	}
}

func TestCloneErrorsAreAttributedToTheDonorByCause(t *testing.T) {
	donorReports := func(text string) error { return fmt.Errorf("stage: %w", &transfer.DonorError{Text: text}) }
	for _, c := range []struct {
		err         error
		donorsFault bool
	}{
		{&donorError{errors.New("it lacks a schema"), false}, true},
		{donorReports("mariadb-backup: exit status 1: Was only able to copy log from 1 to 2"), true},
		{fmt.Errorf("%w: mbstream: out-of-order chunk", method.ErrCopyFailed), false},
		{&transfer.DonorError{Text: model.ErrTokenStale.Error(), Blameless: true}, false},
		{errors.New("no space left on device"), false},
		{nil, false},
	} {
		r := &Rebuild{opts: &Options{Leases: &fakeCluster{}, Options: preflight.Options{Peers: fixedPeer{state: model.PeerState{Observation: state.Observation{Reachable: true}}}}}}
		if _, got := errors.AsType[*donorError](r.attributeToDonor(t.Context(), c.err)); got != c.donorsFault {
			t.Errorf("%v: the donor's fault: %t", c.err, got)
		}
	}
}
