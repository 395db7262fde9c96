package rebuild

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/mysqld"
	"resilver/watchdog/state"
)

// receives is a new server whose receiver needs so long to log in at its source.
type receives struct {
	mysqld.Server
	login time.Duration
	began time.Time
	anew  int
}

func (s *receives) Reconnect(context.Context) error {
	s.began = time.Now()
	s.anew++
	return nil
}

func (s *receives) state() state.Observation {
	is := state.ThreadConnecting
	if time.Since(s.began) >= s.login {
		is = state.ThreadRunning
	}
	return state.Observation{Reachable: true, Sources: []state.SourceStatus{{Receiver: state.ThreadStatus{Running: is}}}}
}

// TestReceiverGetsTimeToLogIn: one that is started again and again never gets through,
// and a good copy would stay closed. After a cut it is started again at once.
func TestReceiverGetsTimeToLogIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &trio{}
		r := copied(t, n)
		s := &receives{login: 25 * time.Second, began: time.Now()}
		r.o.Server = s
		way := newLink(false)
		for range 120 {
			time.Sleep(time.Second)
			r.cutOff(t.Context(), way, s.state())
		}
		if is := s.state().Sources[0].Receiver.Running; is != state.ThreadRunning {
			t.Errorf("after %d new starts its receiver is %s", s.anew, is)
		}
		before := s.anew
		n.parted.Store(true)
		time.Sleep(time.Minute)
		if !r.cutOff(t.Context(), way, s.state()) {
			t.Error("a cut is not seen")
		}
		n.parted.Store(false)
		time.Sleep(2 * time.Second)
		if r.cutOff(t.Context(), way, s.state()) || s.anew != before+1 {
			t.Errorf("after the cut its receiver was started %d times", s.anew-before)
		}
	})
}

// slow is a new server that hangs in a dead connection, and takes so long to be had
// connect anew; from then on it applies.
type slow struct {
	mysqld.Server
	hangs time.Duration
	since time.Time
}

func (s *slow) Reconnect(context.Context) error {
	time.Sleep(s.hangs)
	s.since = time.Now()
	return nil
}

func (s *slow) Observe(context.Context) state.Observation {
	executed := 0
	if !s.since.IsZero() {
		executed = int(time.Since(s.since).Seconds())
	}
	runs := state.ThreadStatus{Running: state.ThreadRunning}
	return state.Observation{Reachable: true, ReadOnly: true, Executed: fmt.Sprint("s:", executed), Sources: []state.SourceStatus{{Receiver: runs, Applier: runs}}}
}

func (s *slow) GTIDSubtract(context.Context, string, string) (string, error) { return "s:9", nil }

// TestConnectingAnewIsNoStall: a receiver that hangs for longer than verify.stall before
// it connects anew leaves no good copy closed.
func TestConnectingAnewIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := copied(t, &trio{})
		r.o.VerifyStall, r.o.Server = 10*time.Second, &slow{hangs: 12 * time.Second}
		r.cut.Store(new(time.Now()))
		if err := r.replicates(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
