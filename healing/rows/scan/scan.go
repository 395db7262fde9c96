package scan

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/threads"
	"resilver/healing/rows/repair"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Settings are what an operator has configured; they may change at any time.
type Settings struct {
	Interval     time.Duration // in which each table is compared once; 0: only when it is asked for
	MaxRate      int64         // bytes of tables in a second; 0: no bound
	MaxLag       time.Duration // of replicas, beyond which it waits
	StallTimeout time.Duration // without progress
	MaxRows      int           // that are repaired
	AutoRepair   bool          // rows are repaired, and not only reported
	Exclude      []string      // tables that are not compared: model.TableName.ExcludedBy
}

// Server is what is asked of this node's server; see mysql.Server.
type Server interface {
	mysqld.Repairer
	Executed(ctx context.Context) (string, error)
	SampleChunks(ctx context.Context, chunks []model.Chunk, record func(index int, sample model.Chunk) bool) error
	DiffRows(ctx context.Context, want []model.Chunk) ([]model.RowDiff, string, error)
	Variables(ctx context.Context, names ...string) (map[string]string, error)
	LastKey(ctx context.Context, t model.TableName) (model.Key, error)
	DumpExtraRows(ctx context.Context, there []model.Chunk, write func(rows int, text string) error) error
}

// Options is what a Scanner needs.
type Options struct {
	Node            string
	StateDir        string
	Settings        func() Settings
	DataID          func() string            // tells this node's data from those that a rebuild brings
	Datadir         func() string            // of the live server; empty: not known
	StagingDir      string                   // rebuild.staging_dir
	Idle            func() bool              // this node is not being rebuilt
	LastObservation func() state.Observation // the last look at this node's server
	MaxReportAge    time.Duration
	Cluster         model.Cluster
	Leases          model.Leases
	Server          Server
	Threads         *threads.Owner
	// FetchChecksums asks a node for sums of its rows, or for the rows.
	FetchChecksums func(ctx context.Context, node string, order model.ChecksumRequest) (model.Checksums, error)
	// State asks a node for its present state.
	State func(ctx context.Context, node string) (model.PeerState, error)
	// AfterCrash is what crashes ask of the comparison now; it may be nil.
	AfterCrash func() AfterCrash
	// LeaveSemiSync is required if semi-sync may be managed.
	LeaveSemiSync model.LeaveSemiSync
	// Failpoint is called at named points of a repair, for crash tests; it may be nil.
	Failpoint func(point string)
	Logger    *slog.Logger
}

// Scanner compares this node's rows with the primary's.
type Scanner struct {
	opts Options

	mu       sync.Mutex
	stored   *persistentState
	requests []*request // by operators, the oldest first
	// unverified is what a repair has left to be compared, nil for nothing.
	unverified *repair.Unverified
	// newerTables are those of its tables that only may have its rows, and local are tables of this
	// replica alone.
	newerTables, localOnlyTables []model.TableName
	// stopped says that an operator wants what he has asked for to end.
	stopped    bool
	progress   progress
	readRate   readRate
	waitReason string    // it does not go on
	savedAt    time.Time // by the comparison alone
	saveMu     sync.Mutex
	listMu     sync.Mutex    // keeps Begin and Run from listing the tables twice for one request
	listedAt   time.Time     // when the primary's tables were last listed
	wake       chan struct{} // an operator waits

	crash            AfterCrash // as it was last taken up,
	crashRequestedAt time.Time  // and when a comparison was last requested for it
}

// progress is that of the tables which are being compared.
type progress struct {
	tablesLeft int
	table      string
	totalBytes int64
	doneBytes  int64
}

// New begins with what an earlier process kept.
func New(o Options) (*Scanner, error) {
	if o.Node == "" || o.StateDir == "" || o.Settings == nil || o.DataID == nil || o.Datadir == nil || o.Idle == nil || o.LastObservation == nil || o.Cluster == nil ||
		o.Leases == nil || o.Server == nil || o.Threads == nil || o.FetchChecksums == nil || o.State == nil || o.Logger == nil {
		return nil, errors.New("scan: a required dependency is missing")
	}
	if o.Failpoint == nil {
		o.Failpoint = func(string) {}
	}
	if o.AfterCrash == nil {
		o.AfterCrash = func() AfterCrash { return AfterCrash{} }
	}
	is, err := loadState(o.StateDir)
	if err != nil {
		o.Logger.Warn("cannot read the saved scan state; restarting the scan from the beginning", "error", err)
	}
	return &Scanner{opts: o, stored: is, wake: make(chan struct{}, 1)}, nil
}

const (
	passInterval  = time.Second
	retryInterval = 5 * time.Second // where it could not go on
	saveInterval  = 20 * time.Second
	// maxTablesPerComparison is the most tables in one comparison. Requests are prefetched and shared only within a comparison.
	maxTablesPerComparison = 5000
	// missingTableRetry is before the primary is asked again for a table that it did not have.
	missingTableRetry = 10 * time.Second
)

// listInterval is how often the primary is asked which tables there are.
func listInterval(every time.Duration) time.Duration {
	if every == 0 {
		return time.Hour
	}
	return min(time.Hour, every/10)
}

// Run compares until ctx ends.
func (s *Scanner) Run(ctx context.Context) error {
	for pause := passInterval; s.wait(ctx, pause); {
		err := s.runPass(ctx)
		s.mu.Lock()
		why := ""
		if pause = passInterval; err != nil && ctx.Err() == nil {
			pause, why = retryInterval, err.Error()
		}
		if quote.Changed(&s.waitReason, why) && why != "" {
			s.opts.Logger.Info("scan postponed", "reason", why)
		}
		s.mu.Unlock()
	}
	return s.save()
}

// stagingArea is where the live server's files are, and what is kept of them.
func (s *Scanner) stagingArea() (datadir.StagingArea, error) {
	dir := s.opts.Datadir()
	if dir == "" {
		return datadir.StagingArea{}, errors.New("the server's datadir is not known yet")
	}
	return datadir.StagingAreaFor(dir, s.opts.StagingDir)
}

// wait pauses until the next look, or until an operator or urgent work needs one. It returns false if ctx has ended.
func (s *Scanner) wait(ctx context.Context, pause time.Duration) bool {
	wasBlocked := pause > passInterval && s.urgentWorkBlocked()
	for left := pause; left > 0; left -= passInterval {
		select {
		case <-ctx.Done():
			return false
		case <-s.wake:
			return true
		case <-time.After(retry.UntilNextTick(passInterval)):
		}
		if left > passInterval && (s.urgentWorkArrived() || wasBlocked && !s.urgentWorkBlocked()) {
			break
		}
	}
	return true
}

// wakeUp ends the current or the next wait.
func (s *Scanner) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// runPass does what is due: tables to be compared, or rows that differ.
func (s *Scanner) runPass(ctx context.Context) error {
	if err := s.finishInterruptedRepair(ctx); err != nil {
		return err
	}
	if err := s.loadUnverified(ctx); err != nil {
		return err
	}
	s.discardStaleState()
	s.requestAfterCrash()
	if !s.hasWork() {
		return nil
	}
	if err := s.releaseOrphanedLease(ctx); err != nil {
		return err
	}
	primary, err := s.currentPrimary()
	if err == nil && primary == "" && s.unverified != nil {
		err = errors.New(s.disabledReason())
	}
	if err != nil || primary == "" {
		return err
	}
	if !s.urgent() && s.repairsBesideRebuild() {
		return s.examineDifferences(ctx, primary)
	}
	if err := s.refreshTableList(ctx, primary); err != nil {
		return err
	}
	if err := s.findLocalOnlyTables(ctx, primary); err != nil {
		return err
	}
	if err := s.finishVerification(ctx); err != nil {
		return err
	}
	for todo := s.nextTables(); len(todo) > 0; todo = s.nextTables() {
		if err := s.compareTables(ctx, primary, todo); err != nil {
			return err
		}
		if err := s.finishVerification(ctx); err != nil {
			return err
		}
		if err := s.examineDifferences(ctx, primary); err != nil || s.unverified != nil { // which is read anew before the next round
			return err
		}
		if s.urgentWorkArrived() {
			s.wakeUp()
			return nil
		}
	}
	return s.examineDifferences(ctx, primary)
}

// discardStaleState forgets what was found in other data, and in tables that are excluded by now.
func (s *Scanner) discardStaleState() {
	data, set := s.opts.DataID(), s.opts.Settings()
	s.mu.Lock()
	defer s.mu.Unlock()
	if data != "" && s.stored.DataID != data {
		s.stored, s.listedAt = &persistentState{Version: stateVersion, DataID: data, Since: state.StampOf(time.Now()), Repaired: map[string]repairedRow{}}, time.Time{}
	}
	s.applyExcludeLocked(set)
}

// applyExcludeLocked has verify.exclude count as it is now, and says whether it has changed; with the lock.
func (s *Scanner) applyExcludeLocked(set Settings) bool {
	if !s.stored.setExclude(set.Exclude) {
		return false
	}
	for _, r := range s.requests {
		maps.DeleteFunc(r.remaining, func(t model.TableName, _ bool) bool { return t.ExcludedBy(set.Exclude) != "" })
	}
	return true
}

// refreshTableList asks the primary which tables there are, now and then, and for each request.
func (s *Scanner) refreshTableList(ctx context.Context, primary string) error {
	s.listMu.Lock()
	defer s.listMu.Unlock()

	s.mu.Lock()
	known := time.Since(s.listedAt) < listInterval(s.opts.Settings().Interval)
	if _, waiting := s.unverifiedTablesLocked(); len(waiting) > 0 && s.listedAllLocked(s.unverified.Tables) {
		known = true // listing many tables takes seconds, during which the node is no candidate
	} else if s.unverified != nil {
		known = known && s.listedAt.After(s.unverified.At.Time) && !(s.anyUnlistedLocked(s.unverified.Tables) && time.Since(s.listedAt) > missingTableRetry)
	}
	asked := slices.Clone(s.requests) // a later one may be about a table that was made meanwhile
	for _, r := range asked {
		known = known && r.listed
	}
	s.mu.Unlock()
	if known {
		return nil
	}
	all, err := s.opts.FetchChecksums(ctx, primary, model.ChecksumRequest{ListTables: true, Urgent: s.urgent()})
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.stored.setTables(all.Tables, all.Skipped)
	s.listedAt, s.localOnlyTables = time.Now(), nil
	for _, r := range asked {
		r.resolveTables(s.stored)
	}
	s.mu.Unlock()
	return s.save()
}

// save keeps the state. The disk may take its time: others read it meanwhile.
func (s *Scanner) save() error {
	s.saveMu.Lock()
	defer s.saveMu.Unlock()
	s.savedAt = time.Now()
	s.mu.Lock()
	text, err := json.Marshal(s.stored)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return statedir.Save(filepath.Join(s.opts.StateDir, fileName), text)
}
