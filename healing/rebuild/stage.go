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
		if cause == nil {
			err = r.blame(ctx, err)
		}
		failed = append(failed, fmt.Errorf("by %s: %w", m.Name(), err))
		if fault, is := errors.AsType[*donorError](err); cause != nil || is && fault.passes {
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
	r.copied(copied.Bytes, copied.Bytes)
	if r.after, err = r.donorExecuted(ctx); err != nil { // the last that is asked of the donor
		return &donorError{fmt.Errorf("what %s has executed is not known: %w", r.j.Record.Donor, err), true}
	}
	donated := &journal.Donated{ServerID: r.donor.ServerID}
	if copied.Replicated {
		donated.Executed = r.after
	}
	return r.note(func(j *journal.Journal) { j.Staged, j.Donated, j.Record.Bytes = staged, donated, copied.Bytes })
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
		ID: r.j.Record.ID, Area: r.place.Root, Staging: r.place.Path(datadir.NameNew), Program: r.program(), Paths: r.j.Paths, Covers: r.covers(),
		Tunnel: func(ctx context.Context) (net.Conn, error) {
			return opened(r.o.Tunnel(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token))
		},
		Backup: func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
			return opened(r.o.Backup(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token, string(req.Tool), req.Parallel))
		},
	}
}
