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

// NewErrantDetector checks the options.
func NewErrantDetector(o ErrantDetectorOptions) (*ErrantDetector, error) {
	if o.Node == "" || o.Interval == nil || o.DataID == nil || o.Cluster == nil || o.LastObservation == nil || o.RejoinTarget == nil || o.Find == nil || o.Logger == nil {
		return nil, errors.New("errant transaction check: a required dependency is missing")
	}
	return &ErrantDetector{opts: o}, nil
}

const (
	topologyPollInterval  = 5 * time.Second // between looks at whom it follows, which cost nothing
	errantRecheckInterval = time.Minute     // until what was found, or was not to be known, is asked again
)

// Run looks until ctx ends.
func (s *ErrantDetector) Run(ctx context.Context) error {
	for retry.Wait(ctx, topologyPollInterval) == nil {
		if err := s.check(ctx); err != nil && ctx.Err() == nil {
			s.opts.Logger.Debug("cannot check for errant transactions", "error", err)
		}
	}
	return nil
}

func (s *ErrantDetector) check(ctx context.Context) error {
	view, obs := s.opts.Cluster.View(), s.opts.LastObservation()
	role, src := state.RoleOf(view, s.opts.Node, s.opts.MaxReportAge), obs.Source()
	if role.Role == state.RolePrimary {
		s.record(topologyKey{}, model.ErrantTransactions{})
		s.checkedTopology = topologyKey{}
		return nil
	}
	at := topologyKey{s.opts.DataID(), "", s.opts.RejoinTarget()}
	if at.primary == "" {
		if role.Role != state.RoleReplica || src == nil || src.Receiver.Running != state.ThreadRunning || src.Applier.Running != state.ThreadRunning {
			return nil // it cannot be told now, and what was found stands
		}
		at.source, at.primary = src.UUID+" "+src.Address(), role.Primary
	}
	s.mu.Lock()
	known := s.found
	s.mu.Unlock()

	ownGTIDs := state.WrittenOn(obs.Executed, obs.ServerUUID)
	firstWrite := ownGTIDs != s.ownGTIDs && known.GTIDs == ""
	due := !s.nextCheck.IsZero() && !time.Now().Before(s.nextCheck)
	if at == s.checkedTopology && !due && !firstWrite {
		return nil
	}

	s.ownGTIDs = ownGTIDs
	if at != s.checkedTopology {
		known = model.ErrantTransactions{}
	}
	found, err := s.opts.Find(ctx, view, known)
	s.checkedTopology, s.nextCheck = at, time.Time{}
	if err != nil || found.GTIDs != "" {
		s.nextCheck = time.Now().Add(errantRecheckInterval)
	} else if every := s.opts.Interval(); every > 0 {
		s.nextCheck = time.Now().Add(every)
	}
	if err == nil {
		s.record(at, found)
	}
	return err
}

func (s *ErrantDetector) record(at topologyKey, found model.ErrantTransactions) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if found.GTIDs != s.found.GTIDs {
		s.since = state.StampOf(time.Now())
	}
	if found.GTIDs != s.found.GTIDs && found.DataCondition(at.primary, s.since) != nil {
		s.opts.Logger.Warn("this node has errant transactions", "primary", at.primary, "gtids", found.GTIDs, "what", found.Changes)
	}
	s.found, s.foundTopology = found, at
}

// Reset is for a server that a rebuild has made another one: it is looked at again.
func (s *ErrantDetector) Reset() { s.record(topologyKey{}, model.ErrantTransactions{}) }

// DataCondition is what the last look found, nil for nothing, or nothing with data.
func (s *ErrantDetector) DataCondition() *state.Condition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.foundTopology.data != s.opts.DataID() {
		return nil
	}
	return s.found.DataCondition(s.foundTopology.primary, s.since)
}
