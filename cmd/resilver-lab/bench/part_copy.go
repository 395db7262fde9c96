package bench

import (
	"context"
	"errors"
	"fmt"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// What is measured of copies, outages and idle sidecars.
var (
	clonePlainTCP          = Figure{Name: "copy.plain", Text: "temporary mysqld, CLONE over plain TCP", Unit: unitSeconds}
	cloneTLS               = Figure{Name: "copy.tls", Text: "temporary mysqld, CLONE with its own TLS", Unit: unitSeconds}
	clonePlainTCPStatement = Figure{Name: "copy.plain_alone", Text: "of which the CLONE statement", Unit: unitSeconds}
	cloneTLSStatement      = Figure{Name: "copy.tls_alone", Text: "of which the CLONE statement", Unit: unitSeconds}
	cloneBackupPipeline    = Figure{Name: "copy.pipe", Text: "mariadb-backup | mbstream, on one machine", Unit: unitSeconds}
	cloneResilver          = Figure{Name: "copy.stage", Text: "resilver's stage step: temporary mysqld, CLONE, mTLS", Unit: unitSeconds}
	cloneDonorCPU          = Figure{Name: "copy.donor_cpu", Text: "CPU time of the donor's sidecar per GB", Unit: unitSeconds}
	cloneRecipientCPU      = Figure{Name: "copy.recipient_cpu", Text: "CPU time of the recipient's sidecar per GB", Unit: unitSeconds}

	// Ours is outage_seconds of the history: from when the old server is closed to clients until the
	// new one replicates and lets them in. Nearly all of it is the boot of mysqld.
	downtimeRestart       = Figure{Name: "outage.restart", Text: "graceful restart, idle", Unit: unitSeconds}
	downtimeRebuild       = Figure{Name: "outage.resilver", Text: "rebuild by resilver, idle", Unit: unitSeconds}
	downtimeManualRebuild = Figure{Name: "outage.old_way", Text: "manual rebuild, idle", Unit: unitSeconds}
	downtimeRestartLoaded = Figure{Name: "outage.restart_load", Text: "graceful restart, under load", Unit: unitSeconds}
	downtimeRebuildLoaded = Figure{Name: "outage.resilver_load", Text: "rebuild by resilver, under load", Unit: unitSeconds}
	downtimeRestartSmall  = Figure{Name: "outage.restart_small", Text: "graceful restart, small", Unit: unitSeconds}
	downtimeRebuildSmall  = Figure{Name: "outage.resilver_small", Text: "rebuild by resilver, small", Unit: unitSeconds}
	downtimeCleanRestart  = Figure{Name: "outage.restart_clean", Text: "graceful restart, idle, no dirty pages", Unit: unitSeconds}

	dirtyRestart       = Figure{Name: "dirty.restart", Text: "before a graceful restart, idle", Unit: unitPages}
	dirtyRebuild       = Figure{Name: "dirty.resilver", Text: "before a rebuild by resilver, idle", Unit: unitPages}
	dirtyRestartLoaded = Figure{Name: "dirty.restart_load", Text: "before a graceful restart, under load", Unit: unitPages}
	dirtyRebuildLoaded = Figure{Name: "dirty.resilver_load", Text: "before a rebuild by resilver, under load", Unit: unitPages}
	dirtyRestartSmall  = Figure{Name: "dirty.restart_small", Text: "before a graceful restart, small", Unit: unitPages}
	dirtyRebuildSmall  = Figure{Name: "dirty.resilver_small", Text: "before a rebuild by resilver, small", Unit: unitPages}

	clientRestart       = Figure{Name: "client.restart", Text: "graceful restart", Unit: unitSeconds}
	clientRebuild       = Figure{Name: "client.resilver", Text: "rebuild by resilver", Unit: unitSeconds}
	clientManualRebuild = Figure{Name: "client.old_way", Text: "manual rebuild", Unit: unitSeconds}

	commitWithoutClone = Figure{Name: "commit.alone", Text: "slowest commit, no clone running", Unit: unitMilliseconds}
	commitDuringClone  = Figure{Name: "commit.during", Text: "slowest commit during a clone", Unit: unitMilliseconds}

	// These count from when the applier stopped.
	healDetected    = Figure{Name: "heal.noticed", Text: "fault detected", Unit: unitSeconds}
	healLease       = Figure{Name: "heal.lease", Text: "rebuild lease granted (policy.broken_for: 2s)", Unit: unitSeconds}
	healReplicating = Figure{Name: "heal.replicating", Text: "replicating again", Unit: unitSeconds}
	healCaughtUp    = Figure{Name: "heal.caught_up", Text: "caught up with the primary", Unit: unitSeconds}

	idleRSS        = Figure{Name: "idle.rss", Text: "resident memory, highest of three sidecars", Unit: unitMegabytes}
	idleAnon       = Figure{Name: "idle.anonymous", Text: "anonymous memory, highest of three sidecars", Unit: unitMegabytes}
	idleCPU        = Figure{Name: "idle.cpu", Text: "CPU (share of one core), highest of three sidecars", Unit: unitPercent}
	idleStatements = Figure{Name: "idle.statements", Text: "statements per probe", Unit: unitNone}
)

// stepFigurePrefix begins the name of the figure of a rebuild's step.
const stepFigurePrefix = "step."

// copyFigures are an engine's figures in the order in which they are printed.
func copyFigures(o *Options) (fs figures) {
	raw, stage := []Figure{clonePlainTCP, clonePlainTCPStatement, cloneTLS, cloneTLSStatement}, cloneResilver
	if o.Engine == lab.MariaDB {
		raw, stage.Text = []Figure{cloneBackupPipeline}, "resilver's stage step: mariadb-backup, mTLS, mbstream"
	}
	fs.declare("Clone", append(raw, stage, cloneDonorCPU, cloneRecipientCPU)...)
	fs.declare("Outage", downtimeRestart, downtimeRebuild, downtimeManualRebuild, downtimeRestartLoaded, downtimeRebuildLoaded, downtimeRestartSmall, downtimeRebuildSmall, downtimeCleanRestart)
	fs.declare("Dirty pages in the replica's buffer pool", dirtyRestart, dirtyRebuild, dirtyRestartLoaded, dirtyRebuildLoaded, dirtyRestartSmall, dirtyRebuildSmall)
	fs.declare("Outage measured by a client", clientRestart, clientRebuild, clientManualRebuild)
	fs.declare("Commit latency with the primary as donor", commitWithoutClone, commitDuringClone)
	fs.declare("Time since the fault", healDetected, healLease, healReplicating, healCaughtUp)
	for _, step := range state.Steps() {
		if step != state.StepSettle { // it ends after the record
			fs.declare("Duration of each rebuild step", Figure{Name: stepFigurePrefix + string(step), Text: string(step), Unit: unitSeconds})
		}
	}
	fs.declare("Idle sidecar", idleRSS, idleAnon, idleCPU, idleStatements)
	return fs
}

// noiseAllowance is how much larger one median of a few rounds may be than another
// that is "no larger".
const noiseAllowance = 1.10

func copyPageRows(o *Options) []pageRow {
	return []pageRow{
		{"Time from the fault until replication resumes (`policy.broken_for: 2s`)", healReplicating},
		{"Clone time: resilver, over mutual TLS", cloneResilver},
		{"Clone time: `CLONE` without TLS", clonePlainTCP},
		{"Clone time: `CLONE` with its own TLS", cloneTLS},
		{"Clone time: `mariadb-backup` piped into `mbstream`", cloneBackupPipeline},
		{"Replica downtime: resilver, idle", downtimeRebuild},
		{fmt.Sprintf("Replica downtime: resilver, idle, with only %d MB", o.SmallMB), downtimeRebuildSmall},
		{"Replica downtime: resilver, under load", downtimeRebuildLoaded},
		{"Replica downtime: graceful restart, idle", downtimeRestart},
		{"Replica downtime: graceful restart, under load", downtimeRestartLoaded},
		{"Replica downtime: manual rebuild, idle", downtimeManualRebuild},
		{"Slowest commit on the primary while it is the donor", commitDuringClone},
		{"Slowest commit on the primary with no clone running", commitWithoutClone},
	}
}

var idlePageRows = []pageRow{
	{"Resident memory", idleRSS},
	{"Anonymous memory", idleAnon},
	{"CPU use (share of one core)", idleCPU},
}

// copyGoals are the project's for copies and idle sidecars, for medians but where a
// single round counts.
func copyGoals(*Options) []goal {
	return []goal{
		{"stage step with mTLS, relative to CLONE with its own TLS", []string{lab.MySQL}, medianRatio(cloneResilver, cloneTLS), 1.0, false, unitRatio},
		{"stage step with mTLS, relative to mariadb-backup piped into mbstream", []string{lab.MariaDB}, medianRatio(cloneResilver, cloneBackupPipeline), 1.15, false, unitRatio},
		{"outage against a graceful restart, idle", []string{lab.MySQL}, medianRatio(downtimeRebuild, downtimeRestart), 0.5, false, unitRatio},
		{"outage against a graceful restart, idle", []string{lab.MariaDB}, medianRatio(downtimeRebuild, downtimeRestart), 0.3, false, unitRatio},
		{"outage against a graceful restart, under load", nil, medianRatio(downtimeRebuildLoaded, downtimeRestartLoaded), 0.33, false, unitRatio},
		{"outage against a graceful restart, small", []string{lab.MySQL}, medianRatio(downtimeRebuildSmall, downtimeRestartSmall), 0.5, false, unitRatio},
		{"outage against a graceful restart, small", []string{lab.MariaDB}, medianRatio(downtimeRebuildSmall, downtimeRestartSmall), 0.3, false, unitRatio},
		{"outage no larger than at the small size", nil, medianRatio(downtimeRebuild, downtimeRebuildSmall), noiseAllowance, false, unitRatio},
		{"outage no larger under load than idle", nil, medianRatio(downtimeRebuildLoaded, downtimeRebuild), noiseAllowance, false, unitRatio},
		{"outage of the old way against ours", nil, medianRatio(downtimeManualRebuild, downtimeRebuild), 5, true, unitRatio},
		{"slowest commit in any round with the primary as donor", nil, maxValue(commitDuringClone), 150, false, unitMilliseconds},
		{"resident memory of an idle sidecar", nil, medianValue(idleRSS), 25, false, unitMegabytes},
		{"anonymous memory of an idle sidecar", nil, medianValue(idleAnon), 15, false, unitMegabytes},
		{"CPU of an idle sidecar (share of one core)", nil, medianValue(idleCPU), 0.5, false, unitPercent},
		{"statements per probe", nil, medianValue(idleStatements), 6, false, unitNone},
	}
}

// copySettings have every fault healed by a copy.
var copySettings = map[string]string{"repair.max_rows": "0"}

// runCopyPart measures rebuilds that copy, whatever the fault is, and idle sidecars.
func (b *bench) runCopyPart(ctx context.Context) error {
	if err := b.withLab(ctx, b.DataMB, (*testbed).measureLargeCluster); err != nil {
		return err
	}
	return b.withLab(ctx, b.SmallMB, (*testbed).measureSmallCluster)
}

// measureLargeCluster is everything that is measured at the given size.
func (s *testbed) measureLargeCluster(ctx context.Context) error {
	if err := s.measureIdleSidecars(ctx); err != nil {
		return err
	}
	// First what is not held against a raw copy: the first rebuild of a node
	// makes the template of its scratch server, and later ones find it.
	if err := s.runRounds(ctx, "primary as donor", s.commitLatencyWithoutClone(), s.commitLatencyAsDonor()); err != nil {
		return err
	}
	if err := s.runRounds(ctx, "idle", append(s.baselineClones(), s.automaticRebuild(), s.withDirtyPages(dirtyRebuild, s.requestedRebuild(downtimeRebuild, clientRebuild)),
		s.withDirtyPages(dirtyRestart, s.gracefulRestart(downtimeRestart, clientRestart)), s.gracefulRestart(downtimeCleanRestart, noFigure), s.manualRebuild())...); err != nil {
		return err
	}
	return s.runUnderLoad(ctx, func() error {
		return s.runRounds(ctx, "under load", s.withDirtyPages(dirtyRebuildLoaded, s.afterSoak(s.requestedRebuild(downtimeRebuildLoaded, noFigure))),
			s.withDirtyPages(dirtyRestartLoaded, s.afterSoak(s.gracefulRestart(downtimeRestartLoaded, noFigure))))
	})
}

// measureSmallCluster is the outage once more, with little data.
func (s *testbed) measureSmallCluster(ctx context.Context) error {
	return s.runRounds(ctx, "small", s.withDirtyPages(dirtyRebuildSmall, s.requestedRebuild(downtimeRebuildSmall, noFigure)),
		s.withDirtyPages(dirtyRestartSmall, s.gracefulRestart(downtimeRestartSmall, noFigure)))
}

// runUnderLoad runs f while a client writes.
func (s *testbed) runUnderLoad(ctx context.Context, f func() error) (err error) {
	load, err := s.cluster.StartLoad(ctx, s.Rate)
	if err != nil {
		return err
	}
	defer func() {
		result, stopErr := load.Stop()
		s.logf("load: %d writes acknowledged, %d failed", result.Acknowledged, result.Refused)
		if err == nil && result.Acknowledged == 0 {
			err = fmt.Errorf("the load wrote nothing: %s", result.LastError)
		}
		err = errors.Join(err, stopErr)
	}()
	return f()
}

// afterSoak lets the load run for a while before: caches fill, and everything
// has got used to it.
func (s *testbed) afterSoak(m measurement) measurement {
	soak := func(ctx context.Context) error { return lab.Pause(ctx, s.Soak) }
	return measurement{s, m.name, func(ctx context.Context) error { return runInOrder(ctx, soak, m.run) }}
}
