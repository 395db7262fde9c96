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
func (r *Rebuild) swap(context.Context) error { return r.swapping().Apply() }

// swapping is the swap to be done, with its failpoints.
func (r *Rebuild) swapping() *swap.Swap {
	return r.j.JournaledSwap(r.note, func(point string) {
		if r.j.Wiping() {
			r.o.Failpoint("wipe.moving")
		} else {
			r.o.Failpoint("swap." + point)
		}
	})
}

// roomForRenames is made while the live server still serves.
func (r *Rebuild) roomForRenames() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.j.GrowReserve(r.o.StateDir)
}

// placeOutside takes out of the rehearsed copy, which is flat, what belongs elsewhere.
func (r *Rebuild) placeOutside() (err error) {
	if dir, index := layout.ExternalBinlogDir(r.place, r.j.Paths); dir != "" {
		err = moveIndexed(r.j.Staged, index, dir)
	}
	for i := 0; err == nil && i < len(r.j.ExternalDirs); i++ {
		err = r.j.ExternalDirs[i].StageFrom(r.j.Staged, r.o.MinFree)
	}
	return err
}

// moveIndexed makes the index of the copy's binary logs, which MariaDB's rehearsal wrote into
// the flat copy, name them where they will be: an index holds paths, relative to the datadir
// or absolute.
func moveIndexed(flat datadir.Ref, index, dir string) error {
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
	if err := errors.Join(datadir.UnmarkNoStart(r.j.Live.Path), r.locks.ReleaseIn(r.j.Swap().DataHomeDir())); err != nil {
		return err
	}
	began := time.Now()
	for told := false; ; told = true {
		err := r.o.Service.Start(ctx)
		if err == nil {
			return r.inItsWords(r.answers(ctx), began)
		}
		if !errors.Is(err, service.ErrUnreachable) {
			return err
		}
		if !told {
			r.log.Warn("cannot start the new server; will retry", "error", err)
		}
		if retry.Wait(ctx, bootPause) != nil {
			return err
		}
	}
}

// inItsWords adds to the reason why a new server did not come up what it logged
// itself; where it was still at it, what gives it longer.
func (r *Rebuild) inItsWords(err error, began time.Time) error {
	if err == nil || r.life.Err() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.life, 5*time.Second)
	defer cancel()
	late := errors.Is(err, errOverdue)
	if said := r.o.StartupErrors(ctx, r.j.Live.Path, r.j.Paths["log_error"], began, !late); said != "" {
		return fmt.Errorf("%w; mysqld logged: %s", err, said)
	}
	if late {
		return fmt.Errorf("%w; mysqld logged no error: if it is just slow to start, increase `rebuild.deadlines: {start: …}`", err)
	}
	return err
}

// quickDeaths of a new server are enough to give it up.
const quickDeaths = 3

// answers waits until the new server answers, closed to writers.
func (r *Rebuild) answers(ctx context.Context) error {
	died := 0
	for {
		obs := r.o.Server.Observe(ctx)
		if obs.Reachable {
			return r.ours(obs)
		}
		status, err := r.o.Service.Status(ctx)
		if err == nil && status.GaveUp {
			// A manager that does not try again by itself is asked to.
			if died++; died < quickDeaths {
				err = r.o.Service.Start(ctx)
			}
		}
		if deaths := max(died, status.Crashes); deaths >= quickDeaths {
			return fmt.Errorf("%s crashed %d times: %s", r.j.Incoming(), deaths, status.LastExit)
		}
		if err != nil {
			r.log.Debug("service manager request failed", "error", err)
		}
		if retry.Wait(ctx, 10*time.Millisecond) != nil { // the replica is away
			return fmt.Errorf("%s is unreachable: %s: %w", r.j.Incoming(), obs.Err, context.Cause(ctx))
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
	primary, err := r.presentPrimary(ctx)
	if err != nil {
		return err
	}
	source, err := r.presentSource(&primary)
	if err != nil {
		return err
	}
	for {
		obs := r.o.Server.Observe(ctx)
		err := errors.New(obs.Err)
		if obs.Reachable {
			if err := r.ours(obs); err != nil {
				return err
			}
			if err = r.setAgain(ctx); err == nil {
				err = r.o.Server.InjectEmptyTransactions(ctx, primary.SkippableGTIDs()) // they must not be replicated, and may be purged
			}
			if err == nil {
				err = r.o.Server.Attach(ctx, source.WithLongRetry(obs.Flavor))
			}
			if err == nil {
				if err := datadir.SyncFiles(r.j.Live.Path, replicationFiles); err != nil {
					r.log.Warn("cannot sync the replication metadata files to disk", "error", err)
				}
				return nil
			}
		}
		if obs.Reachable && !errors.Is(err, mysql.ErrDown) && !errors.Is(err, mysql.ErrStatementTimeout) {
			return err
		}
		if retry.Wait(ctx, bootPause) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// presentSource derives the source anew: the cluster may have another primary
// than when the copy began. Where it has not, the address stays as this node
// had it.
func (r *Rebuild) presentSource(primary *model.PeerState) (mysql.SourceConfig, error) {
	source, err := r.source()
	if err != nil || primary.Report.Node == r.j.Primary {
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

// source is what the label says of it, with the password.
func (r *Rebuild) source() (source mysql.SourceConfig, err error) {
	source = r.j.Source
	source.Password, err = r.keptPassword()
	return source, err
}

// keepPassword sets the source's password aside for the job that attaches.
func (r *Rebuild) keepPassword() error {
	return statedir.Save(mysqld.PasswordPath(r.o.StateDir), []byte(r.password.Reveal()))
}

func (r *Rebuild) keptPassword() (secret.Secret, error) {
	if !r.password.IsZero() {
		return r.password, nil
	}
	b, err := os.ReadFile(mysqld.PasswordPath(r.o.StateDir))
	if err == nil {
		return secret.New(string(b)), nil
	}
	if r.o.ConfiguredPassword().IsZero() {
		return secret.Secret{}, fmt.Errorf("read the replication password: %w", err)
	}
	return r.o.ConfiguredPassword(), nil
}

// keepRunTime notes what statements have set on the live server. Nothing depends
// on it: where it cannot be read, log and history say so.
func (r *Rebuild) keepRunTime(ctx context.Context) error {
	if r.j.Record.IsRollback() {
		return nil // the data of another server, with settings of their own
	}
	set, err := r.o.Server.RuntimeSettings(ctx)
	if err != nil {
		r.log.Warn("cannot read the variables set at runtime; their values will be lost", "error", err)
		return r.note(func(j *journal.Journal) { j.Record.LostSettings = []string{"unknown"} })
	}
	return r.note(func(j *journal.Journal) { j.RuntimeSettings = set })
}

// setAgain gives the new server what was set for replication, before it begins;
// semi-sync counts from the first connection to the source. History names the rest.
func (r *Rebuild) setAgain(ctx context.Context) error {
	if len(r.j.RuntimeSettings) == 0 {
		return nil
	}
	lost, err := r.o.Server.RestoreSettings(ctx, r.j.RuntimeSettings)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		r.log.Warn("variables set at runtime were lost because they are in no option file", "variables", lost)
	}
	return r.note(func(j *journal.Journal) { j.Record.LostSettings = lost })
}
