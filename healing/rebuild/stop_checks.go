package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/healing/layout"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// still asks the guards about everybody else once more, and finds the process
// anew: mysqld may have been restarted during the copy, or have died.
func (r *Rebuild) still(ctx context.Context) (dead bool, err error) {
	facts, err := r.guards(ctx, func(g watchdog.Guard) bool { return r.mode().again(g.ID) })
	if err == nil {
		err = r.insist(ctx, subsetPatience, func() error { return r.stillConfigured(ctx, facts.Down != nil) })
	}
	if err == nil {
		err = r.stillLetIn(ctx, facts)
	}
	if err == nil && facts.Down == nil && r.mode().archives { // so that no log is read with the server closed
		err = r.spareFound(ctx, facts, r.o.Server)
	}
	if err == nil {
		err = r.roomForRenames()
	}
	if err != nil {
		return false, err
	}
	if r.process != nil {
		if err := r.process.Close(); err != nil {
			return false, err
		}
		r.process = nil
	}
	if facts.Down != nil {
		last, err := r.o.Last()
		if err == nil {
			err = r.unmoved(last.Paths)
		}
		if err == nil {
			err = r.claim(ctx)
		}
		return true, err
	}
	var paths map[string]string
	err = r.insist(ctx, subsetPatience, func() error {
		paths, err = r.o.Server.Paths(ctx)
		return err
	})
	if err == nil {
		err = r.unmoved(paths)
	}
	if err == nil {
		err = r.claim(ctx)
	}
	if err == nil {
		r.process, err = r.o.Identify(ctx, facts.Self, r.j.PIDFile, paths)
	}
	return false, err
}

// stillLetIn asks guard source-account again, of the very login that attach
// will use: a change of it meanwhile, or the death of a server that had it
// stored, makes no difference.
func (r *Rebuild) stillLetIn(ctx context.Context, facts watchdog.Facts) error {
	if !r.mode().attaches {
		return nil // the old server has its own password
	}
	why, source := "", r.j.Source
	if facts.Down == nil && !r.j.Rejoin {
		why = survey.RefusedReceiver(facts.Self)
	}
	if why == "" {
		source.Password = r.password
		why = r.survey.Refused(ctx, source, facts.Self, facts.Down != nil, true)
	}
	if why != "" {
		return endf(errCancelled, "guard source-account: %s", why)
	}
	return nil
}

// stillConfigured says that the replica's source is configured as preflight
// found it: attach would take back what an operator has changed since. Of a dead
// server that is told by what was read last, without its password; MariaDB
// does not tell its password.
func (r *Rebuild) stillConfigured(ctx context.Context, dead bool) error {
	if m := r.mode(); !m.attaches || m.alone {
		return nil // the old server has its own source, an empty one has none: see stillAlone
	}
	var is replica.SourceConfig
	var err error
	if !dead {
		is, err = r.o.Server.SourceConfig(ctx)
	} else if last, e := r.o.Last(); e != nil || last.Source == nil {
		err = errors.Join(e, replica.ErrNotReplica)
	} else {
		is = *last.Source
	}
	if err != nil {
		return fmt.Errorf("whether its replication was configured anew: %w", err)
	}
	if dead || r.facts.Down != nil {
		is.Password = r.set.Password
	}
	if changes := is.Changes(r.set); len(changes) > 0 {
		return endf(errCancelled, "its replication was configured anew: %s", strings.Join(changes, ", "))
	}
	return nil
}

// unmoved says that the server's places are those that preflight saw: it may
// have been restarted with others, and old logs must not meet the new data.
func (r *Rebuild) unmoved(paths map[string]string) error {
	if what := layout.Moved(r.paths, paths); what != "" {
		return endf(errCancelled, "the server was restarted with another layout: %s", what)
	}
	return nil
}

// unchanged says that the server is what preflight saw: a replica of the same
// source, still broken, no replica attached to it, and the same primary, which
// says so itself.
func (r *Rebuild) unchanged(ctx context.Context) error {
	obs := r.observe(ctx, subsetPatience)
	if !obs.Reachable {
		return fmt.Errorf("this node's mysqld does not answer: %s", obs.Err)
	}
	obs = r.withoutLeft(ctx, obs)
	if r.mode().alone {
		if err := r.stillAlone(ctx, obs); err != nil {
			return err
		}
		return r.samePrimary(ctx)
	}
	if err := r.same(obs); err != nil {
		return err
	}
	if err := r.stillBroken(obs); err != nil {
		return err
	}
	if err := r.stillConfigured(ctx, false); err != nil {
		return err
	}
	return r.samePrimary(ctx)
}

// withoutLeft is obs without the replicas that say themselves, asked now, that they are
// connected to another source, or, being the primary, to none. Who does not answer stays.
func (r *Rebuild) withoutLeft(ctx context.Context, obs state.Observation) state.Observation {
	view := r.o.Cluster.View()
	obs.Attached = slices.DeleteFunc(slices.Clone(obs.Attached), func(uuid string) bool {
		for name, n := range view.Nodes {
			if name != r.o.Node && n.Alive && n.ServerUUID == uuid {
				state, err := survey.AskState(ctx, r.o.Peers, name)
				there := &state.Observation
				promoted := len(there.Sources) == 0 && view.Primary.Names(n)
				return err == nil && there.ServerUUID == uuid && (promoted || there.LeftFor(obs.ServerUUID))
			}
		}
		return false
	})
	return obs
}

// same says that an observation is of the server that preflight saw.
func (r *Rebuild) same(obs state.Observation) error {
	src, was := obs.Source(), r.j.Source
	if r.j.Rejoin { // which is another one then
		was = r.set
	}
	switch {
	case src == nil:
		return fmt.Errorf("this node has %d sources, it had one: was it promoted?", len(obs.Sources))
	case src.Host != was.Host || src.Port != was.Port:
		return fmt.Errorf("its source is %s, it was %s:%d", src.Address(), was.Host, was.Port)
	case obs.ServerUUID != r.j.UUID:
		return errors.New("another server answers on its socket")
	case obs.Writable():
		return errors.New("it is writable: was it promoted?")
	case len(obs.Attached) > 0 && !r.overridden("no-replicas-attached"):
		return fmt.Errorf("%d replicas are attached to it", len(obs.Attached))
	}
	return nil
}

// stillBroken gives up where the replica has healed by itself meanwhile. What an
// operator asked for is done all the same, unless it was for a server that was
// down.
func (r *Rebuild) stillBroken(obs state.Observation) error {
	src := obs.Source()
	wanted := r.manual && !r.j.Record.Cause.State().Is(state.Dead) || r.givesUp() || r.halfRepaired() || r.j.Rejoin
	if !wanted && obs.Reachable && src != nil && src.Receiver.Running == state.ThreadRunning && src.Applier.Running == state.ThreadRunning {
		return endf(errCancelled, "its replication runs again")
	}
	return nil
}
