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

// fetchOnlyStallFactor is for how many times verify.stall a replica that applies
// nothing may live on what it fetches.
const fetchOnlyStallFactor = 10

// catchUpProgress is how a new replica gets on.
type catchUpProgress struct {
	stallTimeout              time.Duration
	executed, fetched         string // as last seen while both threads ran
	advances                  int    // of executed, without a break
	lastApplied, lastProgress time.Time
}

// update takes in an observation. What is fetched counts as well, because a long
// transaction is applied while more comes in, but not without end.
func (a *catchUpProgress) update(obs state.Observation, now time.Time) {
	if both, _ := threadStatus(obs); !both {
		a.executed, a.advances = "", 0
		return
	}
	if a.executed != "" && obs.Executed != a.executed {
		a.advances, a.lastApplied, a.lastProgress = a.advances+1, now, now
	}
	fetched := obs.Source().Retrieved
	if fetched != a.fetched && now.Sub(a.lastApplied) <= fetchOnlyStallFactor*a.stallTimeout {
		a.lastProgress = now
	}
	a.executed, a.fetched = obs.Executed, fetched
}

// resetTimers is for a source that is out of reach: nothing is expected of the replica then.
func (a *catchUpProgress) resetTimers(now time.Time) { a.lastApplied, a.lastProgress = now, now }

// exclude is for a time that was spent on the way to the source: a receiver that is
// had connect anew may first hang for as long as a replica may stall.
func (a *catchUpProgress) exclude(d time.Duration) {
	a.lastApplied, a.lastProgress = a.lastApplied.Add(d), a.lastProgress.Add(d)
}

func (a *catchUpProgress) stalled(now time.Time) bool {
	return now.Sub(a.lastProgress) > a.stallTimeout
}

// threadStatus says whether both threads run, and else in words what they do.
func threadStatus(obs state.Observation) (bool, string) {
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
	if err := r.awaitReplication(ctx); err != nil {
		return err
	}
	persisted, offline, err := r.originalAccess()
	if err != nil {
		return err
	}
	err = r.retryWhileUnavailable(ctx, r.opts.VerifyStall, func() error {
		if err := r.verifyIdentity(ctx); err != nil {
			return err
		}
		return r.opts.Server.BringOnline(ctx, persisted, offline)
	})
	if err != nil {
		return err
	}
	if err := statedir.Remove(mysqld.OfflineMarkerPath(r.opts.StateDir)); err != nil {
		return err
	}
	return r.updateJournal((*journal.Journal).EndDowntime)
}

// requiredAdvances is how often the set must have grown while both threads ran:
// parallel workers apply a little before they fail again.
const requiredAdvances = 2

// repairWatchTime is how long a repaired replica that is behind is watched: there may be more
// that it stops at.
const repairWatchTime = 20 * time.Second

// awaitReplication waits for progress; it fails after verify.stall without any.
func (r *Rebuild) awaitReplication(ctx context.Context) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	target := primary.Observation.Executed
	began := time.Now()
	catchesUp := func(since time.Time) bool {
		return r.journal.At(state.StepRepair) && time.Since(since) < repairWatchTime
	}
	seen, way := catchUpProgress{stallTimeout: r.opts.VerifyStall, lastApplied: time.Now(), lastProgress: time.Now()}, newSourceConnection(r.recentlyPartitioned())
	defer r.setWaiting("", "")
	for {
		obs := r.opts.Server.Observe(ctx)
		both, threads := threadStatus(obs)
		if seen.update(obs, time.Now()); both {
			left, err := r.opts.Server.GTIDSubtract(ctx, target, obs.Executed)
			if err == nil && (left == "" || seen.advances >= requiredAdvances && !catchesUp(began)) {
				return nil
			}
		}
		if src := obs.Source(); r.journal.At(state.StepRepair) && src != nil && src.Applier.Running == state.ThreadStopped && src.Applier.Errno != 0 {
			return &mysql.ApplierError{Reason: threads}
		}
		looked := time.Now()
		if r.pollSourceConnection(ctx, way, obs) {
			seen.resetTimers(time.Now())
		}
		seen.exclude(time.Since(looked))
		if seen.stalled(time.Now()) {
			return fmt.Errorf("no progress within %s: %s", r.opts.VerifyStall, threads)
		}
		if err := r.sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// awaitPrimaryWithTimeout asks the present primary, for as long as a stalled replica
// would be waited for.
func (r *Rebuild) awaitPrimaryWithTimeout(ctx context.Context) (model.PeerState, error) {
	ctx, cancel := context.WithTimeout(ctx, r.opts.VerifyStall)
	defer cancel()
	return r.awaitPrimary(ctx)
}

// verifyIdentity: the server_uuid is the one it had or was given, it is closed to writers, and
// it has nothing that the primary lacks.
func (r *Rebuild) verifyIdentity(ctx context.Context) error {
	obs := r.observe(ctx, r.opts.VerifyStall)
	switch {
	case !obs.Reachable:
		return fmt.Errorf("the new server is unreachable: %s", obs.Err)
	case obs.ServerUUID != r.journal.RebuiltUUID():
		return fmt.Errorf("server_uuid is %s, expected %s", obs.ServerUUID, r.journal.RebuiltUUID())
	case obs.Writable():
		return fmt.Errorf("%w: it is writable", errInUse)
	}
	if err := r.verifyOwnership(); err != nil {
		return err
	}
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	patience := max(r.opts.Policy().ErrantConfirm, time.Second)
	own := &gtids.ErrantCheck{Set: obs.Executed, ServerID: obs.ServerID}
	gtids.FindErrant(ctx, r.opts.Server, []*gtids.ErrantCheck{own}, primary.Observation, patience, r.awaitPrimaryWithTimeout)
	if own.Err == nil && own.Errant != "" {
		return fmt.Errorf("the new server has errant transactions: %s", own.Errant)
	}
	return own.Err
}

// sourceConnection is the way from the new server to its source, while that is verified.
type sourceConnection struct {
	lastPoll          time.Time
	partitioned       bool
	lastReconnect     time.Time     // when its receiver was last had connect anew, or began to
	reconnectInterval time.Duration // until that is done again
}

// A receiver that does not get through is started again at first after minReconnectInterval, then
// after twice as long each time: its own retries are a minute apart, and end, but a
// login may be slow, as where the primary looks up names in vain.
const (
	minReconnectInterval = 10 * time.Second
	maxReconnectInterval = 80 * time.Second
)

func newSourceConnection(cut bool) *sourceConnection {
	return &sourceConnection{lastPoll: time.Now(), partitioned: cut, lastReconnect: time.Now(), reconnectInterval: minReconnectInterval}
}

// pollSourceConnection says that the primary is out of reach. Once it is back, the receiver is had
// connect anew: it may have given up, or hang in a connection that is dead.
func (r *Rebuild) pollSourceConnection(ctx context.Context, l *sourceConnection, obs state.Observation) bool {
	if time.Since(l.lastPoll) < clusterPollInterval {
		return l.partitioned
	}
	l.lastPoll = time.Now()
	_, err := r.findPrimary(ctx)
	if err != nil {
		l.partitioned = true
		r.setWaiting("primary unavailable: "+err.Error(), "")
		return true
	}
	if l.partitioned || state.Disconnected(obs) && time.Since(l.lastReconnect) >= l.reconnectInterval {
		l.lastReconnect, l.reconnectInterval = time.Now(), min(2*l.reconnectInterval, maxReconnectInterval)
		r.log.Info("restarting the I/O thread")
		if err := r.opts.Server.Reconnect(ctx); err != nil {
			r.log.Warn("cannot restart the I/O thread", "error", err)
		}
	}
	l.partitioned = false
	r.setWaiting("", "")
	return false
}
