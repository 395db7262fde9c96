package rebuild

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// swap puts the copy in the place of the live data. It
// looks at no context, and has no deadline: the way back is the same renames
// again, on the same disk, so that giving up in the middle keeps the replica
// away for longer. Only an error leads back.
func (r *Rebuild) swap(context.Context) error { return r.journaledSwap().Apply() }

// journaledSwap is the swap to be done, with its failpoints.
func (r *Rebuild) journaledSwap() *swap.Swap {
	return r.journal.JournaledSwap(r.updateJournal, func(point string) {
		if r.journal.Wiping() {
			r.opts.Failpoint("wipe.moving")
		} else {
			r.opts.Failpoint("swap." + point)
		}
	})
}

// growJournalReserve is made while the live server still serves.
func (r *Rebuild) growJournalReserve() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.journal.GrowReserve(r.opts.StateDir)
}

// stageExternalFiles takes out of the rehearsed copy, which is flat, what belongs elsewhere.
func (r *Rebuild) stageExternalFiles() (err error) {
	if dir, index := layout.ExternalBinlogDir(r.staging, r.journal.Paths); dir != "" {
		err = rewriteBinlogIndex(r.journal.Staged, index, dir)
	}
	for i := 0; err == nil && i < len(r.journal.ExternalDirs); i++ {
		err = r.journal.ExternalDirs[i].StageFrom(r.journal.Staged, r.opts.MinFree)
	}
	return err
}

// rewriteBinlogIndex makes the index of the copy's binary logs, which MariaDB's rehearsal wrote into
// the flat copy, name them where they will be: an index holds paths, relative to the datadir
// or absolute.
func rewriteBinlogIndex(flat datadir.Ref, index, dir string) error {
	return datadir.EditFile(flat, index, func(data []byte) []byte {
		var out bytes.Buffer
		for line := range bytes.Lines(data) {
			if name := strings.TrimSpace(string(line)); name != "" {
				out.WriteString(filepath.Join(dir, filepath.Base(name)) + "\n")
			}
		}
		return out.Bytes()
	})
}

// start boots the new copy. A server that dies is started again by its
// manager; one that dies three times, or does not answer in time, is exchanged
// for the old one again. A manager that is away itself is waited for: the way
// back needs it no less.
func (r *Rebuild) start(ctx context.Context) error {
	if err := errors.Join(datadir.UnmarkNoStart(r.journal.Live.Path), r.locks.ReleaseIn(r.journal.Swap().DataHomeDir())); err != nil {
		return err
	}
	began := time.Now()
	for told := false; ; told = true {
		err := r.opts.Service.Start(ctx)
		if err == nil {
			return r.withStartupErrors(r.awaitNewServer(ctx), began)
		}
		if !errors.Is(err, service.ErrUnreachable) {
			return err
		}
		if !told {
			r.log.Warn("cannot start the new server; will retry", "error", err)
		}
		if retry.Wait(ctx, serverPollInterval) != nil {
			return err
		}
	}
}

// withStartupErrors adds to the reason why a new server did not come up what it logged
// itself; where it was still at it, what gives it longer.
func (r *Rebuild) withStartupErrors(err error, began time.Time) error {
	if err == nil || r.processCtx.Err() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.processCtx, 5*time.Second)
	defer cancel()
	late := errors.Is(err, errTimedOut)
	if said := r.opts.StartupErrors(ctx, r.journal.Live.Path, r.journal.Paths["log_error"], began, !late); said != "" {
		return fmt.Errorf("%w; mysqld logged: %s", err, said)
	}
	if late {
		return fmt.Errorf("%w; mysqld logged no error: if it is just slow to start, increase `rebuild.deadlines: {start: …}`", err)
	}
	return err
}

// maxStartCrashes of a new server are enough to give it up.
const maxStartCrashes = 3

// awaitNewServer waits until the new server answers, closed to writers.
func (r *Rebuild) awaitNewServer(ctx context.Context) error {
	died := 0
	for {
		obs := r.opts.Server.Observe(ctx)
		if obs.Reachable {
			return r.checkNotInUse(obs)
		}
		status, err := r.opts.Service.Status(ctx)
		if err == nil && status.GaveUp {
			// A manager that does not try again by itself is asked to.
			if died++; died < maxStartCrashes {
				err = r.opts.Service.Start(ctx)
			}
		}
		if deaths := max(died, status.Crashes); deaths >= maxStartCrashes {
			return fmt.Errorf("%s crashed %d times: %s", r.journal.Incoming(), deaths, status.LastExit)
		}
		if err != nil {
			r.log.Debug("service manager request failed", "error", err)
		}
		if retry.Wait(ctx, 10*time.Millisecond) != nil { // the replica is away
			return fmt.Errorf("%s is unreachable: %s: %w", r.journal.Incoming(), obs.Err, context.Cause(ctx))
		}
	}
}

// replicationFiles hold a MariaDB replica's source and place in its logs. It
// syncs master.info every 10,000 events (sync_master_info): with the power they
// would be lost whole, and the new copy would boot without a source.
const replicationFiles = "*.info"

// attach makes the new server a replica of the present primary, with this
// node's own account and options; nothing replicates before. A server that
// dies meanwhile is started again by its manager, and asked again; one that
// is in use already is left alone.
func (r *Rebuild) attach(ctx context.Context) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	source, err := r.currentSource(&primary)
	if err != nil {
		return err
	}
	for {
		obs := r.opts.Server.Observe(ctx)
		err := errors.New(obs.Err)
		if obs.Reachable {
			if err := r.checkNotInUse(obs); err != nil {
				return err
			}
			if err = r.restoreRuntimeSettings(ctx); err == nil {
				err = r.opts.Server.InjectEmptyTransactions(ctx, primary.SkippableGTIDs()) // they must not be replicated, and may be purged
			}
			if err == nil {
				err = r.opts.Server.Attach(ctx, source.WithLongRetry(obs.Flavor))
			}
			if err == nil {
				if err := datadir.SyncFiles(r.journal.Live.Path, replicationFiles); err != nil {
					r.log.Warn("cannot sync the replication metadata files to disk", "error", err)
				}
				return nil
			}
		}
		if obs.Reachable && !errors.Is(err, mysql.ErrDown) && !errors.Is(err, mysql.ErrStatementTimeout) {
			return err
		}
		if retry.Wait(ctx, serverPollInterval) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// currentSource derives the source anew: the cluster may have another primary
// than when the copy began. Where it has not, the address stays as this node
// had it.
func (r *Rebuild) currentSource(primary *model.PeerState) (mysql.SourceConfig, error) {
	source, err := r.sourceWithPassword()
	if err != nil || primary.Report.Node == r.journal.Primary {
		return source, err
	}
	host, port, err := net.SplitHostPort(primary.Observation.Address)
	if err != nil {
		return source, fmt.Errorf("get the current primary's address: %w", err)
	}
	source.Host = host
	source.Port, err = strconv.Atoi(port)
	return source, err
}

// sourceWithPassword is what the label says of it, with the password.
func (r *Rebuild) sourceWithPassword() (source mysql.SourceConfig, err error) {
	source = r.journal.Source
	source.Password, err = r.loadPassword()
	return source, err
}

// savePassword sets the source's password aside for the job that attaches.
func (r *Rebuild) savePassword() error {
	return statedir.Save(mysqld.PasswordPath(r.opts.StateDir), []byte(r.password.Reveal()))
}

func (r *Rebuild) loadPassword() (secret.Secret, error) {
	if !r.password.IsZero() {
		return r.password, nil
	}
	b, err := os.ReadFile(mysqld.PasswordPath(r.opts.StateDir))
	if err == nil {
		return secret.New(string(b)), nil
	}
	if r.opts.ConfiguredPassword().IsZero() {
		return secret.Secret{}, fmt.Errorf("read the replication password: %w", err)
	}
	return r.opts.ConfiguredPassword(), nil
}

// saveRuntimeSettings notes what statements have set on the live server. Nothing depends
// on it: where it cannot be read, log and history say so.
func (r *Rebuild) saveRuntimeSettings(ctx context.Context) error {
	if r.journal.Record.IsRollback() {
		return nil // the data of another server, with settings of their own
	}
	set, err := r.opts.Server.RuntimeSettings(ctx)
	if err != nil {
		r.log.Warn("cannot read the variables set at runtime; their values will be lost", "error", err)
		return r.updateJournal(func(j *journal.Journal) { j.Record.LostSettings = []string{"unknown"} })
	}
	return r.updateJournal(func(j *journal.Journal) { j.RuntimeSettings = set })
}

// restoreRuntimeSettings gives the new server what was set for replication, before it begins;
// semi-sync counts from the first connection to the source. History names the rest.
func (r *Rebuild) restoreRuntimeSettings(ctx context.Context) error {
	if len(r.journal.RuntimeSettings) == 0 {
		return nil
	}
	lost, err := r.opts.Server.RestoreSettings(ctx, r.journal.RuntimeSettings)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		r.log.Warn("variables set at runtime were lost because they are in no option file", "variables", lost)
	}
	return r.updateJournal(func(j *journal.Journal) { j.Record.LostSettings = lost })
}
