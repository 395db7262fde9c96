package rebuild

import (
	"context"

	"resilver/healing/journal"
)

// keepRunTime notes what statements have set on the live server. Nothing depends
// on it: where it cannot be read, log and history say so.
func (r *Rebuild) keepRunTime(ctx context.Context) error {
	if r.j.Record.Rollback() {
		return nil // the data of another server, with settings of their own
	}
	set, err := r.o.Server.SetAtRunTime(ctx)
	if err != nil {
		r.log.Warn("what was set at run time is not known, and will be lost", "error", err)
		return r.note(func(j *journal.Journal) { j.Record.Lost = []string{"not known"} })
	}
	return r.note(func(j *journal.Journal) { j.RunTime = set })
}

// setAgain gives the new server what was set for replication, before it begins;
// semi-sync counts from the first connection to the source. History names the rest.
func (r *Rebuild) setAgain(ctx context.Context) error {
	if len(r.j.RunTime) == 0 {
		return nil
	}
	lost, err := r.o.Server.SetAgain(ctx, r.j.RunTime)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		r.log.Warn("what was set at run time is lost: no option file has it", "variables", lost)
	}
	return r.note(func(j *journal.Journal) { j.Record.Lost = lost })
}
