package schemadiff

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// ErrantDetectorOptions configures an [ErrantDetector].
type ErrantDetectorOptions struct {
	Node            string
	Interval        func() time.Duration // between checks while nothing changes; 0: none
	MaxReportAge    time.Duration
	DataID          func() string // changes when a rebuild replaces the data
	Cluster         model.Cluster
	LastObservation func() state.Observation
	RejoinTarget    func() string // the primary that the node has yet to be repointed to, if any
	// Find returns the transactions that this node has and its primary lacks. known is its previous result.
	Find   func(ctx context.Context, v state.View, known model.ErrantTransactions) (model.ErrantTransactions, error)
	Logger *slog.Logger
}

// ErrantDetector finds the errant transactions of a replica whose replication works. It checks when the source changes,
// when the replica commits a transaction itself, and periodically.
type ErrantDetector struct {
	opts            ErrantDetectorOptions
	checkedTopology topologyKey // at the last check
	nextCheck       time.Time   // of the next periodic check; zero if there is none
	ownGTIDs        string      // what the server had committed itself at the last check

	mu            sync.Mutex
	found         model.ErrantTransactions
	foundTopology topologyKey
	since         state.Stamp
}

// topologyKey identifies a server's data and source.
type topologyKey struct{ data, source, primary string }

// NewErrantDetector returns an ErrantDetector, or an error if an option is missing.
func NewErrantDetector(opts ErrantDetectorOptions) (*ErrantDetector, error) {
	if opts.Node == "" || opts.Interval == nil || opts.DataID == nil || opts.Cluster == nil || opts.LastObservation == nil || opts.RejoinTarget == nil || opts.Find == nil || opts.Logger == nil {
		return nil, errors.New("errant transaction check: a required dependency is missing")
	}
	return &ErrantDetector{opts: opts}, nil
}

const (
	topologyPollInterval  = 5 * time.Second // reading the node's source costs nothing
	errantRecheckInterval = time.Minute     // after errant transactions were found, or the check failed
)

// Run checks for errant transactions until ctx is cancelled.
func (d *ErrantDetector) Run(ctx context.Context) error {
	for retry.Wait(ctx, topologyPollInterval) == nil {
		if err := d.check(ctx); err != nil && ctx.Err() == nil {
			d.opts.Logger.Debug("cannot check for errant transactions", "error", err)
		}
	}
	return nil
}

// check searches for this replica's errant transactions if a search is needed, and stores the result. A search is
// needed when the datadir, the source or the primary has changed, or the periodic check is due. It is also needed when
// this server has written a new GTID of its own, and no errant transactions are known yet. On the primary, check only
// clears the stored result.
func (d *ErrantDetector) check(ctx context.Context) error {
	view := d.opts.Cluster.View()
	obs := d.opts.LastObservation()
	role := state.RoleOf(view, d.opts.Node, d.opts.MaxReportAge)
	if role.Role == state.RolePrimary {
		d.Reset()
		d.checkedTopology = topologyKey{}
		return nil
	}

	topology := topologyKey{data: d.opts.DataID(), primary: d.opts.RejoinTarget()}
	if topology.primary == "" {
		source := obs.Source()
		if role.Role != state.RoleReplica || source == nil ||
			source.Receiver.Running != state.ThreadRunning || source.Applier.Running != state.ThreadRunning {
			return nil // the last result stays
		}
		topology.source = source.UUID + " " + source.Address()
		topology.primary = role.Primary
	}

	d.mu.Lock()
	known := d.found
	d.mu.Unlock()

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
	found, err := d.opts.Find(ctx, view, known)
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
	d.mu.Lock()
	defer d.mu.Unlock()

	if found.GTIDs != d.found.GTIDs {
		d.since = state.StampOf(time.Now())
		if found.DataCondition(topology.primary, d.since) != nil {
			d.opts.Logger.Warn("this node has errant transactions", "primary", topology.primary, "gtids", found.GTIDs, "what", found.Changes)
		}
	}
	d.found = found
	d.foundTopology = topology
}

// Reset forgets the errant transactions that the last check found. Call it after a rebuild has changed the server's
// data.
func (d *ErrantDetector) Reset() { d.record(topologyKey{}, model.ErrantTransactions{}) }

// DataCondition returns a health condition that reports the errant transactions found by the last check. It is nil if
// there are none, if they change no data, or if the datadir has been replaced since.
func (d *ErrantDetector) DataCondition() *state.Condition {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.foundTopology.data != d.opts.DataID() {
		return nil
	}
	return d.found.DataCondition(d.foundTopology.primary, d.since)
}
