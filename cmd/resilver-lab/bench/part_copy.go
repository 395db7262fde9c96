package bench

import (
	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog"
)

// What is measured. Where noFigure is asked for, nothing is noted.
var (
	noFigure = Figure{}

	copyPlain      = Figure{Name: "copy.plain", Text: "scratch server, CLONE over plain TCP", Unit: seconds}
	copyTLS        = Figure{Name: "copy.tls", Text: "scratch server, CLONE with its own TLS", Unit: seconds}
	copyPlainAlone = Figure{Name: "copy.plain_alone", Text: "of which the statement alone", Unit: seconds}
	copyTLSAlone   = Figure{Name: "copy.tls_alone", Text: "of which the statement alone", Unit: seconds}
	copyPipe       = Figure{Name: "copy.pipe", Text: "mariadb-backup | mbstream, on one machine", Unit: seconds}
	copyStage      = Figure{Name: "copy.stage", Text: "resilver's stage: scratch server, CLONE, mTLS", Unit: seconds}
	copyDonorCPU   = Figure{Name: "copy.donor_cpu", Text: "processor of the donor's sidecar, for each GB", Unit: seconds}
	copyReceivCPU  = Figure{Name: "copy.recipient_cpu", Text: "processor of the recipient's sidecar, for each GB", Unit: seconds}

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

// declared are an engine's figures in the order of the document.
func declared(engine string) figures {
	var fs figures
	raw, stage := []Figure{copyPlain, copyPlainAlone, copyTLS, copyTLSAlone}, copyStage
	if engine == lab.MariaDB {
		raw, stage.Text = []Figure{copyPipe}, "resilver's stage: mariadb-backup, mTLS, mbstream"
	}
	fs.declare("Copy", append(raw, stage, copyDonorCPU, copyReceivCPU)...)
	fs.declare("Outage", outageRestart, outageOurs, outageOld, outageRestartLoad, outageOursLoad, outageRestartSmall, outageOursSmall, outageClean)
	fs.declare("Changed pages in the replica's buffer pool", dirtyRestart, dirtyOurs, dirtyRestartLoad, dirtyOursLoad, dirtyRestartSmall, dirtyOursSmall)
	fs.declare("Outage as a client sees it", clientRestart, clientOurs, clientOld)
	fs.declare("Commits at a primary that gives its copy", commitAlone, commitDuring)
	fs.declare("From fault to healed", healNoticed, healLease, healReplicating, healCaughtUp)
	for _, step := range watchdog.Steps() {
		if step != watchdog.StepSettle { // it ends after the record
			fs.declare("The steps of these heals", Figure{Name: stepPrefix + string(step), Text: string(step), Unit: seconds})
		}
	}
	fs.declare("An idle sidecar", idleRSS, idleAnon, idleCPU, idleStatements)
	return fs
}
