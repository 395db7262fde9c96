package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"resilver/config/secret"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/asuser"
)

// Replay describes the archived transactions to apply to an unpacked backup.
type Replay struct {
	// Executed is the GTID set in the backup's manifest. The data must have exactly that.
	Executed string
	// Events are the scheduled events that were enabled on the primary, according to the manifest.
	Events []state.Event
	// Incomplete are the tables whose rows the backup lacks, according to the manifest. Their row changes are skipped
	// like those of MEMORY tables, because a change to a missing row would stop the applier.
	Incomplete []model.TableName
	// Settings are the primary's, according to the manifest. They may be nil.
	Settings *model.DataSettings
	Source   binlog.ReplaySource
	// Progress, if set, is told how many transactions have been applied so far.
	Progress func(applied int)
}

// ReplayResult describes the data after a replay.
type ReplayResult struct {
	// Executed is its GTID set, as a manifest would have it.
	Executed     string
	Transactions int
	// Events are the scheduled events that were enabled on the primary at that point. All are disabled in the data.
	Events []state.Event
	// PreparedXA is how many XA transactions are left prepared. They keep their locks.
	PreparedXA int
}

// ReplayOnClone applies transactions to a backup that is unpacked in the staging area. The temporary mysqld gets the live
// server's options, as in a test-start, so that new tables are encrypted and plugins are loaded as on this node. But
// replay.Settings override those, because the transactions first ran with them.
//
// On success the data has been shut down cleanly and synced, and is like a backup that was taken after the last
// transaction. After an error it must be discarded. No process and no relay log is left.
func ReplayOnClone(ctx context.Context, opts Options, datadir string, replay Replay) (ReplayResult, error) {
	engine := detectEngine(opts.Paths)
	if engine.flavor == mariaDB.flavor {
		if err := checkNoFixedRewrite(ctx, opts.CommandLine); err != nil {
			return ReplayResult{}, err
		}
	}
	return replay.run(ctx, engine, datadir, func(accountSQL secret.Secret) (*Server, error) {
		opts.firstSQL, opts.Maintenance, opts.ReplicaServerID = accountSQL, mysql.MaintenanceLogin{}, 0
		opts.replayOptions, opts.settings = engine.replayOptions(replayMemory(datadir, opts.SpareMemory)), replay.Settings
		return StartOnClone(ctx, opts, datadir)
	})
}

// ReplayAsOnBareHost is [ReplayOnClone] with the options of [ReplayInDirectory], and so fails if that would on another host.
// Of the live server it uses only the installation and the keys. options are those that the data needs, such as its page size.
func ReplayAsOnBareHost(ctx context.Context, opts Options, options []string, datadir string, replay Replay) (ReplayResult, error) {
	engine := detectEngine(opts.Paths)
	hasKeys := opts.Keys.File != ""
	args := slices.Concat(opts.minimalOptions(), options, engine.noOptionFileOptions(),
		engine.bareReplayOptions(replayMemory(datadir, opts.SpareMemory), hasKeys))
	if hasKeys && engine.flavor == mariaDB.flavor {
		args = slices.Concat(args, keyPluginOptions(), formatOptions(opts.Keys.PluginOptions))
	}
	opts.CommandLine.Args, opts.Extensions, opts.timeZone = args, nil, "UTC0"
	return ReplayOnClone(ctx, opts, datadir, replay)
}

// ReplayInDirectory is [ReplayOnClone] for a backup in any directory. Like [Serve], it reads no option file and needs no
// live server. After a [ServerError], the log that it names is kept.
func ReplayInDirectory(ctx context.Context, opts ServeOptions, datadir string, replay Replay) (ReplayResult, error) {
	opts.Settings = replay.Settings
	home, err := newServeHome(opts)
	if err != nil {
		return ReplayResult{}, err
	}
	poolSize := home.replayMemory(datadir)
	options, err := home.writingOptions(datadir, poolSize)
	if err != nil {
		return ReplayResult{}, home.finish(ctx, err)
	}

	result, err := replay.run(ctx, home.engine(), datadir, func(accountSQL secret.Secret) (*Server, error) {
		return home.start(ctx, datadir, accountSQL, slices.Concat(home.engine().replayOptions(poolSize), options)...)
	})
	if err := home.finish(ctx, err); err != nil {
		return ReplayResult{}, err
	}
	return result, nil
}

// run replays in the server that start starts. accountSQL must be in that server's init file.
func (r Replay) run(ctx context.Context, engine *engine, datadir string, start func(accountSQL secret.Secret) (*Server, error)) (ReplayResult, error) {
	// The replay writes no binary log, so MariaDB would later take an outdated GTID state from those of the backup.
	if engine.alwaysRestoresGTIDs {
		if err := asuser.With(datadir, (&Restore{Executed: r.Executed}).removeBinlogs); err != nil {
			return ReplayResult{}, fmt.Errorf("remove the backup's binary logs: %w", err)
		}
	}

	password := secret.New(rand.Text())
	server, err := start(mysql.ReplayAccountSQL(engine.flavor, password))
	if err != nil {
		return ReplayResult{}, err
	}

	var result ReplayResult
	err = server.whileRunning(ctx, func(ctx context.Context) (err error) {
		result, err = r.applyIn(ctx, server, password)
		return err
	})
	if err == nil {
		err = server.Shutdown(ctx)
	}
	err = errors.Join(err, server.Kill(), asuser.With(server.work.paths.Work, func(work *asuser.Dir) error {
		return removeMatching(work, serverFilePatterns)
	}))
	if err != nil {
		return ReplayResult{}, err
	}
	return result, syncFS(datadir)
}

// applyIn checks the backup's GTIDs, applies all transactions, and leaves the server without replication settings and
// enabled events.
func (r Replay) applyIn(ctx context.Context, server *Server, password secret.Secret) (result ReplayResult, err error) {
	db, err := mysql.Open(mysql.Options{Socket: server.Socket(), User: mysql.ReplayUser, Password: password, Timeout: server.stallTimeout, Logger: server.logger})
	if err != nil {
		return result, err
	}
	defer func() { _ = db.Disconnect() }()

	executed, err := r.checkBackup(ctx, server, db)
	if err != nil {
		return result, err
	}
	writer, err := r.newRelayWriter(ctx, db)
	if err != nil {
		return result, err
	}
	replayer, err := db.NewReplayer(ctx, binlog.SkippedSchema)
	if err != nil {
		return result, err
	}
	defer replayer.Close()

	feed := relayFeed{server: server, replayer: replayer, writer: writer, progress: r.Progress, backup: executed, executed: executed}
	if err := feed.applyAll(ctx); err != nil {
		return result, err
	}
	if err := server.unlessStalled(ctx, replayer.Finish); err != nil {
		return result, err
	}

	result = ReplayResult{Executed: feed.executed.String(), Transactions: feed.applied}
	if result.PreparedXA, err = db.CountPreparedXA(ctx); err != nil {
		return result, err
	}
	existing, err := disableAllEvents(ctx, db)
	result.Events = writer.Events.Enabled(existing)
	return result, err
}

// checkBackup returns the GTID set of the manifest, and fails unless the data has it.
func (r Replay) checkBackup(ctx context.Context, server *Server, db *mysql.Server) (gtidset.Set, error) {
	executed, err := db.ExecutedGTIDs(ctx)
	if errors.Is(err, mysql.ErrDenied) {
		err = server.newError("log in to", err)
	}
	if err != nil {
		return gtidset.Set{}, err
	}
	return (&Restore{Executed: r.Executed}).checkData(executed)
}

// newRelayWriter returns a writer that knows the backup's scheduled events, and the tables whose rows it lacks.
func (r Replay) newRelayWriter(ctx context.Context, db *mysql.Server) (*binlog.RelayWriter, error) {
	existing, err := disableAllEvents(ctx, db)
	if err != nil {
		return nil, err
	}
	settings, err := db.Variables(ctx, "lower_case_table_names")
	if err != nil {
		return nil, err
	}
	writer := &binlog.RelayWriter{Source: r.Source, Events: binlog.NewEventTracker(existing, r.Events, settings["lower_case_table_names"] != "0")}

	tables, err := db.MemoryTables(ctx)
	for _, table := range append(tables, r.Incomplete...) {
		writer.MemoryTables = append(writer.MemoryTables, binlog.MemoryTable{Schema: table.Schema, Name: table.Table})
	}
	return writer, err
}

// disableAllEvents disables the scheduled events that are enabled, and returns all that exist.
func disableAllEvents(ctx context.Context, db *mysql.Server) ([]state.Event, error) {
	if _, err := db.DisableEvents(ctx); err != nil {
		return nil, err
	}
	return db.DisabledEvents(ctx)
}
