package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"sync"

	"resilver/healing/clone/method"
	"resilver/healing/clone/transfer"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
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
		if fits, _ := m.Eligible(ctx, r.fitness); !fits {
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
		failed = append(failed, fmt.Errorf("method %s: %w", m.Name(), err))
		if fault, is := errors.AsType[*donorError](err); cause != nil || is && fault.passes {
			break
		}
		r.log.Warn("clone method failed", "method", m.Name(), "error", err)
		if err := r.dropStaged(); err != nil {
			return errors.Join(append(failed, err)...)
		}
	}
	if len(failed) == 0 {
		return errors.New("no usable clone method is left")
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
		return &donorError{fmt.Errorf("cannot read the GTID set of %s: %w", r.j.Record.Donor, err), true}
	}
	donated := &journal.DonorPosition{ServerID: r.donor.ServerID}
	if copied.Replicated {
		donated.Executed = r.after
	}
	return r.note(func(j *journal.Journal) { j.Staged, j.DonorPosition, j.Record.Bytes = staged, donated, copied.Bytes })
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
	return nil, fmt.Errorf("unknown method %q", name)
}

// program is how private servers are run: like the live one, as the datadir's owner.
func (r *Rebuild) program() sandbox.CommandLine {
	return sandbox.CommandLine{Prefix: r.j.CommandLine.Prefix, Args: r.j.CommandLine.Args, UID: r.j.DatadirInfo.UID, GID: r.j.DatadirInfo.GID}
}

// job is the copy that the method is asked for.
func (r *Rebuild) job() method.Job {
	return method.Job{
		ID: r.j.Record.ID, StagingArea: r.place.Root, Staging: r.place.Path(datadir.NameNew), CommandLine: r.program(), Paths: r.j.Paths, BindMounts: r.covers(),
		Tunnel: func(ctx context.Context) (net.Conn, error) {
			return opened(r.o.Tunnel(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token))
		},
		Backup: func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
			return opened(r.o.Backup(ctx, r.j.Record.Donor, r.j.ClusterID, r.j.Token, string(req.Tool), req.Parallel))
		},
	}
}

// donorError is a copy that came to nothing by its donor. Nothing is wrong with this node, and
// nothing is charged: the next try takes the next donor.
type donorError struct {
	err    error
	passes bool // by itself, as a restart does
}

func (e *donorError) Error() string { return "donor temporarily excluded: " + e.err.Error() }

func (e *donorError) Unwrap() error { return e.err }

// opened takes a stream that a donor does not open for one that it does not open now, unless it says
// that this lasts, as where it lacks the tool.
func opened(conn net.Conn, err error) (net.Conn, error) {
	if err == nil || aboutLease(err) || errors.Is(err, model.ErrNoDonor) || errors.Is(err, context.Canceled) {
		return conn, err
	}
	return conn, &donorError{err, true}
}

func aboutLease(err error) bool {
	return errors.Is(err, model.ErrTokenAhead) || errors.Is(err, model.ErrTokenStale) || errors.Is(err, model.ErrNoQuorum)
}

// blame makes a *donorError of what a copy broke by, where the donor is away or has said no.
func (r *Rebuild) blame(ctx context.Context, err error) error {
	if _, is := errors.AsType[*donorError](err); is || aboutLease(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
	defer cancel()
	there, silent := r.o.Peers.State(ctx, r.j.Record.Donor) // a tool's complaint does not tell
	said, _ := errors.AsType[*transfer.DonorError](err)
	refused, _ := errors.AsType[*method.RefusedError](err)
	_, stalled := errors.AsType[*method.StallError](err)
	_, streamStalled := errors.AsType[*transfer.StallError](err)
	switch obs := &there.Observation; {
	case silent != nil && ctx.Err() == nil:
		return &donorError{fmt.Errorf("%w: %w", silent, err), true}
	case silent == nil && !obs.Reachable:
		return &donorError{fmt.Errorf("its mysqld is unreachable: %s: %w", obs.Err, err), true}
	case obs.WhyNoCloneConnections() != "":
		return &donorError{fmt.Errorf("%s: %w", obs.WhyNoCloneConnections(), err), true}
	case stalled && r.CurrentRecord().Bytes < firstBytes: // to log in takes some
		return &donorError{fmt.Errorf("it may be locked, for example by a backup: %w", err), true}
	case refused != nil && (refused.Transient() || !refused.RecipientAtFault()):
		return &donorError{err, refused.Transient()}
	case stalled, streamStalled, said != nil && !said.Blameless && !method.IsConcurrentDDL(said.Text):
		return &donorError{err, false}
	}
	return err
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
			giveUp(&donorError{fmt.Errorf("%s became unreachable", name), true})
			return
		}
	}
}

// prepare applies the log of a physical backup. A clone has done that itself.
func (r *Rebuild) prepare(ctx context.Context) error {
	m, err := methodNamed(r.o.Methods, r.j.Record.Method)
	if err != nil {
		return err
	}
	if err := m.Prepare(ctx, r.job()); err != nil {
		return fmt.Errorf("%w: method %s: %w", errUnprepared, m.Name(), err)
	}
	return nil
}

// otherMethod says that a copy which could not be prepared is followed by one
// of the next method that fits; what there is of it is thrown away.
func (r *Rebuild) otherMethod(ctx context.Context) bool {
	if r.only != "" {
		return false
	}
	for _, m := range methodsFrom(r.o.Methods, r.j.Record.Method)[1:] {
		if fits, _ := m.Eligible(ctx, r.fitness); !fits {
			continue
		}
		if err := errors.Join(r.place.Discard(r.j.Staged), r.j.Swap().Abandon()); err != nil {
			r.log.Error("cannot discard the clone", "error", err)
			return false
		}
		err := r.note(func(j *journal.Journal) { j.Staged, j.Record.Method = datadir.Ref{}, m.Name() })
		return err == nil
	}
	return false
}

// own gives the copy the live datadir's owner, mode and label, and the files
// that make it this server: its uuid, certificates and persisted settings.
func (r *Rebuild) own(ctx context.Context) error {
	brought, err := r.belongings(ctx)
	if err != nil {
		return err
	}
	sum, _ := datadir.ChecksumPreserved(r.j.Live, brought) // first: what changes in between counts as changed; Own says what cannot be read
	if err := datadir.ApplyOwnership(ctx, r.j.Staged, r.place.Live, brought); err != nil {
		return err
	}
	if err := r.note(func(j *journal.Journal) { j.PreservedFiles, j.PreservedChecksum = brought, sum }); err != nil {
		return err
	}
	if r.o.NewUUID {
		return r.renew()
	}
	return r.writeUUID()
}

// belongings are what the copy gets of the live datadir.
func (r *Rebuild) belongings(ctx context.Context) ([]string, error) {
	return preflight.PreservedFiles(ctx, r.o.Machine, r.program(), r.place.Live.Path, r.j.Paths, r.o.Preserve)
}

// owned says that the new datadir belongs to whom the old one belonged to.
func (r *Rebuild) owned() error {
	now, err := datadir.Inspect(r.j.Live.Path)
	if err != nil {
		return err
	}
	was := r.j.DatadirInfo
	if now.UID != was.UID || now.GID != was.GID || now.Mode != was.Mode {
		return fmt.Errorf("the datadir now has owner %d:%d and mode %o (was %d:%d and %o)", now.UID, now.GID, now.Mode, was.UID, was.GID, was.Mode)
	}
	return nil
}
