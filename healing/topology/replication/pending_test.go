package replication

import (
	"context"
	"errors"
	"net"
	"reflect"
	"syscall"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"resilver/healing/node/threads"
	"resilver/healing/node/threads/threadstest"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// obstacle makes a source change fail.
type obstacle func(*Remediator, *fakeServer, *model.PeerState)

func statementFails(err error) obstacle {
	return func(_ *Remediator, s *fakeServer, _ *model.PeerState) { s.changeSourceErr = err }
}

func sourceLookupFails(err error) obstacle {
	return func(r *Remediator, _ *fakeServer, _ *model.PeerState) {
		r.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) { return mysql.SourceConfig{}, err }
	}
}

func primaryIsDown(r *Remediator, s *fakeServer, primary *model.PeerState) {
	primary.Observation.Reachable = false
	sourceLookupFails(errors.New("cannot get the primary's address"))(r, s, primary)
}

func hasErrantTransaction(_ *Remediator, s *fakeServer, _ *model.PeerState) {
	s.obs.Executed = modeltest.GTIDs("old:1-5,self:1")
}

// A source change that is dropped halfway leaves the threads stopped, which then looks like an operator's decision.
func TestWhichFailedSourceChangesAreRetried(t *testing.T) {
	for name, c := range map[string]struct {
		obstacle          obstacle
		roleChangeRetries bool
		staysPending      bool
	}{
		"the connection is lost":        {statementFails(mysql.ErrDown), true, true},
		"the statement is killed":       {statementFails(&driver.MySQLError{Number: 1317}), true, true},
		"MariaDB's session is killed":   {statementFails(&driver.MySQLError{Number: 1927}), true, true},
		"the settings cannot be read":   {sourceLookupFails(mysql.ErrDown), true, true},
		"too many connections":          {sourceLookupFails(&driver.MySQLError{Number: 1040}), true, true},
		"the primary is down":           {primaryIsDown, true, true},
		"the primary's port is blocked": {sourceLookupFails(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}), false, true},
		"a statement times out":         {statementFails(mysql.ErrStatementTimeout), false, true},
		"a privilege is missing":        {statementFails(mysql.ErrDenied), false, false},
		"the primary refuses the login": {sourceLookupFails(errors.Join(mysql.ErrLoginRefused, mysql.ErrDown)), false, false},
		"errant transactions":           {hasErrantTransaction, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			remediator, s, primary := newFormerPrimary(t)
			s.changeSourceErr = mysql.ErrDown
			if remediator.Repoint(t.Context(), "db2", model.RepointOptions{}) == nil {
				t.Fatal("the first attempt was not interrupted")
			}
			s.changeSourceErr = nil
			c.obstacle(remediator, s, primary)

			err := remediator.Repoint(t.Context(), "db2", model.RepointOptions{})
			if err == nil || errors.Is(err, model.ErrCausePersists) != c.roleChangeRetries {
				t.Errorf("Repoint returned %v, want a retry: %t", err, c.roleChangeRetries)
			}

			err = remediator.resumePending(t.Context())
			if _, pending := remediator.Threads.Record(threads.Repoint); err == nil || pending != c.staysPending {
				t.Errorf("pending: %t, after %v", pending, err)
			}
		})
	}
}

// A source change resets the channel, configures it, and then sets the filters. A delayed replica that lost its delay in
// between would at once apply the mistake that it is meant to protect against.
func TestInterruptedSourceChangeKeepsTheSettings(t *testing.T) {
	stopped := state.ThreadStatus{Running: state.ThreadStopped}
	original := mysql.SourceConfig{Host: "db2", User: "repl", Channel: "main", Delay: 3600, Filters: make([]mysql.Filter, 1)}
	want := original
	want.User = "other"

	for name, c := range map[string]struct {
		sources []state.SourceStatus
		found   mysql.SourceConfig
	}{
		"after the reset": {found: mysql.SourceConfig{Host: "db2", User: "other"}},
		"before the filters": {
			sources: []state.SourceStatus{{Host: "db2", Receiver: stopped, Applier: stopped}},
			found:   mysql.SourceConfig{Host: "db2", User: "other", Channel: "main", Delay: 3600},
		},
	} {
		t.Run(name, func(t *testing.T) {
			remediator, s, _ := newFormerPrimary(t)
			stateDir := t.TempDir()
			remediator.Threads = threadstest.Owner(s, stateDir)
			remediator.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) { return original, nil }
			s.obs.Sources = []state.SourceStatus{{Host: "db1", Receiver: stopped, Applier: stopped}}
			s.changeSourceErr = mysql.ErrDown
			if remediator.Repoint(t.Context(), "db2", model.RepointOptions{LeaveApplierStopped: true}) == nil {
				t.Fatal("the first attempt was not interrupted")
			}

			s.obs.Sources = c.sources
			remediator.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) { return c.found, nil }
			for _, outcome := range []error{mysql.ErrDown, nil} {
				remediator.Threads = threadstest.Owner(s, stateDir) // the sidecar has restarted
				s.actions, s.changeSourceErr = "", outcome
				if err := remediator.resumePending(t.Context()); !errors.Is(err, outcome) {
					t.Fatalf("got %v, want %v", err, outcome)
				}
				if !reflect.DeepEqual(s.source, want) || s.actions != "repoint{LeaveApplierStopped:true HasErrant:false}" {
					t.Errorf("did %q with %+v", s.actions, s.source)
				}
			}
		})
	}
}

// abandonSourceChange leaves a delayed replica without a source: a repoint is interrupted after it has reset the channel,
// and the retry fails because the login is refused.
func abandonSourceChange(t *testing.T, opts model.RepointOptions) (*Remediator, *fakeServer) {
	t.Helper()
	remediator, s, _ := newFormerPrimary(t)
	stateDir := t.TempDir()
	remediator.Threads = threadstest.Owner(s, stateDir)
	found := mysql.SourceConfig{Host: "db2", User: "repl", Delay: 3600}
	remediator.Source = func(context.Context, *model.PeerState) (mysql.SourceConfig, error) { return found, nil }
	s.obs.Sources = []state.SourceStatus{{Host: "db1"}}
	s.changeSourceErr = mysql.ErrDown
	if remediator.Repoint(t.Context(), "db2", opts) == nil {
		t.Fatal("the first attempt was not interrupted")
	}

	s.obs.Sources, found.Delay = nil, 0
	s.changeSourceErr = mysql.ErrLoginRefused
	for _, want := range []error{mysql.ErrLoginRefused, nil} { // the login is tried only once
		if err := remediator.resumePending(t.Context()); !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
		remediator.Threads = threadstest.Owner(s, stateDir) // the sidecar has restarted
	}
	s.actions, s.changeSourceErr = "", nil
	return remediator, s
}

func TestAbandonedSourceChangeKeepsTheSettings(t *testing.T) {
	remediator, s := abandonSourceChange(t, model.RepointOptions{LeaveApplierStopped: true})
	if err := remediator.ReplicateFrom(t.Context(), "db2"); err != nil || s.source.Delay != 3600 {
		t.Errorf("the delay is %v after %v", s.source.Delay, err)
	}
	if s.actions != "repoint{LeaveApplierStopped:true HasErrant:false}" {
		t.Errorf("did %q, want the SQL thread left stopped", s.actions)
	}
}

func TestAbandonedSourceChangeHoldsNoThread(t *testing.T) {
	remediator, _ := abandonSourceChange(t, model.RepointOptions{})
	if holders := remediator.Threads.Holders(); holders != (state.ThreadHolders{}) {
		t.Errorf("status says: %s", holders.Describe())
	}
}

func TestAbandonedSourceChangeAllowsNoErrantTransactions(t *testing.T) {
	remediator, s := abandonSourceChange(t, model.RepointOptions{KeepErrant: true})
	s.obs.ServerUUID = modeltest.UUID("self")
	s.obs.Executed = modeltest.GTIDs("old:1-5,self:1")
	if err := remediator.ReplicateFrom(t.Context(), "db2"); err == nil {
		t.Error("a server with an errant transaction has become a replica")
	}
}
