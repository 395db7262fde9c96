package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"sync"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/method"
	"resilver/healing/private"
	"resilver/healing/retry"
)

// stage copies from the donor beside the live datadir. mysqld stays up, and
// its replication threads are left as they are. A method that fails is
// followed by the next that fits.
func (r *Rebuild) stage(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	space := r.spaceLeft(cancel)
	var watch sync.WaitGroup
	watch.Go(func() { space.watch(ctx) })
	watch.Go(func() { r.watchDonor(ctx, cancel) })
	defer watch.Wait()
	defer cancel(nil)
	var failed []error
	for _, m := range methodsFrom(r.o.Methods, r.j.Record.Method) {
		if r.only != "" && m.Name() != r.only {
			continue
		}
		if fits, _ := m.Fit(ctx, r.fitness); !fits {
			continue
		}
		err := r.stageBy(ctx, m, space.reporting(r.copied))
		if err == nil {
			return nil
		}
		cause := context.Cause(ctx)
		if cause != nil && !errors.Is(err, cause) { // not every method tells it
			err = fmt.Errorf("%w: %w", cause, err)
		}
		away := cause == nil && r.donorAway(ctx, &err)
		failed = append(failed, fmt.Errorf("by %s: %w", m.Name(), err))
		if cause != nil || away {
			break
		}
		r.log.Warn("method failed", "method", m.Name(), "error", err)
		if err := r.dropStaged(); err != nil {
			return errors.Join(append(failed, err)...)
		}
	}
	if len(failed) == 0 {
		return errors.New("no method fits any more")
	}
	return errors.Join(failed...)
}

// deadFor is for how many looks a donor is dead by gossip before it is given up.
const deadFor = 3

// watchDonor gives a donor up that has died, where others still answer: its copy
// would only stall. Where nobody does, this node is cut off, and the connection may
// live on.
func (r *Rebuild) watchDonor(ctx context.Context, giveUp context.CancelCauseFunc) {
	name := r.j.Record.Donor
	for dead := 0; retry.Wait(ctx, lookPace) == nil; {
		if r.o.Cluster.View().Nodes[name].Alive || !r.o.Leases.State().Quorum {
			dead = 0
		} else if dead++; dead >= deadFor {
			giveUp(&donorError{fmt.Errorf("%s does not answer any more", name), true})
			return
		}
	}
}

// stageBy takes the copy by one method, which tells report how far it is.
func (r *Rebuild) stageBy(ctx context.Context, m method.Method, report func(done, total int64)) error {
	if err := r.note(func(j *journal.Journal) { j.Record.Method = m.Name() }); err != nil {
		return err
	}
	copied, err := m.Stage(ctx, r.job(), report)
	if err != nil {
		return err
	}
	staged, err := r.place.Adopt(datadir.NameNew, r.j.Live)
	if err != nil {
		return err
	}
	r.staged = copied
	if r.after, err = r.donorExecuted(ctx); err != nil { // rehearse asks again
		r.log.Warn("what the donor has executed is not known yet", "error", err)
	}
	r.copied(copied.Bytes, copied.Bytes)
	return r.note(func(j *journal.Journal) { j.Staged, j.Record.Bytes = staged, copied.Bytes })
}

// dropStaged removes what a method that failed has left.
func (r *Rebuild) dropStaged() error {
	if err := r.j.Swap().Abandon(); err != nil {
		return err
	}
	left, err := r.place.Adopt(datadir.NameNew, r.j.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.place.Discard(left)
}

// methodsFrom are the methods from the named one on.
func methodsFrom(all []method.Method, name string) []method.Method {
	i := slices.IndexFunc(all, func(m method.Method) bool { return m.Name() == name })
	return all[max(i, 0):]
}

func methodNamed(all []method.Method, name string) (method.Method, error) {
	for _, m := range all {
		if m.Name() == name {
			return m, nil
		}
	}
	return nil, fmt.Errorf("method %q is not known", name)
}

// program is how private servers are run: like the live one, as the datadir's owner.
func (r *Rebuild) program() private.Program {
	return private.Program{Prefix: r.j.Program.Prefix, Args: r.j.Program.Args, UID: r.j.Was.UID, GID: r.j.Was.GID}
}

// job is the copy that the method is asked for.
func (r *Rebuild) job() method.Job {
	return method.Job{
		ID: r.j.Record.ID, Area: r.place.Root, Staging: r.place.Path(datadir.NameNew), Program: r.program(), Paths: r.paths, Covers: r.covers(),
		Tunnel: func(ctx context.Context) (net.Conn, error) {
			return opened(r.o.Tunnel(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token))
		},
		Backup: func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
			return opened(r.o.Backup(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token, string(req.Tool), req.Parallel))
		},
	}
}
