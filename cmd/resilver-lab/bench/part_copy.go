package bench

import (
	"context"
	"errors"
	"fmt"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// The figures of clones, replica downtime and idle sidecars.
var (
	clonePlainTCP          = Figure{Name: "copy.plain", Text: "temporary mysqld, CLONE over plain TCP", Unit: unitSeconds}
	cloneTLS               = Figure{Name: "copy.tls", Text: "temporary mysqld, CLONE with its own TLS", Unit: unitSeconds}
	clonePlainTCPStatement = Figure{Name: "copy.plain_alone", Text: "of which the CLONE statement", Unit: unitSeconds}
	cloneTLSStatement      = Figure{Name: "copy.tls_alone", Text: "of which the CLONE statement", Unit: unitSeconds}
	cloneBackupPipeline    = Figure{Name: "copy.pipe", Text: "mariadb-backup | mbstream, on one machine", Unit: unitSeconds}
	cloneResilver          = Figure{Name: "copy.stage", Text: "resilver's stage step: temporary mysqld, CLONE, mTLS", Unit: unitSeconds}
	cloneDonorCPU          = Figure{Name: "copy.donor_cpu", Text: "CPU time of the donor's sidecar per GB", Unit: unitSeconds}
	cloneRecipientCPU      = Figure{Name: "copy.recipient_cpu", Text: "CPU time of the recipient's sidecar per GB", Unit: unitSeconds}

	// The downtime of a rebuild by resilver is outage_seconds in the history. It starts when the old server stops
	// accepting clients, and ends when the new one replicates and accepts them. Nearly all of it is mysqld's startup.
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

	// These times start when the SQL thread stops.
	healDetected    = Figure{Name: "heal.noticed", Text: "fault detected", Unit: unitSeconds}
	healLease       = Figure{Name: "heal.lease", Text: "rebuild lease granted (policy.broken_for: 2s)", Unit: unitSeconds}
	healReplicating = Figure{Name: "heal.replicating", Text: "replicating again", Unit: unitSeconds}
	healCaughtUp    = Figure{Name: "heal.caught_up", Text: "caught up with the primary", Unit: unitSeconds}

	idleRSS        = Figure{Name: "idle.rss", Text: "resident memory, highest of three sidecars", Unit: unitMegabytes}
	idleAnon       = Figure{Name: "idle.anonymous", Text: "anonymous memory, highest of three sidecars", Unit: unitMegabytes}
	idleCPU        = Figure{Name: "idle.cpu", Text: "CPU (share of one core), highest of three sidecars", Unit: unitPercent}
	idleStatements = Figure{Name: "idle.statements", Text: "statements per probe", Unit: unitNone}
)

// stepFigurePrefix is followed by the name of a rebuild step in the name of that step's figure.
const stepFigurePrefix = "step."

// copyFigures declares the figures of the copy part for one engine, in the order in which they are printed.
func copyFigures(opts *Options) (figs figures) {
	baselines := []Figure{clonePlainTCP, clonePlainTCPStatement, cloneTLS, cloneTLSStatement}
	resilverClone := cloneResilver
	if opts.Engine == lab.MariaDB {
		baselines = []Figure{cloneBackupPipeline}
		resilverClone.Text = "resilver's stage step: mariadb-backup, mTLS, mbstream"
	}
	figs.declare("Clone", append(baselines, resilverClone, cloneDonorCPU, cloneRecipientCPU)...)

	figs.declare("Outage", downtimeRestart, downtimeRebuild, downtimeManualRebuild, downtimeRestartLoaded,
		downtimeRebuildLoaded, downtimeRestartSmall, downtimeRebuildSmall, downtimeCleanRestart)
	figs.declare("Dirty pages in the replica's buffer pool", dirtyRestart, dirtyRebuild, dirtyRestartLoaded,
		dirtyRebuildLoaded, dirtyRestartSmall, dirtyRebuildSmall)
	figs.declare("Outage measured by a client", clientRestart, clientRebuild, clientManualRebuild)
	figs.declare("Commit latency with the primary as donor", commitWithoutClone, commitDuringClone)
	figs.declare("Time since the fault", healDetected, healLease, healReplicating, healCaughtUp)

	for _, step := range state.Steps() {
		if step == state.StepSettle {
			continue // this step ends after the history record is written
		}
		figure := Figure{Name: stepFigurePrefix + string(step), Text: string(step), Unit: unitSeconds}
		figs.declare("Duration of each rebuild step", figure)
	}

	figs.declare("Idle sidecar", idleRSS, idleAnon, idleCPU, idleStatements)
	return figs
}

// noiseAllowance is the ratio of two medians that still counts as "no larger", given that a run has only a few rounds.
const noiseAllowance = 1.10

func copyPageRows(opts *Options) []pageRow {
	return []pageRow{
		{"Time from the fault until replication resumes (`policy.broken_for: 2s`)", healReplicating},
		{"Clone time: resilver, over mutual TLS", cloneResilver},
		{"Clone time: `CLONE` without TLS", clonePlainTCP},
		{"Clone time: `CLONE` with its own TLS", cloneTLS},
		{"Clone time: `mariadb-backup` piped into `mbstream`", cloneBackupPipeline},
		{"Replica downtime: resilver, idle", downtimeRebuild},
		{fmt.Sprintf("Replica downtime: resilver, idle, with only %d MB", opts.SmallMB), downtimeRebuildSmall},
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

// copyGoals returns the targets for clones, replica downtime and idle sidecars.
func copyGoals(*Options) []goal {
	return []goal{
		ratioAtMost("stage step with mTLS, relative to CLONE with its own TLS",
			cloneResilver, cloneTLS, 1.0).onlyOn(lab.MySQL),
		ratioAtMost("stage step with mTLS, relative to mariadb-backup piped into mbstream",
			cloneResilver, cloneBackupPipeline, 1.15).onlyOn(lab.MariaDB),

		ratioAtMost("outage against a graceful restart, idle", downtimeRebuild, downtimeRestart, 0.5).onlyOn(lab.MySQL),
		ratioAtMost("outage against a graceful restart, idle", downtimeRebuild, downtimeRestart, 0.3).onlyOn(lab.MariaDB),
		ratioAtMost("outage against a graceful restart, under load", downtimeRebuildLoaded, downtimeRestartLoaded, 0.33),
		ratioAtMost("outage against a graceful restart, small",
			downtimeRebuildSmall, downtimeRestartSmall, 0.5).onlyOn(lab.MySQL),
		ratioAtMost("outage against a graceful restart, small",
			downtimeRebuildSmall, downtimeRestartSmall, 0.3).onlyOn(lab.MariaDB),
		ratioAtMost("outage no larger than at the small size", downtimeRebuild, downtimeRebuildSmall, noiseAllowance),
		ratioAtMost("outage no larger under load than idle", downtimeRebuildLoaded, downtimeRebuild, noiseAllowance),
		ratioAtLeast("outage of the old way against ours", downtimeManualRebuild, downtimeRebuild, 5),

		everyRoundAtMost("slowest commit in any round with the primary as donor", commitDuringClone, 150),

		medianAtMost("resident memory of an idle sidecar", idleRSS, 25),
		medianAtMost("anonymous memory of an idle sidecar", idleAnon, 15),
		medianAtMost("CPU of an idle sidecar (share of one core)", idleCPU, 0.5),
		medianAtMost("statements per probe", idleStatements, 6),
	}
}

// copySettings disable row repair, so that resilver heals every fault with a full rebuild.
var copySettings = map[string]string{"repair.max_rows": "0"}

// runCopyPart measures full rebuilds and idle sidecars.
func (b *bench) runCopyPart(ctx context.Context) error {
	if err := b.withLab(ctx, b.DataMB, (*testbed).measureLargeCluster); err != nil {
		return err
	}
	return b.withLab(ctx, b.SmallMB, (*testbed).measureSmallCluster)
}

// measureLargeCluster runs all measurements of the copy part that use the full data size.
func (tb *testbed) measureLargeCluster(ctx context.Context) error {
	if err := tb.measureIdleSidecars(ctx); err != nil {
		return err
	}

	// A node's first rebuild is slower, because it creates the template of the scratch server. These rounds therefore
	// come first: their rebuilds are not compared with a baseline clone.
	if err := tb.runRounds(ctx, "primary as donor", tb.commitLatencyWithoutClone(), tb.commitLatencyAsDonor()); err != nil {
		return err
	}

	idle := append(tb.baselineClones(),
		tb.automaticRebuild(),
		tb.withDirtyPages(dirtyRebuild, tb.requestedRebuild(downtimeRebuild, clientRebuild)),
		tb.withDirtyPages(dirtyRestart, tb.gracefulRestart(downtimeRestart, clientRestart)),
		tb.gracefulRestart(downtimeCleanRestart, noFigure),
		tb.manualRebuild(),
	)
	if err := tb.runRounds(ctx, "idle", idle...); err != nil {
		return err
	}

	return tb.runUnderLoad(ctx, func() error {
		return tb.runRounds(ctx, "under load",
			tb.withDirtyPages(dirtyRebuildLoaded, tb.afterSoak(tb.requestedRebuild(downtimeRebuildLoaded, noFigure))),
			tb.withDirtyPages(dirtyRestartLoaded, tb.afterSoak(tb.gracefulRestart(downtimeRestartLoaded, noFigure))),
		)
	})
}

// measureSmallCluster measures the replica's downtime in a rebuild and in a restart with the small data size.
func (tb *testbed) measureSmallCluster(ctx context.Context) error {
	return tb.runRounds(ctx, "small",
		tb.withDirtyPages(dirtyRebuildSmall, tb.requestedRebuild(downtimeRebuildSmall, noFigure)),
		tb.withDirtyPages(dirtyRestartSmall, tb.gracefulRestart(downtimeRestartSmall, noFigure)),
	)
}

// runUnderLoad calls run while a client writes to the primary. It fails if none of the writes is acknowledged.
func (tb *testbed) runUnderLoad(ctx context.Context, run func() error) (err error) {
	load, err := tb.cluster.StartLoad(ctx, tb.Rate)
	if err != nil {
		return err
	}
	defer func() {
		result, stopErr := load.Stop()
		tb.logf("load: %d writes acknowledged, %d failed", result.Acknowledged, result.Failed)
		if err == nil && result.Acknowledged == 0 {
			err = fmt.Errorf("the load wrote nothing: %s", result.LastError)
		}
		err = errors.Join(err, stopErr)
	}()

	return run()
}

// afterSoak delays a measurement by Options.Soak, so that the load can fill the caches and reach a steady state.
func (tb *testbed) afterSoak(inner measurement) measurement {
	return tb.newMeasurement(inner.name, func(ctx context.Context) error {
		if err := lab.Sleep(ctx, tb.Soak); err != nil {
			return err
		}
		return inner.run(ctx)
	})
}
