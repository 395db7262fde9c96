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
	space := r.newSpaceMonitor(cancel)
	var watch sync.WaitGroup
	watch.Go(func() { space.watch(ctx) })
	watch.Go(func() { r.watchDonor(ctx, cancel) })
	defer watch.Wait()
	defer cancel(nil)
	var failed []error
	for _, m := range methodsFrom(r.opts.Methods, r.journal.Record.Method) {
		if r.requestedMethod != "" && m.Name() != r.requestedMethod {
			continue
		}
		if fits, _ := m.Eligible(ctx, r.methodFacts); !fits {
			continue
		}
		err := r.stageWith(ctx, m, space.wrapProgress(r.reportProgress))
		if err == nil {
			return nil
		}
		cause := context.Cause(ctx)
		if cause != nil && !errors.Is(err, cause) { // not every method tells it
			err = fmt.Errorf("%w: %w", cause, err)
		}
		if cause == nil {
			err = r.attributeToDonor(ctx, err)
		}
		failed = append(failed, fmt.Errorf("method %s: %w", m.Name(), err))
		if fault, is := errors.AsType[*donorError](err); cause != nil || is && fault.transient {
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

// stageWith takes the copy by one method, which tells report how far it is.
func (r *Rebuild) stageWith(ctx context.Context, m method.Method, report func(done, total int64)) error {
	if err := r.updateJournal(func(j *journal.Journal) { j.Record.Method = m.Name() }); err != nil {
		return err
	}
	copied, err := m.Stage(ctx, r.cloneJob(), report)
	if err != nil {
		return err
	}
	staged, err := r.staging.Adopt(datadir.NameNew, r.journal.Live)
	if err != nil {
		return err
	}
	r.staged = copied
	r.reportProgress(copied.Bytes, copied.Bytes)
	if r.donorGTIDsAfter, err = r.donorExecuted(ctx); err != nil { // the last that is asked of the donor
		return &donorError{fmt.Errorf("cannot read the GTID set of %s: %w", r.journal.Record.Donor, err), true}
	}
	donated := &journal.DonorPosition{ServerID: r.donor.ServerID}
	if copied.Replicated {
		donated.Executed = r.donorGTIDsAfter
	}
	return r.updateJournal(func(j *journal.Journal) { j.Staged, j.DonorPosition, j.Record.Bytes = staged, donated, copied.Bytes })
}

// dropStaged removes what a method that failed has left.
func (r *Rebuild) dropStaged() error {
	if err := r.journal.Swap().Abandon(); err != nil {
		return err
	}
	left, err := r.staging.Adopt(datadir.NameNew, r.journal.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.staging.Discard(left)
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

// sandboxCommandLine is how private servers are run: like the live one, as the datadir's owner.
func (r *Rebuild) sandboxCommandLine() sandbox.CommandLine {
	return sandbox.CommandLine{Prefix: r.journal.CommandLine.Prefix, Args: r.journal.CommandLine.Args, UID: r.journal.DatadirInfo.UID, GID: r.journal.DatadirInfo.GID}
}

// cloneJob is the copy that the method is asked for.
func (r *Rebuild) cloneJob() method.Job {
	return method.Job{
		ID: r.journal.Record.ID, StagingArea: r.staging.Root, Staging: r.staging.Path(datadir.NameNew), CommandLine: r.sandboxCommandLine(), Paths: r.journal.Paths, BindMounts: r.tablespaceMounts(),
		Tunnel: func(ctx context.Context) (net.Conn, error) {
			return classifyDonorDial(r.opts.Tunnel(ctx, r.journal.Record.Donor, r.journal.ClusterID, r.journal.Token))
		},
		Backup: func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
			return classifyDonorDial(r.opts.Backup(ctx, r.journal.Record.Donor, r.journal.ClusterID, r.journal.Token, string(req.Tool), req.Parallel))
		},
	}
}

// donorError is a copy that came to nothing by its donor. Nothing is wrong with this node, and
// nothing is charged: the next try takes the next donor.
type donorError struct {
	err       error
	transient bool // by itself, as a restart does
}

func (e *donorError) Error() string { return "donor temporarily excluded: " + e.err.Error() }

func (e *donorError) Unwrap() error { return e.err }

// classifyDonorDial takes a stream that a donor does not open for one that it does not open now, unless it says
// that this lasts, as where it lacks the tool.
func classifyDonorDial(conn net.Conn, err error) (net.Conn, error) {
	if err == nil || isLeaseError(err) || errors.Is(err, model.ErrNoDonor) || errors.Is(err, context.Canceled) {
		return conn, err
	}
	return conn, &donorError{err, true}
}

func isLeaseError(err error) bool {
	return errors.Is(err, model.ErrTokenAhead) || errors.Is(err, model.ErrTokenStale) || errors.Is(err, model.ErrNoQuorum)
}

// attributeToDonor makes a *donorError of what a copy broke by, where the donor is away or has said no.
func (r *Rebuild) attributeToDonor(ctx context.Context, err error) error {
	if _, is := errors.AsType[*donorError](err); is || isLeaseError(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
	defer cancel()
	there, silent := r.opts.Peers.State(ctx, r.journal.Record.Donor) // a tool's complaint does not tell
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
	case stalled && r.CurrentRecord().Bytes < warmUpBytes: // to log in takes some
		return &donorError{fmt.Errorf("it may be locked, for example by a backup: %w", err), true}
	case refused != nil && (refused.Transient() || !refused.RecipientAtFault()):
		return &donorError{err, refused.Transient()}
	case stalled, streamStalled, said != nil && !said.Blameless && !method.IsConcurrentDDL(said.Text):
		return &donorError{err, false}
	}
	return err
}

// donorDeadPolls is for how many looks a donor is dead by gossip before it is given up.
const donorDeadPolls = 3

// watchDonor gives a donor up that has died, where others still answer: its copy
// would only stall. Where nobody does, this node is cut off, and the connection may
// live on.
func (r *Rebuild) watchDonor(ctx context.Context, giveUp context.CancelCauseFunc) {
	name := r.journal.Record.Donor
	for dead := 0; retry.Wait(ctx, clusterPollInterval) == nil; {
		if r.opts.Cluster.View().Nodes[name].Alive || !r.opts.Leases.State().Quorum {
			dead = 0
		} else if dead++; dead >= donorDeadPolls {
			giveUp(&donorError{fmt.Errorf("%s became unreachable", name), true})
			return
		}
	}
}

// prepare applies the log of a physical backup. A clone has done that itself.
func (r *Rebuild) prepare(ctx context.Context) error {
	m, err := methodNamed(r.opts.Methods, r.journal.Record.Method)
	if err != nil {
		return err
	}
	if err := m.Prepare(ctx, r.cloneJob()); err != nil {
		return fmt.Errorf("%w: method %s: %w", errPrepareFailed, m.Name(), err)
	}
	return nil
}

// switchToNextMethod says that a copy which could not be prepared is followed by one
// of the next method that fits; what there is of it is thrown away.
func (r *Rebuild) switchToNextMethod(ctx context.Context) bool {
	if r.requestedMethod != "" {
		return false
	}
	for _, m := range methodsFrom(r.opts.Methods, r.journal.Record.Method)[1:] {
		if fits, _ := m.Eligible(ctx, r.methodFacts); !fits {
			continue
		}
		if err := errors.Join(r.staging.Discard(r.journal.Staged), r.journal.Swap().Abandon()); err != nil {
			r.log.Error("cannot discard the clone", "error", err)
			return false
		}
		err := r.updateJournal(func(j *journal.Journal) { j.Staged, j.Record.Method = datadir.Ref{}, m.Name() })
		return err == nil
	}
	return false
}

// applyOwnership gives the copy the live datadir's owner, mode and label, and the files
// that make it this server: its uuid, certificates and persisted settings.
func (r *Rebuild) applyOwnership(ctx context.Context) error {
	brought, err := r.preservedFiles(ctx)
	if err != nil {
		return err
	}
	sum, _ := datadir.ChecksumPreserved(r.journal.Live, brought) // first: what changes in between counts as changed; Own says what cannot be read
	if err := datadir.ApplyOwnership(ctx, r.journal.Staged, r.staging.Live, brought); err != nil {
		return err
	}
	if err := r.updateJournal(func(j *journal.Journal) { j.PreservedFiles, j.PreservedChecksum = brought, sum }); err != nil {
		return err
	}
	if r.opts.NewUUID {
		return r.assignNewUUID()
	}
	return r.writeUUID()
}

// preservedFiles are what the copy gets of the live datadir.
func (r *Rebuild) preservedFiles(ctx context.Context) ([]string, error) {
	return preflight.PreservedFiles(ctx, r.opts.Machine, r.sandboxCommandLine(), r.staging.Live.Path, r.journal.Paths, r.opts.Preserve)
}

// verifyOwnership says that the new datadir belongs to whom the old one belonged to.
func (r *Rebuild) verifyOwnership() error {
	now, err := datadir.Inspect(r.journal.Live.Path)
	if err != nil {
		return err
	}
	was := r.journal.DatadirInfo
	if now.UID != was.UID || now.GID != was.GID || now.Mode != was.Mode {
		return fmt.Errorf("the datadir now has owner %d:%d and mode %o (was %d:%d and %o)", now.UID, now.GID, now.Mode, was.UID, was.GID, was.Mode)
	}
	return nil
}
