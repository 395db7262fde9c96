package archiver

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/healing/backup/store"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	sampleInterval = time.Second
	// idleTick is how often a node checks whether it has work, and retryInterval how soon it repeats a failed round.
	idleTick      = 5 * time.Second
	retryInterval = 10 * time.Second
	queryTimeout  = 10 * time.Second
)

// Options configures an Archiver.
type Options struct {
	Node, Cluster string
	Config        func() config.Backup
	Server        Server
	Logs          func() (binlog.Logs, error)
	// Unlogged describes the schemas that binary log filters exclude, or returns "".
	Unlogged func() string
	// MaySupply reports whether this node is a sound replica, whose binary logs can stand in for the primary's.
	MaySupply func() bool
	PeerState func(ctx context.Context, node string) (model.PeerState, error)
	State     func() model.ConsensusState
	Update    func(context.Context, model.BackupUpdate) error
	Logger    *slog.Logger
	// ReadBarrier returns nil once State has the primary record that a quorum has.
	ReadBarrier func(context.Context) error
	// EncryptingPeers returns the other nodes that have backup.age.recipients.
	EncryptingPeers func() []string
	// Evidence returns what the cluster knows against its backups.
	Evidence func() model.BackupEvidence
}

// Server is this node's mysqld.
type Server interface {
	Observe(ctx context.Context) state.Observation
	ExecutedGTIDs(ctx context.Context) (string, error)
	// KeyStore returns the name of the key store that the server has loaded, or "".
	KeyStore(ctx context.Context) (string, error)
	RotateBinlog(ctx context.Context) error
}

// Archiver does one data node's part in the binary log archive.
type Archiver struct {
	opts    Options
	samples sampleLog
	// Only tests change these two.
	segmentBytes int64
	probe        func(*backup.Repository, context.Context) (store.ProbeResult, error)

	// The rest is used only by the goroutine that archives.
	nextRound time.Time
	session   backup.Session
	repo      *backup.Repository
	timeline  *backup.Timeline // the current one; nil if the store has none, or has not been listed
	listedAt  time.Time
	evidence  model.BackupEvidence
	cursor    cursor
	keyStore  keyStoreReading
	foundEnd  foundEnd
	probed    storeProbe
	primaryState

	plaintextAllowedIn storeEpoch
}

// New returns an Archiver.
func New(opts Options) *Archiver {
	return &Archiver{opts: opts, segmentBytes: maxSegmentBytes, probe: (*backup.Repository).Probe}
}

// Run archives whenever backup.archive_binlogs is set and it is this node's turn, until ctx ends.
func (a *Archiver) Run(ctx context.Context) error {
	var sampler sync.WaitGroup
	defer sampler.Wait()
	sampler.Go(func() {
		for next := sampleInterval; retry.Wait(ctx, retry.UntilNextTick(next)) == nil; {
			next = a.takeSample(ctx)
		}
	})

	// The delay lets a round use the sample of its own second.
	for retry.Wait(ctx, retry.UntilNextTick(min(idleTick, a.opts.Config().ArchiveInterval))+a.sampleDelay()) == nil {
		a.tick(ctx, time.Now())
	}
	return nil
}

func (a *Archiver) sampleDelay() time.Duration {
	if !a.opts.Config().ArchiveBinlogs {
		return 0 // an idle sidecar's loops wake up together
	}
	return sampleInterval / 10
}

// isPrimary reports whether this node's server is the recorded primary, and no other is about to be.
func (a *Archiver) isPrimary(cluster model.ConsensusState) bool {
	record := cluster.Primary
	return record != nil && record.Node == a.opts.Node && !record.ChangeInProgress()
}

// takeSample notes the GTID set if this node archives as the primary, and returns when to call it again.
func (a *Archiver) takeSample(ctx context.Context) time.Duration {
	enabled := a.opts.Config().ArchiveBinlogs
	if !enabled || !a.isPrimary(a.opts.State()) {
		a.samples.clear()
		if !enabled {
			return idleTick
		}
		return sampleInterval
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if text, err := a.opts.Server.ExecutedGTIDs(ctx); err == nil {
		if executed, err := gtidset.Parse(text); err == nil {
			a.samples.add(executed, time.Now())
		}
	}
	return sampleInterval
}

func (a *Archiver) tick(ctx context.Context, now time.Time) {
	cfg, cluster := a.opts.Config(), a.opts.State()
	// A longer wait means that the clock has been set back, or that the interval has been shortened.
	wait := a.nextRound.Sub(now)
	if evidence := a.opts.Evidence(); !reflect.DeepEqual(evidence, a.evidence) { // the window may have changed
		a.evidence, a.listedAt, a.window, wait = evidence, time.Time{}, backup.Window{}, 0
	}
	if !cluster.Quorum || cluster.ClusterID == "" || wait > 0 && wait <= max(cfg.ArchiveInterval, retryInterval) {
		return
	}

	var err error
	_, registered := cluster.Backups.Archivers[a.opts.Node]
	report := cluster.Backups.Archive
	switch {
	case registered != cfg.ArchiveBinlogs:
		err = a.opts.Update(ctx, model.BackupUpdate{Archiver: &cfg.ArchiveBinlogs})
	case cfg.ArchiveBinlogs && a.isPrimary(cluster):
		err = a.runAsPrimary(ctx, cfg, cluster, now)
	case cfg.ArchiveBinlogs && report != nil && report.Wanted != "" && a.opts.MaySupply():
		err = a.supply(ctx, cfg, cluster)
	default:
		a.timeline, a.listedAt, a.primaryState = nil, time.Time{}, primaryState{}
	}

	if err != nil && ctx.Err() == nil {
		a.opts.Logger.Warn("cannot archive binary logs", "error", err)
		a.nextRound = time.Now().Add(retryInterval)
	}
}

// supply archives the transactions that the primary's logs lack, as far as this replica's logs have them.
func (a *Archiver) supply(ctx context.Context, cfg config.Backup, cluster model.ConsensusState) error {
	report := cluster.Backups.Archive
	wanted, err := gtidset.Parse(report.Wanted)
	if err != nil || cluster.Primary == nil || report.Node != cluster.Primary.Node || cluster.Primary.ChangeInProgress() {
		return err
	}

	self := a.observe(ctx)
	if !self.Reachable || !self.LogBin {
		return nil
	}
	if err := a.open(ctx, cfg, self); err != nil {
		return err
	}
	if err := a.probeStore(ctx); err != nil || a.probed.overwrites {
		return err
	}
	if err := a.list(ctx, cluster.ClusterID); err != nil {
		return err
	}
	t := a.timeline
	if t == nil || t.Number != report.Timeline || t.History != historyOf(cluster) || t.Damage != nil || t.Last.After.Reaches(wanted) {
		return nil
	}
	return a.appendUpTo(ctx, self, []sample{{executed: wanted, from: time.Now()}}, nil)
}

func (a *Archiver) observe(ctx context.Context) state.Observation {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return a.opts.Server.Observe(ctx)
}

// open makes a.repo the configured store. It fails if that would hold an encrypted cluster's rows in plain text.
func (a *Archiver) open(ctx context.Context, cfg config.Backup, self state.Observation) error {
	repo, err := a.session.Open(cfg)
	if err != nil {
		return err
	}
	if repo != a.repo {
		a.repo, a.timeline, a.listedAt = repo, nil, time.Time{}
	}
	if a.repo.Encrypts() {
		return nil
	}

	keyStore, err := a.loadedKeyStore(ctx, self)
	if keyStore != "" {
		return errors.New("mysqld has loaded " + keyStore + ", and the archive would hold its encrypted rows in plain text. " +
			"Fix: set backup.age.recipients on every data node, and run `systemctl reload resilver`")
	}
	if err != nil {
		return err
	}
	return a.refusePlaintext(ctx)
}

// keyStoreReading is the answer of one mysqld process to [Server.KeyStore].
type keyStoreReading struct {
	name   string
	run    state.Run
	readAt time.Time
}

// loadedKeyStore asks only now and then, because a MySQL without a keyring logs a warning each time. A key store is normally
// loaded at the server's start.
func (a *Archiver) loadedKeyStore(ctx context.Context, self state.Observation) (string, error) {
	if last := a.keyStore; time.Since(last.readAt) < time.Hour && last.run.Same(self.Run()) {
		return last.name, nil
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	name, err := a.opts.Server.KeyStore(ctx)
	if err == nil {
		a.keyStore = keyStoreReading{name: name, run: self.Run(), readAt: time.Now()}
	}
	return name, err
}

// list makes a.timeline this cluster's newest timeline in the store.
func (a *Archiver) list(ctx context.Context, clusterID string) error {
	timeline, err := a.repo.NewestTimeline(ctx, clusterID)
	if err != nil {
		return err
	}
	a.timeline, a.listedAt = timeline, time.Now()
	if timeline == nil {
		return nil
	}
	return timeline.ReplaceLostInfo(ctx)
}
