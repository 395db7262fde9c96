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

// StraysOptions is what Strays needs.
type StraysOptions struct {
	Node    string
	Every   func() time.Duration // between two looks at a replica that has none; 0: only after a change of its source
	Fresh   time.Duration
	Data    func() string // tells this node's data from those that a rebuild brings
	Cluster model.Cluster
	Seen    func() state.Observation // the last look at this node's server
	Joins   func() string            // the primary that it is to follow, and does not yet; empty: none
	// Find is what this node has and its primary lacks, and what was known of that.
	Find   func(ctx context.Context, v state.View, known model.Strays) (model.Strays, error)
	Logger *slog.Logger
}

// Strays looks for transactions that only this replica has, while it replicates: a former
// primary that was attached to the new one may have some, and nothing else shows them until
// it is to be rebuilt.
type Strays struct {
	o      StraysOptions
	looked place     // where it stood at the last look
	next   time.Time // when it is looked again, though it stands there still

	mu    sync.Mutex
	found model.Strays
	at    place
	since state.Stamp
}

// place is whom a server follows, and with which data.
type place struct{ data, source, primary string }

// NewStrays checks the options.
func NewStrays(o StraysOptions) (*Strays, error) {
	if o.Node == "" || o.Every == nil || o.Data == nil || o.Cluster == nil || o.Seen == nil || o.Joins == nil || o.Find == nil || o.Logger == nil {
		return nil, errors.New("errant transaction check: a required dependency is missing")
	}
	return &Strays{o: o}, nil
}

const (
	placePace  = 5 * time.Second // between looks at whom it follows, which cost nothing
	strayPause = time.Minute     // until what was found, or was not to be known, is asked again
)

// Run looks until ctx ends.
func (s *Strays) Run(ctx context.Context) error {
	for retry.Wait(ctx, placePace) == nil {
		if err := s.look(ctx); err != nil && ctx.Err() == nil {
			s.o.Logger.Debug("cannot check for errant transactions", "error", err)
		}
	}
	return nil
}

func (s *Strays) look(ctx context.Context) error {
	view, obs := s.o.Cluster.View(), s.o.Seen()
	role, src := state.RoleOf(view, s.o.Node, s.o.Fresh), obs.Source()
	if role.Role == state.RolePrimary {
		s.tell(place{}, model.Strays{})
		s.looked = place{}
		return nil
	}
	at := place{s.o.Data(), "", s.o.Joins()}
	if at.primary == "" {
		if role.Role != state.RoleReplica || src == nil || src.Receiver.Running != state.ThreadRunning || src.Applier.Running != state.ThreadRunning {
			return nil // it cannot be told now, and what was found stands
		}
		at.source, at.primary = src.UUID+" "+src.Address(), role.Primary
	}
	if at == s.looked && (s.next.IsZero() || time.Now().Before(s.next)) {
		return nil
	}
	s.mu.Lock()
	known := s.found
	s.mu.Unlock()
	if at != s.looked {
		known = model.Strays{}
	}
	found, err := s.o.Find(ctx, view, known)
	s.looked, s.next = at, time.Time{}
	if err != nil || found.GTIDs != "" {
		s.next = time.Now().Add(strayPause)
	} else if every := s.o.Every(); every > 0 {
		s.next = time.Now().Add(every)
	}
	if err == nil {
		s.tell(at, found)
	}
	return err
}

func (s *Strays) tell(at place, found model.Strays) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if found.GTIDs != s.found.GTIDs {
		s.since = state.StampOf(time.Now())
	}
	if found.GTIDs != s.found.GTIDs && found.Doubt(at.primary, s.since) != nil {
		s.o.Logger.Warn("this node has errant transactions", "primary", at.primary, "gtids", found.GTIDs, "what", found.What)
	}
	s.found, s.at = found, at
}

// Forget is for a server that a rebuild has made another one: it is looked at again.
func (s *Strays) Forget() { s.tell(place{}, model.Strays{}) }

// Doubt is what the last look found, nil for nothing, or nothing with data.
func (s *Strays) Doubt() *state.Condition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at.data != s.o.Data() {
		return nil
	}
	return s.found.Doubt(s.at.primary, s.since)
}
