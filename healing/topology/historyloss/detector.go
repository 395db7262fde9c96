package historyloss

import (
	"cmp"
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
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// unrecoverableAfter is how long all other nodes must report that they lack the primary's lost
// transactions before the primary considers them unrecoverable and clears the loss.
const unrecoverableAfter = 2 * time.Minute

// Options configures a Detector.
type Options struct {
	Files        *statedir.Dir
	Node         string
	Interval     time.Duration // between checks
	MaxReportAge time.Duration // older gossip reports are stale
	// Policy sets how long a new primary may lack transactions before that counts as a loss, and
	// whether a rebuild archives such transactions. If it does, no operator has to decide.
	Policy   func() policy.Policy
	LastSeen mysqld.LastSeenReader // of this node's server
	Server   Server
	Binlogs  rowlog.Server // decrypts this node's binary logs; if it is nil, encrypted ones are not compared
	Cluster  model.Cluster
	Leases   interface{ State() model.ConsensusState }
	Peers    model.Peers
	// Origin asks a node for the original timestamp of a transaction in its binary logs.
	Origin func(ctx context.Context, node, gtid string) (model.TransactionOrigin, error)
	Logger *slog.Logger
}

// Server is this node's mysqld.
type Server interface {
	ExecutedGTIDs(ctx context.Context) (string, error)
}

// Detector saves the primary's GTID set in state_dir/witness.json and detects a primary that lacks
// part of it. That happens if its binary logs are reset, it is restored from a backup, it loses its
// last commits in a crash, or a lagging replica is promoted. Replication may then continue without an
// error and skip the new transactions that reuse old GTIDs.
//
// A loss goes undetected if the primary keeps its binary logs and writes as many transactions as it
// lost before the next check.
type Detector struct {
	opts      Options
	file      *statedir.File[persistentState] // lags behind state; see update
	startedAt time.Time
	// committedAt is loggedCommitTime, except in tests.
	committedAt func(ctx context.Context, local mysqld.LastSeen, gtid string) (int64, error)

	// Only Run's goroutine writes these fields, so it reads them without the lock.
	mu           sync.Mutex
	state        persistentState
	primary      string // name of the current primary
	lastWritable model.LastWritable
	// fromLastProbe means that lastWritable is the previous sidecar process's last probe, and has no epoch yet.
	fromLastProbe bool
	compareError  string // see noteCompareError

	comparedAt     time.Time // last comparison of GTID sets
	noHoldersSince time.Time // since when no other node has had what this primary lost
	dataChangedAt  time.Time // when this process saw the data replaced
	savedAt        time.Time // last write of witness.json
	differsSince   time.Time // when a new primary was first seen to lack transactions
	localRun       state.Run // the mysqld from which state.LocalExecuted was read

	// The state of detectReusedGTIDs.
	originScope    historyScope  // what the last check applied to
	originVerified bool          // that check found no difference
	originRetryAt  time.Time     // otherwise, when to repeat it
	originBackoff  time.Duration // the delay after that retry
}

// New returns a Detector that continues from the saved state.
func New(opts Options) (*Detector, error) {
	missingSetting := opts.Files == nil || opts.Node == "" || opts.Interval <= 0
	missingDependency := opts.LastSeen == nil || opts.Server == nil || opts.Cluster == nil ||
		opts.Leases == nil || opts.Peers == nil || opts.Origin == nil || opts.Logger == nil
	if missingSetting || missingDependency {
		return nil, errors.New("historyloss: a required dependency is missing")
	}

	file := statedir.Open[persistentState](opts.Files, statedir.HistoryFile)
	saved := loadState(file, opts.Logger)
	d := &Detector{opts: opts, file: file, startedAt: time.Now(), state: saved, lastWritable: saved.LastWritable}
	d.committedAt = d.loggedCommitTime
	if last, err := opts.LastSeen.LastSeen(); err == nil && last.Observation.Writable() && last.Observation.At.After(saved.LastWritable.At.Time) {
		d.lastWritable, d.fromLastProbe = lastWritableOf(last.Observation), true
	}
	return d, nil
}

// Run periodically checks whether the primary has lost transactions, until ctx ends.
func (d *Detector) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(d.opts.Interval)) == nil {
		if err := d.check(ctx); err != nil && ctx.Err() == nil {
			d.opts.Logger.Debug("cannot check the primary's GTID history", "error", err)
		}
	}

	if err := d.saveLastWritable(); err != nil {
		d.opts.Logger.Warn("cannot save the primary's last GTIDs", "error", err)
	}
	return nil
}

// DataCondition returns a condition for this node's status if the node may have transactions that a primary has lost.
// It returns nil if no such loss is recorded for the current datadir.
func (d *Detector) DataCondition() *state.Condition {
	d.mu.Lock()
	defer d.mu.Unlock()

	if loss := d.state.loss(); loss != nil {
		return loss.DataCondition(d.primary)
	}
	return nil
}

// DataID identifies this node's current data. A rebuild changes it.
func (d *Detector) DataID() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state.DataID
}

// check looks once for transactions that the primary has lost, and applies the operator's decisions about them
// (`resilver accept`). It does nothing if the ID of the data in this node's datadir is unknown. Its last step,
// checkPrimary, needs this node to replicate from a writable primary. The other steps do not.
func (d *Detector) check(ctx context.Context) error {
	local, err := d.opts.LastSeen.LastSeen()
	if err != nil || local.Datadir == "" {
		return err
	}
	if !d.trackDataID(local) {
		return nil
	}

	view := d.opts.Cluster.View()
	return errors.Join(
		d.trackLastWritable(view, local.Observation),
		d.applyDiscards(ctx, local, view.Nodes[d.opts.Node].Log),
		d.withdrawDiscardIfWritten(local.Observation),
		d.trackContested(ctx, view, local),
		d.checkPrimary(ctx, view, local),
	)
}

// checkPrimary checks once whether the primary has lost transactions, and records such a loss or clears one that was
// resolved. It applies a new `resilver accept` (the operator's choice of a source of truth) last, because that choice
// may cover a loss that this node detects only now.
func (d *Detector) checkPrimary(ctx context.Context, view state.View, local mysqld.LastSeen) (err error) {
	primaryName := state.RoleOf(view, d.opts.Node, d.opts.MaxReportAge).Primary
	primary, known := view.Nodes[primaryName]
	if !known || !primary.Fresh(d.opts.MaxReportAge) || !primary.Reachable {
		return nil
	}

	d.mu.Lock()
	d.primary = primaryName
	d.mu.Unlock()

	localBinlog := view.Nodes[d.opts.Node].Log
	if primaryName == d.opts.Node {
		if err := errors.Join(d.trackReportedLoss(view), d.clearRepairMarkerIfAccepted(local.Datadir)); err != nil {
			return err
		}
	}

	if recorded := d.state.loss(); recorded != nil {
		if err := d.clearLossIfReset(ctx, recorded, localBinlog); err != nil {
			return err
		}
		return d.applyAcceptance(ctx, local)
	}

	if !d.describesCurrentData(local.Observation) {
		return nil
	}

	loss := d.detectReusedGTIDs(ctx, primary, local)
	if loss == nil {
		var conclusive bool
		loss, conclusive, err = d.compareWithBaseline(ctx, primary, local.Observation, localBinlog)
		if err != nil || !conclusive {
			return err
		}
	}

	if loss != nil {
		d.opts.Logger.Warn("the primary lacks previously committed transactions",
			"primary", primaryName, "what", loss.Description, "lacks", loss.GTIDs)
		if err := d.recordLoss(ctx, loss, localBinlog); err != nil {
			return err
		}
	}
	return d.applyAcceptance(ctx, local)
}

// describesCurrentData reports whether a probe is known to be of the data that is now in the datadir. After a swap, the
// last probe still has the GTIDs and relay logs of the replaced data, although the new server may already answer.
func (d *Detector) describesCurrentData(probe state.Observation) bool {
	return probe.At.After(d.startedAt) && probe.At.After(d.dataChangedAt)
}

// requireServer returns an error if this node's mysqld does not answer a query. The last probe of a server that is down
// may lack transactions, so callers must not save a conclusion from it.
func (d *Detector) requireServer(ctx context.Context) error {
	_, err := d.opts.Server.ExecutedGTIDs(ctx)
	return err
}

// recordLoss saves the finding that the primary has lost transactions. It also saves this node's GTID set and newest
// binary log, from which clearLossIfReset can later tell that this node was reset.
func (d *Detector) recordLoss(ctx context.Context, loss *model.HistoryLoss, localBinlog string) error {
	executed, err := d.opts.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	return d.update(func(s *persistentState) {
		s.Losses[s.DataID] = *loss
		s.LocalExecuted = executed
		s.LocalBinlog = localBinlog
	})
}

// trackReportedLoss runs on the primary, and records that the primary has lost transactions if other nodes report so.
// The primary cannot detect that itself, because its saved GTID history was lost with the transactions. The recorded
// loss matters once another node becomes the primary. It is deleted once all other nodes have been reachable, and none
// has reported it, for the duration unrecoverableAfter.
func (d *Detector) trackReportedLoss(view state.View) error {
	holders, allReachable := d.nodesWithLostTransactions(view)
	loss := d.state.loss()

	lostHere := loss != nil && loss.Primary == d.opts.Node
	noHolders := allReachable && len(holders) == 0
	if !lostHere || !noHolders {
		d.noHoldersSince = time.Time{}
	} else if d.noHoldersSince.IsZero() {
		d.noHoldersSince = time.Now()
	}

	switch {
	case loss == nil && len(holders) > 0:
		return d.update(func(s *persistentState) {
			s.Losses[s.DataID] = model.HistoryLoss{
				Primary:     d.opts.Node,
				Since:       state.StampOf(time.Now()),
				Description: fmt.Sprintf("%s lost transactions that %s may still have", d.opts.Node, strings.Join(holders, " and ")),
			}
		})
	case !d.noHoldersSince.IsZero() && time.Since(d.noHoldersSince) > unrecoverableAfter:
		return d.update(func(s *persistentState) { delete(s.Losses, s.DataID) })
	}
	return nil
}

// nodesWithLostTransactions returns the nodes that report having transactions which this primary has lost. It also
// reports whether all other nodes are reachable.
func (d *Detector) nodesWithLostTransactions(view state.View) (holders []string, allReachable bool) {
	cluster := d.opts.Leases.State()

	allReachable = true
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		// A node with data from before a restore has transactions that this primary lacks on purpose.
		if name == d.opts.Node || cluster.Restore.Replaces(name) {
			continue
		}

		node := view.Nodes[name]
		if !node.Fresh(d.opts.MaxReportAge) || !node.Reachable {
			allReachable = false
		}

		// Ignore a loss from before the last `resilver accept`, which the node may not have seen yet.
		reported := view.StateOf(name, d.opts.Node, d.opts.MaxReportAge).Get(state.HistoryLost)
		if !reported.Since.IsZero() && foundAfter(cluster.Accepted, view, node, reported.Since) {
			holders = append(holders, name)
		}
	}
	return holders, allReachable
}

// foundAfter reports whether a time by the node's clock is later than the decision, which may be nil. It compares ages.
func foundAfter(accepted *model.Acceptance, view state.View, node state.NodeView, found state.Stamp) bool {
	if accepted == nil {
		return true
	}
	source := view.Nodes[accepted.Node]
	if accepted.Position.At.IsZero() || source.Time.IsZero() {
		return found.After(accepted.At.Time)
	}
	resultsFromIt := found.Equal(accepted.At.Time) // see findDiscarded
	return !resultsFromIt && node.AgeOf(found) < source.AgeOf(accepted.Position.At)
}

// clearRepairMarkerIfAccepted removes the marker of an unfinished row repair from the datadir dir, once an operator has
// declared this node the source of truth. A primary has that marker if it was promoted in the middle of a repair.
func (d *Detector) clearRepairMarkerIfAccepted(dir string) error {
	cluster := d.opts.Leases.State()
	accepted := cluster.Accepted
	if accepted == nil || accepted.Node != d.opts.Node {
		return nil
	}
	if accepted.Epoch != 0 && cluster.Primary != nil && !accepted.AppliesTo(cluster.Primary) {
		return nil // this node has been a replica since
	}

	removed, err := datadir.RemoveRepairMarkerBefore(dir, cmp.Or(accepted.Position.At, accepted.At).Time)
	if removed {
		d.opts.Logger.Info("an operator accepted this node's data as authoritative despite an unfinished row repair", "by", accepted.By)
	}
	return err
}

// trackDataID saves the ID of the data in this node's datadir if that ID has changed, as it does in a rebuild. It
// returns false if the ID is unknown or cannot be saved.
func (d *Detector) trackDataID(local mysqld.LastSeen) bool {
	id := local.DataID()
	if id == "" {
		return false
	}
	if id == d.state.DataID {
		return true
	}

	if d.state.DataID != "" {
		d.dataChangedAt = time.Now()
	}
	err := d.update(func(s *persistentState) {
		s.DataID = id
		s.Contested = ""
		s.LocalExecuted = ""
		s.LocalBinlog = ""
	})
	return err == nil
}

// applyAcceptance updates this node's record of transactions that the primary has lost, after a new `resilver accept`.
// With that command an operator declares one node the source of truth. On that node, applyAcceptance deletes the
// record. On any other node, it notes in the record that the transactions may be discarded. The record stays as it is
// if the loss happened after the command, or if this node may have joined after it.
func (d *Detector) applyAcceptance(ctx context.Context, local mysqld.LastSeen) (err error) {
	accepted := d.opts.Leases.State().Accepted
	if accepted == nil || accepted.At == d.state.Accepted {
		return nil
	}

	covered := false
	loss := d.state.loss()
	if loss != nil && !d.mayHaveJoinedAfter(accepted) {
		if covered, err = d.lossPredatesAccept(ctx, loss, accepted); err != nil {
			return err
		}
	}
	if covered && accepted.Node != d.opts.Node && loss.Resolution == "" {
		if err := d.markDiscardable(ctx, loss, accepted, local); err != nil {
			return err
		}
	}

	return d.update(func(s *persistentState) {
		s.Accepted = accepted.At
		s.Primary = primaryObservation{}

		if !covered {
			return
		}
		if accepted.Node == d.opts.Node {
			delete(s.Losses, s.DataID)
			return
		}
		s.Losses[s.DataID] = *loss
	})
}

// clearLossIfReset forgets that another node has lost transactions as the primary, if this node's own GTID history has
// been reset since. Such a reset means that an operator has resolved the loss manually.
func (d *Detector) clearLossIfReset(ctx context.Context, loss *model.HistoryLoss, localBinlog string) error {
	if loss.Primary == d.opts.Node {
		return nil
	}

	binlogReset := binlog.WasReset(d.state.LocalBinlog, localBinlog)
	if !binlogReset && time.Since(d.comparedAt) < compareInterval {
		return nil
	}
	d.comparedAt = time.Now()

	executed, err := d.opts.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	lostLocally, err := gtidset.Lost(d.state.LocalExecuted, executed)
	if err != nil {
		return err
	}
	if lostLocally == "" && !binlogReset {
		return nil
	}

	return d.update(func(s *persistentState) {
		s.Primary = primaryObservation{}
		s.LocalExecuted = executed
		s.LocalBinlog = localBinlog
		delete(s.Losses, s.DataID)
	})
}
