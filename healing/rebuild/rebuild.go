package rebuild

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/secret"
	"resilver/healing/archive"
	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/method"
	"resilver/healing/mysqld"
	"resilver/healing/place"
	"resilver/healing/service"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// Rebuild is one run through the twelve steps.
type Rebuild struct {
	o      *Options
	survey *survey.Survey
	life   context.Context // ends with the process's will to go on
	left   journal.Next    // what an earlier process has left to do; empty: this one began it

	lease  watchdog.Lease  // nil until it is granted or adopted
	ctx    context.Context // of the copying steps: ends with an operator's cancel, or the process
	cancel context.CancelCauseFunc
	manual bool
	from   string
	only   string // the method that was asked for, and no other
	// repairs says that single rows are repaired first, and repaired that this was enough.
	repairs, repaired bool
	already           bool // see watchdog.Decision
	log               *slog.Logger

	// What the steps hand on in memory. What a later process needs is in the journal.
	place      datadir.Place
	process    *service.Process
	closed     mysqld.Closed // the live server, closed by stop
	password   secret.Secret
	extensions replica.Extensions   // what schema mysql says of this node alone
	set        replica.SourceConfig // how preflight found it to replicate; attach may use another account
	locks      place.Locks          // on the old and the new data
	fitness    method.Facts         // of this server, for the methods
	staged     method.Copy          // with what was reported of it
	brought    []string             // what the copy was given of the live datadir
	paths      map[string]string    // the live server's variables that name places on disk
	donor      state.Observation
	after      string              // what the donor had executed after the copy; empty: it has not said yet
	donated    string              // what the donor had executed after the copy, where the copy's position leaves out what it wrote itself
	facts      watchdog.Facts      // that preflight went by
	trail      archive.Trail       // of the live server, as it was last looked at
	clock      clock               // of the step's deadline
	archived   archive.Manifest    // the transactions that only this node has, and the archive too
	spared     spared              // the transactions that only this node has, and that are without data
	leaves     datadir.Served      // the live server, as the rules of stop saw it last
	replica    string              // after a rollback: what its replication does
	first      *watchdog.Structure // what the primary held before the copy; nil: it was not told

	cut atomic.Pointer[time.Time] // when the cluster was last out of reach; nil: never

	mu    sync.Mutex
	waits string // what for; empty: it gets on
	cure  string // what ends that; empty: it passes by itself
	past  bool   // past the point where it can be cancelled
	j     journal.Journal
	bytes int64
	total int64
	rate  meter
}

// New is what an order asks for.
func New(o *Options, s *survey.Survey, order watchdog.Order) (*Rebuild, error) {
	if (order.WipeFirst || order.Provision) && order.Trigger != state.TriggerManual || order.WipeFirst && order.Provision {
		return nil, errors.New("only an operator's rebuild may wipe first, or else provision")
	}
	r := &Rebuild{o: o, survey: s, manual: order.Manual, from: order.From, only: order.Method, repairs: order.Decision.Repairs}
	r.j.Record = watchdog.Record{
		ID: watchdog.NewID(time.Now()), Node: o.Node, Trigger: order.Trigger, By: order.By, Cause: order.Cause,
		Donor: order.Decision.Donor, Method: order.Decision.Method, Guards: order.Decision.Guards,
	}
	if why := order.Decision.Copies; why != "" {
		r.j.Record.Repaired = &watchdog.Repaired{Tables: []string{}, GaveUp: why}
	}
	r.j.Rejoin, r.j.Archives = order.Rejoin, order.Archive
	if order.Decision.Rewinds {
		r.j.Rewind = &journal.Rewind{}
	}
	r.j.Override, r.j.Primary, r.j.WipeFirst, r.j.Provision = order.Override, order.Primary, order.WipeFirst, order.Provision
	if order.Into != "" {
		into, err := datadir.RefOf(order.Into)
		if err != nil {
			return nil, fmt.Errorf("look at the directory for backups: %w", err)
		}
		r.j.Into = into
	}
	return r, nil
}

// Record is the rebuild as history has it, once it has ended.
func (r *Rebuild) Record() watchdog.Record { return r.j.Record }

// ID is the name of the rebuild.
func (r *Rebuild) ID() string { return r.j.Record.ID }

// Bind ties the rebuild to the process's will to go on.
func (r *Rebuild) Bind(life context.Context) {
	r.life = life
	r.log = r.o.Logger.With("rebuild", r.ID())
	r.ctx, r.cancel = context.WithCancelCause(life)
}

// Acquire takes the lease.
func (r *Rebuild) Acquire(ctx context.Context) error {
	if left, err := journal.Load(r.o.StateDir); err != nil || left != nil {
		return errors.Join(err, &watchdog.Refusal{Guard: "lease", Reason: "an earlier rebuild of this node has not ended: see its journal in state_dir"})
	}
	lease, err := r.o.Leases.Acquire(ctx, r.request())
	if err != nil {
		return fmt.Errorf("acquire the lease: %w", err)
	}
	r.hold(lease)
	return nil
}

// note changes the journal and syncs it before anything else happens.
func (r *Rebuild) note(change func(*journal.Journal)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.j)
	return r.j.Save(r.o.StateDir, time.Now())
}

// hold takes up the lease.
func (r *Rebuild) hold(lease watchdog.Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lease = lease
	r.j.Token, r.j.ClusterID = lease.Token(), lease.ClusterID()
	r.j.Record.Token = lease.Token()
	if r.j.Record.Started.IsZero() {
		r.j.Record.Started = state.StampOf(time.Now())
	}
}

// Cancel gives the copy up at an operator's word.
func (r *Rebuild) Cancel(by string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.past {
		return &watchdog.Refusal{Guard: "step", Reason: fmt.Sprintf("rebuild %s is in %s: past the point where it can be cancelled, it goes on or back by itself", r.j.Record.ID, r.j.Step)}
	}
	r.cancel(fmt.Errorf("%w by %s", errCancelled, by))
	return nil
}

// overridden says that an operator lets this guard fail.
func (r *Rebuild) overridden(guard string) bool {
	if r.mode().empty && guard == "no-replicas-attached" {
		return false // guard provision, which cannot be overridden, stands for it
	}
	return slices.Contains(r.j.Override, guard)
}
