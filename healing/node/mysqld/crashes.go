package mysqld

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/statedir"
)

// CrashFile is the file of state_dir in which a CrashDetector keeps its findings.
const CrashFile = "crash.json"

// Crash is a crash that the server's durability settings may have made lose committed rows. Its
// GTIDs do not show that: the binary log can name transactions that the tables lack, and vice versa.
type Crash struct {
	DataID      string      `json:"data"`    // see LastSeen.DataID: a rebuild ends the matter, a rollback brings it back
	DetectedAt  state.Stamp `json:"noticed"` // only a comparison that began later verifies the data
	Setting     string      `json:"setting"` // as sync_binlog=0
	HostCrashed bool        `json:"host"`    // the host went down too, so the binary log may be short
	// Verified says that the rows equal those of a sound node, or that there is none to compare with.
	Verified bool `json:"verified"`
	// PossibleLoss says that the server has taken writes since, and that no operator has acknowledged it.
	PossibleLoss bool `json:"possible_loss"`
}

// checkedRun is the run of the server that was checked last.
type checkedRun struct {
	DataID     string      `json:"data"`
	Started    state.Stamp `json:"started"`
	BootID     string      `json:"boot"` // the kernel's boot id
	Log        string      `json:"log"`  // the newest binary log then, see binlog.Logs.Newest
	Durability Durability  `json:"flushes"`
}

type crashRecord struct {
	Run   checkedRun `json:"run"`
	Crash Crash      `json:"crash,omitzero"`
	// Intact says that the server was seen writable, and has since had neither another datadir nor a Crash.
	Intact bool `json:"intact,omitempty"`
	// Recent holds when the last crashes of any kind were detected, the newest first.
	Recent [3]state.Stamp `json:"recent,omitzero"`
}

// CrashDetector checks each start of the server for a crash before it that may have cost rows.
type CrashDetector struct {
	path     string
	server   Server
	lastSeen LastSeenReader
	log      *slog.Logger
	writes   statedir.Queue

	checking sync.Mutex // held across questions to the server; mu is not
	mu       sync.Mutex
	record   crashRecord
}

// NewCrashDetector goes on from what an earlier process has stored.
func NewCrashDetector(stateDir string, server Server, known LastSeenReader, log *slog.Logger) *CrashDetector {
	d := &CrashDetector{path: filepath.Join(stateDir, CrashFile), server: server, lastSeen: known, log: log}
	if _, err := statedir.Load(d.path, &d.record); err != nil {
		log.Warn("cannot read the record of earlier mysqld crashes; ignoring it", "error", err)
		d.record = crashRecord{}
	}
	return d
}

// Check examines the run in which the server was observed, unless that was done before. An error
// means that the server did not answer: nothing is known about this run yet.
func (d *CrashDetector) Check(ctx context.Context, obs state.Observation) error {
	if !obs.Reachable {
		return nil
	}
	d.checking.Lock()
	defer d.checking.Unlock()

	d.mu.Lock()
	previous := d.record.Run
	d.mu.Unlock()
	if state.SameStart(previous.Started.Time, obs.StartedAt) && previous.BootID == proc.BootID() {
		d.refreshDurability(obs)
		if obs.Writable() {
			d.update(func(r *crashRecord) { r.Intact = true })
		}
		return nil
	}

	paths, err := d.server.Paths(ctx)
	if err != nil {
		return err
	}
	flushes, err := readDurability(ctx, d.server)
	if err != nil {
		return err
	}
	logs := binlog.LogsOf(obs.Datadir, paths, "log_bin", false)
	run := checkedRun{Started: state.StampOf(obs.StartedAt), BootID: proc.BootID(), Durability: *flushes}
	run.DataID = (&LastSeen{Datadir: obs.Datadir, Paths: paths}).DataID()
	run.Log, _ = logs.Newest() // without binary logs there is none

	setting := unsafeSetting(previous, run, obs.LogBin)
	sameData := previous.DataID != "" && previous.DataID == run.DataID
	unclean := sameData && d.crashedSince(ctx, logs, previous, obs)
	crashed := setting != "" && unclean
	d.update(func(r *crashRecord) {
		r.Run = run
		if unclean && obs.LogBin { // without binary logs every restart looks like a crash
			copy(r.Recent[1:], r.Recent[:])
			r.Recent[0] = state.StampOf(time.Now())
		}
		r.Intact = r.Intact && !crashed && run.DataID != "" && run.DataID == previous.DataID
		if crashed {
			unacknowledged := r.Crash.DataID == run.DataID && r.Crash.PossibleLoss
			r.Crash = Crash{DataID: run.DataID, DetectedAt: state.StampOf(time.Now()), Setting: setting, HostCrashed: previous.BootID != run.BootID, PossibleLoss: unacknowledged}
		}
	})
	if crashed {
		d.log.Warn("mysqld crashed and may have lost committed rows; its data is not trusted until verified", "setting", setting)
	}
	return nil
}

// unsafeSetting is the setting by which a crash between two runs could have lost rows; empty if
// there is none. Runs in between that nobody observed were configured like the later one.
func unsafeSetting(previous, run checkedRun, logBin bool) string {
	if previous.DataID == "" || previous.DataID != run.DataID {
		return ""
	}
	for _, flushes := range []Durability{previous.Durability, run.Durability} {
		if !logBin {
			flushes.SyncBinlog = 1
		}
		if setting := flushes.lossySetting(previous.BootID != run.BootID); setting != "" {
			return setting
		}
	}
	return ""
}

// crashedSince assumes a crash unless the binary logs show a clean shutdown.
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

// refreshDurability takes up a SET GLOBAL, which the Keeper reads periodically.
func (d *CrashDetector) refreshDurability(obs state.Observation) {
	last, err := d.lastSeen.LastSeen()
	if err == nil && last.Durability != nil && state.SameStart(last.Observation.StartedAt, obs.StartedAt) {
		d.update(func(r *crashRecord) { r.Run.Durability = *last.Durability })
	}
}

// Crash returns the last such crash of the live data; false if they had none.
func (d *CrashDetector) Crash() (Crash, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if crash := d.record.Crash; crash.DataID != "" && crash.DataID == d.record.Run.DataID {
		return crash, true
	}
	return Crash{}, false
}

// CrashesSince returns how many crashes were detected after t, up to three. It counts harmless ones too.
func (d *CrashDetector) CrashesSince(t time.Time) (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, at := range d.record.Recent {
		if at.After(t) {
			n++
		}
	}
	return n
}

// Intact says that the server is known to have everything that it had when it was last writable.
func (d *CrashDetector) Intact() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.record.Intact
}

// Resolve stores what has become of a crash, unless a later one has replaced it.
func (d *CrashDetector) Resolve(crash Crash) {
	d.update(func(r *crashRecord) {
		if r.Crash.DetectedAt.Equal(crash.DetectedAt.Time) {
			r.Crash = crash
		}
	})
}

// update changes the record. It counts for this process even if the disk is full or hung.
func (d *CrashDetector) update(change func(*crashRecord)) {
	d.mu.Lock()
	before := d.record
	change(&d.record)
	changed := d.record != before
	d.mu.Unlock()
	if !changed {
		return
	}

	if err := d.writes.Write(statedir.SyncTimeout, d.save); err != nil {
		d.log.Warn("cannot save the result of the mysqld crash check", "error", err)
	}
}

// save writes the current record, so the order in which updates are queued does not matter.
func (d *CrashDetector) save() error {
	d.mu.Lock()
	record := d.record
	d.mu.Unlock()
	return statedir.Store(d.path, record)
}

// Wait returns once the record is written, however long the disk takes.
func (d *CrashDetector) Wait() { d.writes.Wait() }
