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
	copyPlain      = Figure{Name: "copy.plain", Text: "scratch server, CLONE over plain TCP", Unit: seconds}
	copyTLS        = Figure{Name: "copy.tls", Text: "scratch server, CLONE with its own TLS", Unit: seconds}
	copyPlainAlone = Figure{Name: "copy.plain_alone", Text: "of which the statement alone", Unit: seconds}
	copyTLSAlone   = Figure{Name: "copy.tls_alone", Text: "of which the statement alone", Unit: seconds}
	copyPipe       = Figure{Name: "copy.pipe", Text: "mariadb-backup | mbstream, on one machine", Unit: seconds}
	copyStage      = Figure{Name: "copy.stage", Text: "resilver's stage: scratch server, CLONE, mTLS", Unit: seconds}
	copyDonorCPU   = Figure{Name: "copy.donor_cpu", Text: "processor of the donor's sidecar, for each GB", Unit: seconds}
	copyReceivCPU  = Figure{Name: "copy.recipient_cpu", Text: "processor of the recipient's sidecar, for each GB", Unit: seconds}

	// Ours is outage_seconds of the history: from when the old server is closed to clients until the
	// new one replicates and lets them in. Nearly all of it is the boot of mysqld.
	outageRestart      = Figure{Name: "outage.restart", Text: "graceful restart, idle", Unit: seconds}
	outageOurs         = Figure{Name: "outage.resilver", Text: "rebuild by resilver, idle", Unit: seconds}
	outageOld          = Figure{Name: "outage.old_way", Text: "rebuild the old way, idle", Unit: seconds}
	outageRestartLoad  = Figure{Name: "outage.restart_load", Text: "graceful restart, under load", Unit: seconds}
	outageOursLoad     = Figure{Name: "outage.resilver_load", Text: "rebuild by resilver, under load", Unit: seconds}
	outageRestartSmall = Figure{Name: "outage.restart_small", Text: "graceful restart, small", Unit: seconds}
	outageOursSmall    = Figure{Name: "outage.resilver_small", Text: "rebuild by resilver, small", Unit: seconds}
	outageClean        = Figure{Name: "outage.restart_clean", Text: "graceful restart, idle, of a server with nothing to write", Unit: seconds}

	dirtyRestart      = Figure{Name: "dirty.restart", Text: "before a graceful restart, idle", Unit: pages}
	dirtyOurs         = Figure{Name: "dirty.resilver", Text: "before a rebuild by resilver, idle", Unit: pages}
	dirtyRestartLoad  = Figure{Name: "dirty.restart_load", Text: "before a graceful restart, under load", Unit: pages}
	dirtyOursLoad     = Figure{Name: "dirty.resilver_load", Text: "before a rebuild by resilver, under load", Unit: pages}
	dirtyRestartSmall = Figure{Name: "dirty.restart_small", Text: "before a graceful restart, small", Unit: pages}
	dirtyOursSmall    = Figure{Name: "dirty.resilver_small", Text: "before a rebuild by resilver, small", Unit: pages}

	clientRestart = Figure{Name: "client.restart", Text: "graceful restart, for a client", Unit: seconds}
	clientOurs    = Figure{Name: "client.resilver", Text: "rebuild by resilver, for a client", Unit: seconds}
	clientOld     = Figure{Name: "client.old_way", Text: "rebuild the old way, for a client", Unit: seconds}

	commitAlone  = Figure{Name: "commit.alone", Text: "longest commit, no copy", Unit: milliseconds}
	commitDuring = Figure{Name: "commit.during", Text: "longest commit during a copy", Unit: milliseconds}

	// These count from when the applier stopped.
	healNoticed     = Figure{Name: "heal.noticed", Text: "fault noticed", Unit: seconds}
	healLease       = Figure{Name: "heal.lease", Text: "lease granted, policy.broken_for being 2 s", Unit: seconds}
	healReplicating = Figure{Name: "heal.replicating", Text: "replicating again", Unit: seconds}
	healCaughtUp    = Figure{Name: "heal.caught_up", Text: "caught up with the primary", Unit: seconds}

	idleRSS        = Figure{Name: "idle.rss", Text: "resident memory, the largest of three", Unit: megabytes}
	idleAnon       = Figure{Name: "idle.anonymous", Text: "of which anonymous, the largest of three", Unit: megabytes}
	idleCPU        = Figure{Name: "idle.cpu", Text: "processor, of one core, the largest of three", Unit: percent}
	idleStatements = Figure{Name: "idle.statements", Text: "statements for one probe", Unit: count}
)

// stepPrefix begins the name of the figure of a rebuild's step.
const stepPrefix = "step."

// copyFigures are an engine's figures in the order in which they are printed.
func copyFigures(o *Options) (fs figures) {
	raw, stage := []Figure{copyPlain, copyPlainAlone, copyTLS, copyTLSAlone}, copyStage
	if o.Engine == lab.MariaDB {
		raw, stage.Text = []Figure{copyPipe}, "resilver's stage: mariadb-backup, mTLS, mbstream"
	}
	fs.declare("Copy", append(raw, stage, copyDonorCPU, copyReceivCPU)...)
	fs.declare("Outage", outageRestart, outageOurs, outageOld, outageRestartLoad, outageOursLoad, outageRestartSmall, outageOursSmall, outageClean)
	fs.declare("Changed pages in the replica's buffer pool", dirtyRestart, dirtyOurs, dirtyRestartLoad, dirtyOursLoad, dirtyRestartSmall, dirtyOursSmall)
	fs.declare("Outage as a client sees it", clientRestart, clientOurs, clientOld)
	fs.declare("Commits at a primary that gives its copy", commitAlone, commitDuring)
	fs.declare("From fault to healed", healNoticed, healLease, healReplicating, healCaughtUp)
	for _, step := range state.Steps() {
		if step != state.StepSettle { // it ends after the record
			fs.declare("The steps of these heals", Figure{Name: stepPrefix + string(step), Text: string(step), Unit: seconds})
		}
	}
	fs.declare("An idle sidecar", idleRSS, idleAnon, idleCPU, idleStatements)
	return fs
}

// noise is how much larger one median of a few rounds may be than another
// that is "no larger".
const noise = 1.10

func copyLines(*Options) []line {
	return []line{
		lineOf("from the fault until it replicates, with `policy.broken_for: 2s`", healReplicating),
		lineOf("the copy: resilver's · plain CLONE · `mariadb-backup` in a pipe", copyStage, copyPlain, copyPipe),
		lineOf("the replica is away, idle · under load", outageOurs, outageOursLoad),
		lineOf("for a graceful restart, idle · under load", outageRestart, outageRestartLoad),
		lineOf("for a rebuild by hand, idle", outageOld),
		lineOf("longest commit at a primary: while it gives the copy · without one", commitDuring, commitAlone),
		lineOf("an idle sidecar: memory · of one core", idleRSS, idleCPU),
	}
}

// copyGoals are the project's for copies and idle sidecars, for medians but where a
// single round counts.
func copyGoals(*Options) []goal {
	return []goal{
		{"stage, with mTLS, against a plain CLONE into the same scratch server", []string{lab.MySQL}, ratio(copyStage, copyPlain), 1.15, false, times},
		{"stage, with mTLS, against CLONE with its own TLS into the same", []string{lab.MySQL}, ratio(copyStage, copyTLS), 0.9, false, times},
		{"stage, with mTLS, against mariadb-backup piped into mbstream", []string{lab.MariaDB}, ratio(copyStage, copyPipe), 1.0, false, times},
		{"outage against a graceful restart, idle", []string{lab.MySQL}, ratio(outageOurs, outageRestart), 0.5, false, times},
		{"outage against a graceful restart, idle", []string{lab.MariaDB}, ratio(outageOurs, outageRestart), 0.3, false, times},
		{"outage against a graceful restart, under load", []string{lab.MySQL}, ratio(outageOursLoad, outageRestartLoad), 0.5, false, times},
		{"outage against a graceful restart, under load", []string{lab.MariaDB}, ratio(outageOursLoad, outageRestartLoad), 0.3, false, times},
		{"outage against a graceful restart, small", []string{lab.MySQL}, ratio(outageOursSmall, outageRestartSmall), 0.5, false, times},
		{"outage against a graceful restart, small", []string{lab.MariaDB}, ratio(outageOursSmall, outageRestartSmall), 0.3, false, times},
		{"outage no larger than at the small size", nil, ratio(outageOurs, outageOursSmall), noise, false, times},
		{"outage no larger under load than idle", nil, ratio(outageOursLoad, outageOurs), noise, false, times},
		{"outage of the old way against ours", nil, ratio(outageOld, outageOurs), 5, true, times},
		{"longest commit at a primary donor during any copy", nil, largest(commitDuring), 150, false, milliseconds},
		{"resident memory of an idle sidecar", nil, plain(idleRSS), 25, false, megabytes},
		{"of which anonymous", nil, plain(idleAnon), 15, false, megabytes},
		{"processor of an idle sidecar, of one core", nil, plain(idleCPU), 0.5, false, percent},
		{"statements for one probe", nil, plain(idleStatements), 6, false, count},
	}
}

// copySettings have every fault healed by a copy.
var copySettings = map[string]string{"repair.max_rows": "0"}

// copies measures rebuilds that copy, whatever the fault is, and idle sidecars.
func (b *bench) copies(ctx context.Context) error {
	if err := b.withLab(ctx, b.DataMB, (*site).large); err != nil {
		return err
	}
	return b.withLab(ctx, b.SmallMB, (*site).small)
}

// large is everything that is measured at the given size.
func (s *site) large(ctx context.Context) error {
	if err := s.idle(ctx); err != nil {
		return err
	}
	// First what is not held against a raw copy: the first rebuild of a node
	// makes the template of its scratch server, and later ones find it.
	if err := s.rounds(ctx, "primary gives the copy", s.commitsAlone(), s.commitsDuring()); err != nil {
		return err
	}
	if err := s.rounds(ctx, "idle", append(s.rawCopies(), s.heals(), s.used(dirtyOurs, s.rebuilds(outageOurs, clientOurs)),
		s.used(dirtyRestart, s.restarts(outageRestart, clientRestart)), s.restarts(outageClean, noFigure), s.oldWays())...); err != nil {
		return err
	}
	return s.underLoad(ctx, func() error {
		return s.rounds(ctx, "under load", s.used(dirtyOursLoad, s.soaked(s.rebuilds(outageOursLoad, noFigure))),
			s.used(dirtyRestartLoad, s.soaked(s.restarts(outageRestartLoad, noFigure))))
	})
}

// small is the outage once more, with little data.
func (s *site) small(ctx context.Context) error {
	return s.rounds(ctx, "small", s.used(dirtyOursSmall, s.rebuilds(outageOursSmall, noFigure)),
		s.used(dirtyRestartSmall, s.restarts(outageRestartSmall, noFigure)))
}

// underLoad runs f while a client writes.
func (s *site) underLoad(ctx context.Context, f func() error) (err error) {
	load, err := s.c.StartLoad(ctx, s.Rate)
	if err != nil {
		return err
	}
	defer func() {
		result, stopErr := load.Stop()
		s.say("load: %d rows acknowledged, %d refused", result.Acknowledged, result.Refused)
		if err == nil && result.Acknowledged == 0 {
			err = fmt.Errorf("the load wrote nothing: %s", result.LastError)
		}
		err = errors.Join(err, stopErr)
	}()
	return f()
}

// soaked lets the load run for a while before: caches fill, and everything
// has got used to it.
func (s *site) soaked(m measure) measure {
	soak := func(ctx context.Context) error { return lab.Pause(ctx, s.Soak) }
	return measure{s, m.name, func(ctx context.Context) error { return inTurn(ctx, soak, m.run) }}
}
