package rebuild

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// step is one step of a rebuild, with its deadline; 0: it has a rule of progress
// of its own. `rebuild.deadlines` changes those of the twelve.
type step struct {
	name     state.Step
	deadline time.Duration
	run      func(*Rebuild, context.Context) error
}

// mode is one way through the steps. Where a step depends on the mode, it asks
// for what is named here, and not for the mode.
type mode struct {
	// copying can be given up at any moment; the live server serves meanwhile.
	copying []step
	// critical go forward, or back as a whole (see back). They do not end with the
	// process, but for verify: in each of the others the replica is away, and they
	// are short. None: the copy never goes live.
	critical []step

	attaches bool // the server that comes up is given the source that preflight found
	archives bool // transactions that only this node has may be archived as late as in stop
	alone    bool // the live server has no source
	empty    bool // it holds nothing either
	flat     bool // the copy stays in one directory
	// again says that a guard must hold once more before the live server is closed,
	// maybe hours after preflight.
	again func(id string) bool
	// closed are the guards that are asked once more with the live server closed:
	// until then something could still be made there.
	closed []string
}

// mode is that of this rebuild, by what it was asked for.
func (r *Rebuild) mode() mode {
	switch {
	case r.j.Record.Trigger == state.TriggerBackup:
		return backup()
	case r.j.Record.Drill():
		return drill()
	case r.j.Record.Rollback():
		return rollback()
	case r.j.Wiping():
		return wipeFirst()
	case r.j.Provision:
		return provision()
	case r.j.Rewind != nil:
		return rewind(r.j.Alone)
	}
	m := heal()
	m.alone = r.j.Alone
	if r.repairs {
		m.copying = slices.Insert(m.copying, 1, step{state.StepRepair, 0, (*Rebuild).repair})
	}
	return m
}

// heal puts a copy of a healthy donor in the place of a broken replica.
func heal() mode {
	return mode{
		copying: []step{
			{state.StepPreflight, 3 * time.Minute, (*Rebuild).preflight},
			{state.StepQuarantine, 10 * time.Minute, (*Rebuild).makeRoomAndSave},
			{state.StepStage, 0, (*Rebuild).stage},
			{state.StepPrepare, time.Hour, (*Rebuild).prepare},
			{state.StepOwn, 30 * time.Minute, (*Rebuild).own},
			{state.StepRehearse, 30 * time.Minute, (*Rebuild).rehearse},
		},
		critical: []step{
			{state.StepStop, 30 * time.Minute, (*Rebuild).stop},
			{state.StepSwap, 0, (*Rebuild).swap},
			{state.StepStart, 10 * time.Minute, (*Rebuild).start},
			{state.StepAttach, 10 * time.Minute, (*Rebuild).attach},
			{state.StepVerify, 0, (*Rebuild).verify},
		},
		attaches: true, archives: true, again: watchdog.AskedBeforeStop,
	}
}

// provision makes a replica of an empty server.
func provision() mode {
	m := heal()
	m.archives, m.alone, m.empty, m.closed = false, true, true, []string{"provision"}
	return m
}

// rewind has the live server take back what only it has done, and follow the primary. Nothing
// is copied, and nobody is served meanwhile.
func rewind(alone bool) mode {
	m := heal()
	m.alone = alone
	m.copying = m.copying[:indexOf(m.copying, state.StepStage)]
	m.copying[indexOf(m.copying, state.StepQuarantine)].run = (*Rebuild).archiveBeforeRewind
	m.critical = append([]step{{state.StepRewind, time.Hour, (*Rebuild).rewind}}, from(m.critical, state.StepAttach)...)
	return m
}

// wipeFirst removes the live data before there is a copy: the one way to a node
// without data. The step stands before stage, under a lease that is copying,
// because the copy after it may take hours. Until the placeholder is noted to be
// in their place everything leads back to the old data, whole; from there on
// forward, whatever dies: the node is a dead server that holds nothing, and any
// rebuild of it goes on.
func wipeFirst() mode {
	m := heal()
	m.copying = slices.Insert(m.copying, indexOf(m.copying, state.StepStage), step{state.StepWipe, 10 * time.Minute, (*Rebuild).wipe})
	m.archives, m.again = false, func(string) bool { return true }
	m.closed = []string{"wipe-first", "donor", "disk-space"}
	return m
}

// drill makes a copy and rehearses it, to show that a rebuild would work.
func drill() mode {
	m := heal()
	m.critical = nil
	m.copying[indexOf(m.copying, state.StepQuarantine)].run = (*Rebuild).makeRoom // what the live server has stays where it is
	return m
}

// backup is a drill whose copy is kept.
func backup() mode {
	m := drill()
	m.flat = true
	m.copying[indexOf(m.copying, state.StepQuarantine)].run = (*Rebuild).makeRoomForBackup
	m.copying = append(m.copying, step{state.StepKeep, 24 * time.Hour, (*Rebuild).keep})
	return m
}

// rollback needs no copy: it goes back to the datadir that the last rebuild set
// aside. That is swapped from where it lies, in quarantine, so that before the
// exchange and after the way back nothing of it has been touched. The datadir
// that was in service takes its place there, and a second rollback goes forward
// again. Its preflight is a moment ago when it stops: all guards must still hold,
// but for a pause, which comes too late.
func rollback() mode {
	m := heal()
	m.copying = m.copying[:1]
	m.copying[0].run = (*Rebuild).preflightBack
	m.critical = m.critical[:indexOf(m.critical, state.StepAttach)] // it has its own source
	m.critical[indexOf(m.critical, state.StepStart)].run = (*Rebuild).startOld
	m.attaches, m.archives, m.again = false, false, func(id string) bool { return id != "paused" }
	return m
}

// live says that the copy is to serve.
func (m mode) live() bool { return len(m.critical) > 0 }

func indexOf(steps []step, name state.Step) int {
	return slices.IndexFunc(steps, func(s step) bool { return s.name == name })
}

// from are the steps from the named one on.
func from(steps []step, name state.Step) []step { return steps[indexOf(steps, name):] }
