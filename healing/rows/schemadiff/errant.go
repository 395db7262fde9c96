package schemadiff

import (
	"context"
	"log/slog"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// ErrantDetectorOptions configures an [ErrantDetector].
type ErrantDetectorOptions struct {
	Interval func() time.Duration // between checks while nothing changes; 0: none
	DataID   func() string        // changes when a rebuild replaces the data
	Files    *statedir.Dir
	Logger   *slog.Logger
}

// ErrantDetector finds the errant transactions of a replica whose replication works. It checks when the source changes,
// when the replica commits a transaction itself, and periodically.
type ErrantDetector struct {
	opts            ErrantDetectorOptions
	checkedTopology topologyKey // at the last check
	nextCheck       time.Time   // of the next periodic check; zero if there is none
	ownGTIDs        string      // what the server had committed itself at the last check

	polledAt time.Time
	found    *statedir.File[errantFinding]
}

// errantFinding is the content of errant.json. It stays until a check succeeds or the data is changed.
type errantFinding struct {
	DataID       string                   `json:"data"`
	Primary      string                   `json:"primary"`
	Since        state.Stamp              `json:"since"`
	Transactions model.ErrantTransactions `json:"transactions"`
}

// topologyKey identifies a server's data and source.
type topologyKey struct{ data, source, primary string }

// NewErrantDetector returns an ErrantDetector.
func NewErrantDetector(opts ErrantDetectorOptions) *ErrantDetector {
	return &ErrantDetector{opts: opts, polledAt: time.Now(), found: statedir.Open[errantFinding](opts.Files, statedir.ErrantFindingFile)}
}

const (
	topologyPollInterval  = 5 * time.Second // lets a role change settle first
	errantRecheckInterval = time.Minute     // after errant transactions were found, or the check failed
)

// FindErrant returns the transactions that this node has and its primary lacks. known is its previous result.
type FindErrant func(ctx context.Context, v state.View, known model.ErrantTransactions) (model.ErrantTransactions, error)

// Poller returns the poller that checks for errant transactions when that is due.
func (d *ErrantDetector) Poller(find FindErrant) pass.Poller {
	return func(ctx context.Context, r *pass.Result) {
		if time.Since(d.polledAt) < topologyPollInterval {
			return
		}
		if err := d.check(ctx, r, find); err != nil && ctx.Err() == nil {
			d.opts.Logger.Debug("cannot check for errant transactions", "error", err)
		}
		d.polledAt = time.Now()
	}
}

// check searches for this replica's errant transactions if a search is needed, and stores the result. A search is
// needed when the datadir, the source or the primary has changed, or the periodic check is due. It is also needed when
// this server has written a new GTID of its own, and no errant transactions are known yet. On the primary, check only
// clears the stored result.
func (d *ErrantDetector) check(ctx context.Context, r *pass.Result, find FindErrant) error {
	obs, role := &r.Local, r.Role()
	if role.Role == state.RolePrimary {
		d.Reset()
		d.checkedTopology = topologyKey{}
		return nil
	}

	topology := topologyKey{data: d.opts.DataID(), primary: r.State.Escalation.RepointTo}
	if topology.primary == "" {
		source := obs.Source()
		if role.Role != state.RoleReplica || source == nil ||
			source.Receiver.Running != state.ThreadRunning || source.Applier.Running != state.ThreadRunning {
			return nil // the last result stays
		}
		topology.source = source.UUID + " " + source.Address()
		topology.primary = role.Primary
	}

	known := d.found.Get().Transactions
	ownGTIDs := state.WrittenOn(obs.Executed, obs.ServerUUID)
	firstWrite := ownGTIDs != d.ownGTIDs && known.GTIDs == ""
	due := !d.nextCheck.IsZero() && !time.Now().Before(d.nextCheck)
	if topology == d.checkedTopology && !due && !firstWrite {
		return nil
	}

	d.ownGTIDs = ownGTIDs
	if topology != d.checkedTopology {
		known = model.ErrantTransactions{}
	}
	found, err := find(ctx, r.View, known)
	d.checkedTopology = topology

	d.nextCheck = time.Time{}
	if err != nil || found.GTIDs != "" {
		d.nextCheck = time.Now().Add(errantRecheckInterval)
	} else if interval := d.opts.Interval(); interval > 0 {
		d.nextCheck = time.Now().Add(interval)
	}

	if err == nil {
		d.record(topology, found)
	}
	return err
}

// record stores the result of a check, and logs a warning for new errant transactions that change data.
func (d *ErrantDetector) record(topology topologyKey, found model.ErrantTransactions) {
	if found.GTIDs == "" {
		d.Reset()
		return
	}

	before := d.found.Get()
	next := errantFinding{DataID: topology.data, Primary: topology.primary, Since: before.Since, Transactions: found}
	if found.GTIDs != before.Transactions.GTIDs {
		next.Since = state.StampOf(time.Now())
		if found.DataCondition(next.Primary, next.Since) != nil {
			d.opts.Logger.Warn("this node has errant transactions", "primary", topology.primary, "gtids", found.GTIDs, "what", found.Changes)
		}
	}
	d.found.Set(next)
}

// Reset forgets the errant transactions that the last check found. Call it after a rebuild has changed the server's
// data.
func (d *ErrantDetector) Reset() { d.found.Set(errantFinding{}) }

// DataCondition returns a health condition that reports the errant transactions found by the last check. It is nil if
// there are none, if they change no data, or if the datadir has been replaced since.
func (d *ErrantDetector) DataCondition() *state.Condition {
	found := d.found.Get()
	if found.DataID != d.opts.DataID() {
		return nil
	}
	return found.Transactions.DataCondition(found.Primary, found.Since)
}
