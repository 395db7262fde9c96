package mysqld

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// Crash is a crash in which the server may have lost committed rows, because of its durability settings. Its GTIDs do
// not reveal such a loss: the binary log can contain transactions that the tables lack, and vice versa.
type Crash struct {
	// DataID identifies the affected data; see LastSeen.DataID. So the crash no longer applies after a rebuild, and
	// applies again after a rollback.
	DataID string `json:"data"`
	// DetectedAt is when the crash was detected. Only a comparison that began later can verify the data.
	DetectedAt state.Stamp `json:"noticed"`
	// Setting is the unsafe setting, for example sync_binlog=0.
	Setting string `json:"setting"`
	// HostCrashed is true if the host went down too, so that the end of the binary log may be missing.
	HostCrashed bool `json:"host"`
	// Verified is true if the rows equal those of a healthy node, or if there is no node to compare with.
	Verified bool `json:"verified"`
	// PossibleLoss is true if the server has accepted writes since the crash, and no operator has acknowledged that.
	PossibleLoss bool `json:"possible_loss"`
}

// checkedRun describes a run of the server, from one start to the next, that the CrashDetector has checked.
type checkedRun struct {
	DataID     string      `json:"data"`
	RunID      state.RunID `json:"run,omitempty"`
	Started    state.Stamp `json:"started"`
	BootID     string      `json:"boot"` // the kernel's boot id
	Log        string      `json:"log"`  // the newest binary log at the time of the check; see binlog.Logs.Newest
	Durability Durability  `json:"flushes"`
}

// crashRecord is the content of crash.json.
type crashRecord struct {
	Run   checkedRun `json:"run"` // the run that was checked last
	Crash Crash      `json:"crash,omitzero"`
	// Intact is true if the server was seen writable, and since then has had no Crash and has kept its data.
	Intact bool `json:"intact,omitempty"`
	// Recent holds the times at which the last crashes of any kind were detected, newest first.
	Recent [3]state.Stamp `json:"recent,omitzero"`
}

// CrashDetector checks after each start of the server whether a crash preceded it that may have lost rows.
type CrashDetector struct {
	server   Server
	lastSeen LastSeenReader
	log      *slog.Logger
	record   *statedir.File[crashRecord]
	checking sync.Mutex // serialises Check, and is held during queries to the server
}

// NewCrashDetector returns a CrashDetector. It loads the record of mysqld's earlier crashes, and ignores that record if
// it is unreadable.
func NewCrashDetector(files *statedir.Dir, server Server, lastSeen LastSeenReader, log *slog.Logger) *CrashDetector {
	return &CrashDetector{server: server, lastSeen: lastSeen, log: log, record: statedir.Open[crashRecord](files, statedir.CrashFile)}
}

// Check determines, once after each start of mysqld, whether mysqld had crashed before that start and may have lost
// rows. It saves the result. Later calls only update the recorded durability settings, and note whether the server is
// writable. Check does nothing if obs shows an unreachable server. An error means that a query failed, so nothing is
// known about this start yet.
func (d *CrashDetector) Check(ctx context.Context, obs state.Observation) error {
	if !obs.Reachable {
		return nil
	}
	d.checking.Lock()
	defer d.checking.Unlock()

	previous := d.record.Get().Run
	if d.HasChecked(obs.Run()) {
		d.refreshDurability(obs)
		if obs.Writable() {
			d.record.Update(func(r *crashRecord) { r.Intact = true })
		}
		return nil
	}

	paths, err := d.server.PathVariables(ctx)
	if err != nil {
		return err
	}
	durability, err := readDurability(ctx, d.server)
	if err != nil {
		return err
	}
	logs := binlog.LogsOf(obs.Datadir, paths, "log_bin", false)
	run := checkedRun{RunID: obs.RunID, Started: state.StampOf(obs.StartedAt), BootID: proc.BootID(), Durability: *durability}
	run.DataID = (&LastSeen{Datadir: obs.Datadir, Paths: paths}).DataID()
	run.Log, _ = logs.Newest() // empty if binary logging is off

	setting := unsafeSetting(previous, run, obs.LogBin)
	sameData := previous.DataID != "" && previous.DataID == run.DataID
	crashed := sameData && d.crashedSince(ctx, logs, previous, obs)
	mayHaveLostRows := setting != "" && crashed

	d.record.Update(func(r *crashRecord) {
		r.Run = run
		if crashed && obs.LogBin { // without binary logs every restart looks like a crash
			copy(r.Recent[1:], r.Recent[:])
			r.Recent[0] = state.StampOf(time.Now())
		}
		r.Intact = r.Intact && !mayHaveLostRows && sameData
		if mayHaveLostRows {
			r.Crash = Crash{
				DataID:      run.DataID,
				DetectedAt:  state.StampOf(time.Now()),
				Setting:     setting,
				HostCrashed: previous.BootID != run.BootID,
				// A possible loss of rows in an earlier crash of the same data stays until an operator acknowledges it.
				PossibleLoss: r.Crash.DataID == run.DataID && r.Crash.PossibleLoss,
			}
		}
	})

	if mayHaveLostRows {
		d.log.Warn("mysqld crashed and may have lost committed rows; its data is not trusted until verified", "setting", setting)
	}
	return nil
}

// HasChecked reports whether run is the mysqld that Check has seen last.
func (d *CrashDetector) HasChecked(run state.Run) bool {
	last := d.record.Get().Run
	return run.Same(state.Run{RunID: last.RunID, ServerStart: last.Started}) && last.BootID == proc.BootID()
}

// unsafeSetting returns the durability setting, as name=value, through which a crash between two runs of mysqld could
// have lost rows. A run lasts from one start to the next. It returns "" if there is no such setting, or if the data was
// replaced between the runs. The settings of both runs are checked, because mysqld may also have started with the later
// settings and crashed unobserved in between.
func unsafeSetting(previous, run checkedRun, logBin bool) string {
	if previous.DataID == "" || previous.DataID != run.DataID {
		return ""
	}

	hostCrashed := previous.BootID != run.BootID
	for _, durability := range []Durability{previous.Durability, run.Durability} {
		if !logBin {
			durability.SyncBinlog = 1 // the setting has no effect without a binary log
		}
		if setting := durability.lossySetting(hostCrashed); setting != "" {
			return setting
		}
	}
	return ""
}

// crashedSince reports whether mysqld has crashed since an earlier check. The parameter previous describes the mysqld
// process that was running at that check. crashedSince assumes a crash unless the binary logs show a clean shutdown.
func (d *CrashDetector) crashedSince(ctx context.Context, logs binlog.Logs, previous checkedRun, obs state.Observation) bool {
	if !obs.LogBin {
		return true
	}
	crashed, err := logs.CrashedSince(ctx, previous.Log, d.server.BinlogClosedCleanly)
	if err != nil {
		d.log.Warn("cannot tell whether mysqld was shut down cleanly", "error", err)
	}
	return crashed || err != nil
}

// refreshDurability updates the recorded values of sync_binlog and innodb_flush_log_at_trx_commit for the running
// mysqld, because SET GLOBAL may have changed them. It takes them from mysqld's last known state, which is refreshed
// periodically.
func (d *CrashDetector) refreshDurability(obs state.Observation) {
	last, err := d.lastSeen.LastSeen()
	if err == nil && last.Durability != nil && last.Observation.Run().Same(obs.Run()) {
		d.record.Update(func(r *crashRecord) { r.Run.Durability = *last.Durability })
	}
}

// Crash returns the last crash of mysqld that may have lost rows, and whether there was one. A crash does not count if
// the datadir's contents have been replaced since.
func (d *CrashDetector) Crash() (Crash, bool) {
	if r := d.record.Get(); r.Crash.DataID != "" && r.Crash.DataID == r.Run.DataID {
		return r.Crash, true
	}
	return Crash{}, false
}

// CrashesSince returns how many crashes of mysqld were detected after t, up to three. It includes the crashes that
// cannot have lost rows.
func (d *CrashDetector) CrashesSince(t time.Time) (n int) {
	for _, at := range d.record.Get().Recent {
		if at.After(t) {
			n++
		}
	}
	return n
}

// LastCrash returns when the last crash of mysqld was detected, or zero if none was. It includes the crashes that cannot
// have lost rows.
func (d *CrashDetector) LastCrash() time.Time {
	return d.record.Get().Recent[0].Time
}

// Intact reports whether the server is known to have all the data that it had when it was last writable.
func (d *CrashDetector) Intact() bool {
	return d.record.Get().Intact
}

// UpdateCrash stores changes to the recorded crash, for example that the data has been verified since. It does nothing
// if a later crash has been recorded in the meantime.
func (d *CrashDetector) UpdateCrash(crash Crash) {
	d.record.Update(func(r *crashRecord) {
		if r.Crash.DetectedAt.Equal(crash.DetectedAt.Time) {
			r.Crash = crash
		}
	})
}
