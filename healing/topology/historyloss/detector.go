package historyloss

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Options is what a Witness needs.
type Options struct {
	StateDir     string
	Node         string
	Interval     time.Duration // between two looks
	MaxReportAge time.Duration // how old a report may be
	// Policy says how long a difference to a new primary must last, and whether what that
	// lacks is archived where a node that has it is rebuilt: then no operator has to decide.
	Policy   func() policy.Policy
	LastSeen mysqld.LastSeenReader // of this node's server
	Server   GTIDArithmetic
	Cluster  model.Cluster
	Leases   interface{ State() model.LeaseState }
	Peers    model.Peers
	// Origin asks a node when a transaction of its binary logs was made.
	Origin func(ctx context.Context, node, gtid string) (model.TransactionOrigin, error)
	Logger *slog.Logger
}

// GTIDArithmetic counts GTID sets by this node's server.
type GTIDArithmetic interface {
	GTIDSubtract(ctx context.Context, a, b string) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
	ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	// LostGTIDs is what a server no longer has of what it had.
	LostGTIDs(ctx context.Context, was, now string) (string, error)
	Executed(ctx context.Context) (string, error)
}

// Detector remembers, in state_dir/witness.json, what the primary had executed,
// and notices where a primary has less than that: its logs were reset, it was
// restored from a backup, it lost its last second in a crash, or a replica that
// lagged took its place. Replication may go on without an error then, past
// transactions that have the numbers of others.
//
// Not noticed is a primary that writes as much as it has lost before the next look, in the same logs.
type Detector struct {
	opts Options

	mu      sync.Mutex
	state   persistentState
	primary string // the present one

	comparedAt     time.Time // when sets were counted last
	noHoldersSince time.Time // since when no other node has what this primary lost
	savedAt        time.Time // when it was written down last
	differsSince   time.Time // when a difference to a new primary was first seen

	localStartedAt time.Time // the start of the mysqld process from which is.Own was read

	// See detectReusedGTIDs: what was asked for last, whether that is settled, else when it is
	// asked for next, and the pause after that.
	originScope    historyScope
	originVerified bool
	originRetryAt  time.Time
	originBackoff  time.Duration
}

// New begins with what an earlier process kept.
func New(o Options) (*Detector, error) {
	if o.StateDir == "" || o.Node == "" || o.Interval <= 0 || o.LastSeen == nil || o.Server == nil || o.Cluster == nil || o.Leases == nil || o.Peers == nil || o.Origin == nil || o.Logger == nil {
		return nil, errors.New("witness: a required dependency is missing")
	}
	is, err := loadState(o.StateDir)
	if err != nil {
		// As if it had seen nothing: what is seen from now on is remembered.
		o.Logger.Warn("cannot read the primary's saved GTID history; starting a new one", "error", err)
	}
	return &Detector{opts: o, state: is}, nil
}

// Run looks until ctx ends.
func (w *Detector) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(w.opts.Interval)) == nil {
		if err := w.check(ctx); err != nil && ctx.Err() == nil {
			w.opts.Logger.Debug("cannot check the primary's GTID history", "error", err)
		}
	}
	return nil
}

// DataCondition is what follows for this node's data, nil for nothing.
func (w *Detector) DataCondition() *state.Condition {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.state.loss(); l != nil {
		return l.DataCondition(w.primary)
	}
	return nil
}

// DataID tells this node's data from those that a rebuild brings.
func (w *Detector) DataID() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.DataID
}

// check is one look at the primary. An operator's decision is taken up after it:
// it may be about what is only noticed now.
func (w *Detector) check(ctx context.Context) error {
	last, err := w.opts.LastSeen.LastSeen()
	if err != nil || last.Datadir == "" || !w.trackDataID(last) {
		return err
	}
	view := w.opts.Cluster.View()
	name := state.RoleOf(view, w.opts.Node, w.opts.MaxReportAge).Primary
	n, known := view.Nodes[name]
	if !known || !n.Fresh(w.opts.MaxReportAge) || !n.Reachable {
		return nil
	}
	w.mu.Lock()
	w.primary = name
	w.mu.Unlock()
	log := view.Nodes[w.opts.Node].Log
	if name == w.opts.Node {
		if err := errors.Join(w.trackReportedLoss(view), w.clearAcceptedRepair(last.Datadir)); err != nil {
			return err
		}
	}
	if l := w.state.loss(); l != nil {
		if err := w.clearLossIfReset(ctx, l, log); err != nil {
			return err
		}
		return w.applyAcceptance()
	}
	found, judged := w.detectReusedGTIDs(ctx, n, last), true
	if found == nil {
		found, judged, err = w.compare(ctx, n, last.Observation, log)
	}
	if err != nil || !judged {
		return err
	}
	if found != nil {
		w.opts.Logger.Warn("the primary lacks previously committed transactions", "primary", name, "what", found.Description, "lacks", found.GTIDs)
		own, err := w.opts.Server.Executed(ctx)
		if err == nil {
			err = w.update(func(t *persistentState) { t.Losses[t.DataID], t.LocalExecuted, t.LocalBinlog = *found, own, log })
		}
		if err != nil {
			return err
		}
	}
	return w.applyAcceptance()
}

// unrecoverableAfter is how long no node may have what a primary lost before it counts as
// lost.
const unrecoverableAfter = 2 * time.Minute

// trackReportedLoss takes the others' word for what this node, the primary, has lost: its own
// memory went with it. It matters once another node takes its place.
func (w *Detector) trackReportedLoss(view state.View) error {
	var holders []string
	all, decided := true, state.Stamp{}
	if a := w.opts.Leases.State().Accepted; a != nil {
		decided = a.At
	}
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		n := view.Nodes[name]
		if name == w.opts.Node {
			continue
		}
		all = all && n.Fresh(w.opts.MaxReportAge) && n.Reachable
		if view.StateOf(name, w.opts.Node, w.opts.MaxReportAge).Get(state.HistoryLost).Since.After(decided.Time) { // others may not have heard yet
			holders = append(holders, name)
		}
	}
	l := w.state.loss()
	if !all || len(holders) > 0 || l == nil || l.Primary != w.opts.Node {
		w.noHoldersSince = time.Time{}
	} else if w.noHoldersSince.IsZero() {
		w.noHoldersSince = time.Now()
	}
	switch {
	case l == nil && len(holders) > 0:
		return w.update(func(t *persistentState) {
			t.Losses[t.DataID] = model.HistoryLoss{Primary: w.opts.Node, Since: state.StampOf(time.Now()),
				Description: fmt.Sprintf("%s lost transactions that %s may still have", w.opts.Node, strings.Join(holders, " and "))}
		})
	case !w.noHoldersSince.IsZero() && time.Since(w.noHoldersSince) > unrecoverableAfter:
		return w.update(func(t *persistentState) { delete(t.Losses, t.DataID) })
	}
	return nil
}

// clearAcceptedRepair ends the doubt that a repair has left in the data of this node, which was made the
// primary in the middle of it, once an operator has said that they count.
func (w *Detector) clearAcceptedRepair(dir string) error {
	a := w.opts.Leases.State().Accepted
	if a == nil || a.Node != w.opts.Node {
		return nil
	}
	ended, err := datadir.RemoveRepairMarkerBefore(dir, a.At.Time)
	if ended {
		w.opts.Logger.Info("an operator accepted this node's data as authoritative despite an unfinished row repair", "by", a.By)
	}
	return err
}

// trackDataID takes up which data this node has; false where that is not known.
func (w *Detector) trackDataID(last mysqld.LastSeen) bool {
	data := last.DataID()
	if data != "" && data != w.state.DataID {
		return w.update(func(t *persistentState) { t.DataID, t.LocalExecuted, t.LocalBinlog = data, "", "" }) == nil
	}
	return data != ""
}

// applyAcceptance takes up an operator's decision.
func (w *Detector) applyAcceptance() error {
	a := w.opts.Leases.State().Accepted
	if a == nil || a.At == w.state.Accepted {
		return nil
	}
	return w.update(func(t *persistentState) {
		t.Accepted, t.Primary = a.At, primaryObservation{}
		l, lost := t.Losses[t.DataID]
		switch {
		case !lost:
		case a.Node == w.opts.Node:
			delete(t.Losses, t.DataID)
		default:
			l.Resolution = a.String()
			t.Losses[t.DataID] = l
		}
	})
}

// clearLossIfReset forgets a loss of another node where this one's own history was begun
// anew by hand since: it was seen to.
func (w *Detector) clearLossIfReset(ctx context.Context, l *model.HistoryLoss, log string) error {
	anew := binlog.WasReset(w.state.LocalBinlog, log)
	if l.Primary == w.opts.Node || !anew && time.Since(w.comparedAt) < compareInterval {
		return nil
	}
	w.comparedAt = time.Now()
	now, err := w.opts.Server.Executed(ctx)
	if err != nil {
		return err
	}
	gone, err := w.opts.Server.LostGTIDs(ctx, w.state.LocalExecuted, now)
	if err != nil || gone == "" && !anew {
		return err
	}
	return w.update(func(t *persistentState) {
		t.Primary, t.LocalExecuted, t.LocalBinlog = primaryObservation{}, now, log
		delete(t.Losses, t.DataID)
	})
}
