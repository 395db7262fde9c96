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
	well := fixedPeer{state: model.PeerState{Observation: state.Observation{Reachable: true}}}
	full, down := well, well
	full.state.Observation.Connections, full.state.Observation.MaxConnections = 151, 151
	down.state.Observation = state.Observation{Err: "connection refused"}
	tool := &transfer.DonorError{Text: "mariadb-backup: exit status 1: Zu viele Verbindungen"}
	_, unopened := classifyDonorDial(nil, errors.New("db3 answered: dial mysqld for a tunnel: connection refused"))
	_, toolless := classifyDonorDial(nil, fmt.Errorf("db3 answered: %w: xtrabackup is not there", model.ErrNoDonor))
	_, givenUp := classifyDonorDial(nil, fmt.Errorf("open a backup stream of db3: %w", context.Canceled))
	_, stale := classifyDonorDial(nil, fmt.Errorf("db3 answered: %w", model.ErrTokenStale))
	for _, c := range []struct {
		name   string
		err    error
		donor  fixedPeer
		passes bool
		ends   model.Result
	}{
		{"no connection left", &method.RefusedError{Errno: 1040}, well, true, model.Cancelled},
		{"nothing after the login, as while an instance is locked", &method.StallError{After: time.Minute}, well, true, model.Cancelled},
		{"no right to be copied", &method.RefusedError{Errno: 1227}, well, false, model.Cancelled},
		{"a stream that is not opened", unopened, well, true, model.Cancelled},
		{"a donor without the tool", toolless, well, false, model.Failed},
		{"a rebuild that is given up meanwhile", givenUp, well, false, model.Failed},
		{"a tool's complaint at a full donor", tool, full, true, model.Cancelled},
		{"a tool's complaint while mysqld restarts", tool, down, true, model.Cancelled},
		{"a tool's own complaint", tool, well, false, model.Cancelled},
		{"a stream that breaks off as the sidecar restarts", transfer.ErrIncomplete, fixedPeer{err: errors.New("connection refused")}, true, model.Cancelled},
		{"a stream that is damaged", transfer.ErrIncomplete, well, false, model.Failed},
		{"a lease that is gone", stale, down, false, model.Failed},
	} {
		for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill} {
			r := &Rebuild{bytesCopied: 300, opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: t.TempDir()}, Peers: c.donor}}, log: slog.New(slog.DiscardHandler),
				journal: journal.Journal{Step: state.StepStage, CopyInfo: journal.CopyInfo{Record: model.Record{Donor: "db3", Trigger: trigger}}}}
			err := fmt.Errorf("copy from the donor: %w", c.err)
			if err = r.attributeToDonor(t.Context(), err); !errors.Is(err, c.err) {
				t.Errorf("%s: %v", c.name, err)
			}
			r.recordOutcome(err)
			ends := c.ends
			if trigger == state.TriggerDrill && !c.passes {
				ends = model.Failed
			}
			if rec := r.journal.Record; rec.Outcome != ends || rec.DonorFaultTransient != c.passes || c.passes && (!rec.NotAttempted || rec.DonorFault == "") {
				t.Errorf("%s, %s: %+v", c.name, trigger, rec)
			}
		}
	}
}

func TestCloneErrorsAreAttributedToTheDonorByCause(t *testing.T) {
	says := func(text string) error { return fmt.Errorf("stage: %w", &transfer.DonorError{Text: text}) }
	for _, c := range []struct {
		err    error
		donors bool
	}{
		{&donorError{errors.New("it lacks a schema"), false}, true},
		{says("mariadb-backup: exit status 1: Was only able to copy log from 1 to 2"), true},
		{says("mariadb-backup: exit status 1: [00] FATAL ERROR: Can't open datafile s0/t1"), false},
		{says("mbstream: out-of-order chunk: real offset = 0"), false},
		{&transfer.DonorError{Text: model.ErrTokenStale.Error(), Blameless: true}, false},
		{errors.New("no space left on device"), false},
		{nil, false},
	} {
		r := &Rebuild{opts: &Options{Leases: &fakeCluster{}, Options: preflight.Options{Peers: fixedPeer{state: model.PeerState{Observation: state.Observation{Reachable: true}}}}}}
		if _, got := errors.AsType[*donorError](r.attributeToDonor(t.Context(), c.err)); got != c.donors {
			t.Errorf("%v: the donor's fault: %t", c.err, got)
		}
	}
}
