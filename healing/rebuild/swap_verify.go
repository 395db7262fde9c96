package rebuild

import (
	"context"
	"fmt"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// fetchingStalls is for how many times verify.stall a replica that applies
// nothing may live on what it fetches.
const fetchingStalls = 10

// catchUpProgress is how a new replica gets on.
type catchUpProgress struct {
	stall             time.Duration
	executed, fetched string // as last seen while both threads ran
	moves             int    // of executed, without a break
	applied, at       time.Time
}

// look takes in an observation. What is fetched counts as well, because a long
// transaction is applied while more comes in, but not without end.
func (a *catchUpProgress) look(obs state.Observation, now time.Time) {
	if both, _ := runs(obs); !both {
		a.executed, a.moves = "", 0
		return
	}
	if a.executed != "" && obs.Executed != a.executed {
		a.moves, a.applied, a.at = a.moves+1, now, now
	}
	fetched := obs.Source().Retrieved
	if fetched != a.fetched && now.Sub(a.applied) <= fetchingStalls*a.stall {
		a.at = now
	}
	a.executed, a.fetched = obs.Executed, fetched
}

// wait is for a source that is out of reach: nothing is expected of the replica then.
func (a *catchUpProgress) wait(now time.Time) { a.applied, a.at = now, now }

// leaveOut is for a time that was spent on the way to the source: a receiver that is
// had connect anew may first hang for as long as a replica may stall.
func (a *catchUpProgress) leaveOut(d time.Duration) { a.applied, a.at = a.applied.Add(d), a.at.Add(d) }

func (a *catchUpProgress) stalled(now time.Time) bool { return now.Sub(a.at) > a.stall }

// runs says whether both threads run, and else in words what they do.
func runs(obs state.Observation) (bool, string) {
	src := obs.Source()
	if !obs.Reachable || src == nil {
		return false, fmt.Sprintf("%d replication sources %s", len(obs.Sources), obs.Err)
	}
	threads := fmt.Sprintf("I/O thread %s, SQL thread %s: %s%s", src.Receiver.Running, src.Applier.Running, src.Receiver.Message, src.Applier.Message)
	return src.Receiver.Running == state.ThreadRunning && src.Applier.Running == state.ThreadRunning, threads
}

// verify proves that the new copy replicates: both threads run and GTIDs
// advance, or nothing is left to fetch; identity and ownership are right, and
// it has no transaction of its own. Then clients are let in.
func (r *Rebuild) verify(ctx context.Context) error {
	if err := r.replicates(ctx); err != nil {
		return err
	}
	persisted, offline, err := r.openAs()
	if err != nil {
		return err
	}
	err = r.insist(ctx, r.o.VerifyStall, func() error {
		if err := r.identity(ctx); err != nil {
			return err
		}
		return r.o.Server.BringOnline(ctx, persisted, offline)
	})
	if err != nil {
		return err
	}
	if err := statedir.Remove(mysqld.OfflineMarkerPath(r.o.StateDir)); err != nil {
		return err
	}
	return r.note((*journal.Journal).EndDowntime)
}

// provingMoves is how often the set must have grown while both threads ran:
// parallel workers apply a little before they fail again.
const provingMoves = 2

// repairedFor is how long a repaired replica that is behind is watched: there may be more
// that it stops at.
const repairedFor = 20 * time.Second

// replicates waits for progress; it fails after verify.stall without any.
func (r *Rebuild) replicates(ctx context.Context) error {
	primary, err := r.presentPrimary(ctx)
	if err != nil {
		return err
	}
	target := primary.Observation.Executed
	began := time.Now()
	catchesUp := func(since time.Time) bool { return r.j.At(state.StepRepair) && time.Since(since) < repairedFor }
	seen, way := catchUpProgress{stall: r.o.VerifyStall, applied: time.Now(), at: time.Now()}, newLink(r.cutLately())
	defer r.waitFor("", "")
	for {
		obs := r.o.Server.Observe(ctx)
		both, threads := runs(obs)
		if seen.look(obs, time.Now()); both {
			left, err := r.o.Server.GTIDSubtract(ctx, target, obs.Executed)
			if err == nil && (left == "" || seen.moves >= provingMoves && !catchesUp(began)) {
				return nil
			}
		}
		if src := obs.Source(); r.j.At(state.StepRepair) && src != nil && src.Applier.Running == state.ThreadStopped && src.Applier.Errno != 0 {
			return &mysql.ApplierError{Reason: threads}
		}
		looked := time.Now()
		if r.cutOff(ctx, way, obs) {
			seen.wait(time.Now())
		}
		seen.leaveOut(time.Since(looked))
		if seen.stalled(time.Now()) {
			return fmt.Errorf("no progress within %s: %s", r.o.VerifyStall, threads)
		}
		if err := r.pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// primaryInTime asks the present primary, for as long as a stalled replica
// would be waited for.
func (r *Rebuild) primaryInTime(ctx context.Context) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, r.o.VerifyStall)
	defer cancel()
	return r.presentPrimary(ctx)
}

// identity: the server_uuid is the one it had or was given, it is closed to writers, and
// it has nothing that the primary lacks.
func (r *Rebuild) identity(ctx context.Context) error {
	obs := r.observe(ctx, r.o.VerifyStall)
	switch {
	case !obs.Reachable:
		return fmt.Errorf("the new server is unreachable: %s", obs.Err)
	case obs.ServerUUID != r.j.RebuiltUUID():
		return fmt.Errorf("server_uuid is %s, expected %s", obs.ServerUUID, r.j.RebuiltUUID())
	case obs.Writable():
		return fmt.Errorf("%w: it is writable", errTaken)
	}
	if err := r.owned(); err != nil {
		return err
	}
	primary, err := r.presentPrimary(ctx)
	if err != nil {
		return err
	}
	patience := max(r.o.Policy().ErrantConfirm, time.Second)
	own := &gtids.ErrantCheck{Set: obs.Executed, ServerID: obs.ServerID}
	gtids.FindErrant(ctx, r.o.Server, []*gtids.ErrantCheck{own}, primary.Observation, patience, r.primaryInTime)
	if own.Err == nil && own.Errant != "" {
		return fmt.Errorf("the new server has errant transactions: %s", own.Errant)
	}
	return own.Err
}

// sourceConnection is the way from the new server to its source, while that is verified.
type sourceConnection struct {
	looked time.Time
	cut    bool
	anew   time.Time     // when its receiver was last had connect anew, or began to
	pace   time.Duration // until that is done again
}

// A receiver that does not get through is started again at first after anewPace, then
// after twice as long each time: its own retries are a minute apart, and end, but a
// login may be slow, as where the primary looks up names in vain.
const (
	anewPace    = 10 * time.Second
	anewPaceMax = 80 * time.Second
)

func newLink(cut bool) *sourceConnection {
	return &sourceConnection{looked: time.Now(), cut: cut, anew: time.Now(), pace: anewPace}
}

// cutOff says that the primary is out of reach. Once it is back, the receiver is had
// connect anew: it may have given up, or hang in a connection that is dead.
func (r *Rebuild) cutOff(ctx context.Context, l *sourceConnection, obs state.Observation) bool {
	if time.Since(l.looked) < lookPace {
		return l.cut
	}
	l.looked = time.Now()
	_, err := r.findPrimary(ctx)
	if err != nil {
		l.cut = true
		r.waitFor("primary unavailable: "+err.Error(), "")
		return true
	}
	if l.cut || state.Disconnected(obs) && time.Since(l.anew) >= l.pace {
		l.anew, l.pace = time.Now(), min(2*l.pace, anewPaceMax)
		r.log.Info("restarting the I/O thread")
		if err := r.o.Server.Reconnect(ctx); err != nil {
			r.log.Warn("cannot restart the I/O thread", "error", err)
		}
	}
	l.cut = false
	r.waitFor("", "")
	return false
}
