package rebuild

import (
	"fmt"
	"time"

	"resilver/healing/journal"
	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/watchdog/state"
)

// Left is what an earlier process of this sidecar left, nil for nothing: a copy that is not finished
// is thrown away, in stop the closing is undone unless the server had been ended with every check
// passed, and from there on the rebuild goes forward.
func Left(o *Options, s *survey.Survey) (*Rebuild, error) {
	j, err := journal.Load(o.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != o.Node {
		return nil, fmt.Errorf("the journal in %s is that of node %s, this is %s: is the state directory another machine's?", o.StateDir, j.Record.Node, o.Node)
	}
	if j.Renumber() {
		if err := j.Save(o.StateDir, time.Now()); err != nil {
			return nil, err
		}
	}
	j.Manual = j.Manual || j.Record.Trigger == state.TriggerManual || j.Record.Rollback() // earlier releases did not note it
	next := j.Next()
	r := &Rebuild{o: o, survey: s, j: *j, left: next, bytes: j.Record.Bytes}
	// Set before it is found: an operator would be told that it is given up.
	r.past = next != journal.DropCopy && next != journal.AwaitCopy
	return r, nil
}

func (r *Rebuild) resume() (ended bool) {
	r.log.Info("rebuild resumed", "step", r.j.Step, "done", r.j.Done, "next", r.left)
	switch {
	case r.left == journal.Settle && r.j.Record.CopyWaits: // it stays as it is, wherever that may be by now
		r.place, _ = r.j.Place()
		return r.settle()
	case !r.findPlace():
		return false
	case r.left == journal.Settle:
		return r.settle()
	}
	return r.finish(r.takeUp())
}

// findPlace lays the directories out again; where that cannot be done now, it
// is tried again, because the replica may be away.
func (r *Rebuild) findPlace() bool {
	for r.j.Live.Path != "" {
		place, err := r.j.Place()
		if err == nil {
			r.place = place
			return true
		}
		r.log.Error("rebuild cannot be resumed yet", "error", err)
		if retry.Wait(r.life, backPause) != nil {
			return false
		}
	}
	return true
}

// takeUp finishes, or undoes, what stands between stop and verify. The swap is
// finished before anything is asked of the cluster: the replica is away.
func (r *Rebuild) takeUp() error {
	died := fmt.Errorf("%s: %w", r.j.Step, errDied)
	switch {
	case r.j.At(state.StepWipe) && !r.j.Done:
		return r.unwipe(died)
	case r.left == journal.DropCopy:
		if r.j.At(state.StepRepair) {
			r.letGoOn(r.life)
		}
		return died
	case r.left == journal.GoBack:
		return r.back(errDied)
	case r.left == journal.FinishSwap && !(r.j.At(state.StepSwap) && r.j.Done):
		if err := r.lock(); err != nil { // a server runs on one of them, past every guard
			return r.back(fmt.Errorf("%w: %w", errDied, err))
		}
	}
	return r.forward(r.ahead())
}

// ahead are the steps still to be done: from the journalled one on, or after
// it where it was done.
func (r *Rebuild) ahead() job {
	_, todo := r.jobs()
	if todo = todo.from(r.j.Step); r.j.Done {
		return todo[1:]
	}
	return todo
}
