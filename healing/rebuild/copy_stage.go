package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"sync"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/sys/retry"
)

// stage clones the donor into the staging area, leaving mysqld and its replication threads as they are. If a clone
// method fails, stage tries the next usable one, unless the failure was a cancellation, an interruption or a
// transient fault of the donor, or DDL may have caused it. In that last case the same method gets another try.
func (r *Rebuild) stage(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	space := r.newSpaceMonitor(cancel)
	var link donorLink
	var watchers sync.WaitGroup
	watchers.Go(func() { space.Watch(ctx) })
	watchers.Go(func() { r.watchDonor(ctx, &link, cancel) })
	defer watchers.Wait()
	defer cancel(nil)

	checkMethod := r.methodCheck(ctx)
	noneLeft := errors.New("no usable clone method is left")
	var failures []error
	for _, m := range methodsFrom(r.opts.Methods, r.journal.Record.Method) {
		if err := checkMethod(m.Name()); err != nil {
			if errors.Is(err, errClusterChanged) {
				noneLeft = err
			}
			continue
		}

		stopWatching := watchMethod(ctx, func() error { return checkMethod(m.Name()) }, cancel)
		err := r.stageWith(ctx, m, &link, space.WrapProgress(r.reportProgress))
		stopWatching()
		if err == nil {
			return nil
		}

		cause := context.Cause(ctx)
		if cause == nil {
			err = r.attributeToDonor(ctx, err)
		} else if !errors.Is(err, cause) { // not every method returns the cause
			err = fmt.Errorf("%w: %w", cause, err)
		}
		failures = append(failures, fmt.Errorf("method %s: %w", m.Name(), err))

		fault, isDonorFault := errors.AsType[*donorError](err)
		if cause != nil || errors.Is(err, errInterrupted) || (isDonorFault && fault.transient) {
			break
		}
		r.log.Warn("clone method failed", "method", m.Name(), "error", err)
		if err := r.dropPartialClone(); err != nil {
			return errors.Join(append(failures, err)...)
		}
		if r.spoiledByDDL(ctx, err) {
			return failures[len(failures)-1]
		}
	}

	if len(failures) == 0 {
		return noneLeft
	}
	return errors.Join(failures...)
}

// stageWith clones the donor with method m, and journals the clone's directory and the donor's position. m passes its
// progress to report.
func (r *Rebuild) stageWith(ctx context.Context, m method.Method, link *donorLink, report func(done, total int64)) error {
	if err := r.updateJournal(func(j *journal.Journal) { j.Record.Method = m.Name() }); err != nil {
		return err
	}

	job := r.cloneJob()
	job.Partitioned = link.explainsSilence
	copied, err := m.Stage(ctx, job, report)
	if err != nil {
		return err
	}

	staged, err := r.staging.FindUnjournaled(datadir.NameNew, r.journal.Live)
	if err != nil {
		return err
	}

	r.staged = copied
	r.reportProgress(copied.Bytes, copied.Bytes)

	r.donorGTIDsAfter, err = r.donorExecuted(ctx) // the last request that needs the donor
	if err != nil {
		return &donorError{err: fmt.Errorf("cannot read the GTID set of %s: %w",
			r.journal.Record.Donor, err), transient: true}
	}

	position := &journal.DonorPosition{ServerID: r.donor.ServerID}
	if copied.Replicated {
		position.Executed = r.donorGTIDsAfter
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Staged = staged
		j.DonorPosition = position
		j.Record.Bytes = copied.Bytes
	})
}

// donorExecuted returns the donor's executed GTIDs. It retries, so that one failed request does not waste the clone.
func (r *Rebuild) donorExecuted(ctx context.Context) (set string, err error) {
	err = retry.Until(ctx, r.peerRetryTimeout(), time.Second, func() (bool, error) {
		set, err = preflight.FetchExecutedGTIDs(ctx, r.opts.Peers, r.journal.Record.Donor)
		return err == nil, err
	})
	return set, err
}

// dropPartialClone removes the files that a failed clone method left in the staging area.
func (r *Rebuild) dropPartialClone() error {
	if err := r.journal.Swap().Abandon(); err != nil {
		return err
	}
	leftover, err := r.staging.FindUnjournaled(datadir.NameNew, r.journal.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.staging.Discard(leftover)
}

// methodsFrom returns the tail of the list of clone methods, starting at the method with the given name. It returns the
// whole list if no method has that name.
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

// sandboxCommandLine returns how to run a temporary mysqld: like the live one, as the datadir's owner.
func (r *Rebuild) sandboxCommandLine() sandbox.CommandLine {
	return sandbox.CommandLine{
		Prefix: r.journal.CommandLine.Prefix,
		Args:   r.journal.CommandLine.Args,
		UID:    r.journal.DatadirInfo.UID,
		GID:    r.journal.DatadirInfo.GID,
	}
}

// cloneJob returns the parameters that tell a clone method where to write and how to reach the donor.
func (r *Rebuild) cloneJob() method.Job {
	j := &r.journal
	return method.Job{
		ID:          j.Record.ID,
		StagingArea: r.staging.Root,
		CloneDir:    r.staging.Path(datadir.NameNew),
		CommandLine: r.sandboxCommandLine(),
		Paths:       j.Paths,
		Keys:        r.keys,
		BindMounts:  r.tablespaceMounts(),
		SpareMemory: r.spareMemory,
		Tunnel: func(ctx context.Context) (net.Conn, error) {
			return classifyDonorDial(r.opts.Tunnel(ctx, j.Record.Donor, j.ClusterID, j.Token))
		},
		Backup: func(ctx context.Context, req method.BackupRequest) (net.Conn, error) {
			tool := string(req.Tool)
			return classifyDonorDial(r.opts.Backup(ctx, j.Record.Donor, j.ClusterID, j.Token, tool, req.Parallel))
		},
	}
}

// prepare makes the clone startable. For a backup tool's clone, that applies the redo log.
func (r *Rebuild) prepare(ctx context.Context) error {
	m, err := methodNamed(r.opts.Methods, r.journal.Record.Method)
	if err != nil {
		return err
	}
	if err := m.Prepare(ctx, r.cloneJob()); err != nil {
		return fmt.Errorf("%w: method %s: %w", errPrepareFailed, m.Name(), r.withKeysHint(ctx, err))
	}
	return nil
}

// nextMethod returns the usable method that follows the journaled one, or "" if there is none to try.
func (r *Rebuild) nextMethod(ctx context.Context) string {
	checkMethod := r.methodCheck(ctx)
	for _, m := range methodsFrom(r.opts.Methods, r.journal.Record.Method)[1:] {
		if checkMethod(m.Name()) == nil {
			return m.Name()
		}
	}
	return ""
}

// discardClone removes a clone that has failed, and journals the method with which the next one is taken.
func (r *Rebuild) discardClone(nextMethod string) error {
	if err := r.dropPartialClone(); err != nil {
		return fmt.Errorf("discard the clone: %w", err)
	}
	return r.updateJournal(func(j *journal.Journal) {
		j.Staged = datadir.Ref{}
		j.Record.Method = nextMethod
	})
}

// applyOwnership gives the clone the live datadir's owner, mode and security label. It also copies in the files
// that identify this server: its server_uuid, certificates and persisted settings.
func (r *Rebuild) applyOwnership(ctx context.Context) error {
	preserved, err := r.preservedFiles(ctx)
	if err != nil {
		return err
	}

	// Checksum before copying, so that a change in between is detected later. ApplyOwnership reports unreadable files.
	sum, _ := datadir.ChecksumPreserved(r.journal.Live, preserved)
	if err := datadir.ApplyOwnership(ctx, r.journal.Staged, r.staging.Live, preserved); err != nil {
		return err
	}
	err = r.updateJournal(func(j *journal.Journal) {
		j.PreservedFiles = preserved
		j.PreservedChecksum = sum
	})
	if err != nil {
		return err
	}

	if r.opts.NewUUID {
		return r.assignNewUUID()
	}
	return r.writeUUID()
}

// preservedFiles lists the files to copy from the live datadir into the clone.
func (r *Rebuild) preservedFiles(ctx context.Context) ([]string, error) {
	return preflight.PreservedFiles(
		ctx, r.opts.Machine, r.sandboxCommandLine(), r.staging.Live.Path, r.journal.Paths, r.opts.Preserve)
}
