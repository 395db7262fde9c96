package journal

import (
	"slices"

	"resilver/healing/datadir"
	"resilver/watchdog/state"
)

// Next is what is left to do of a rebuild whose process, or machine, went away.
type Next string

// The answers. In FinishSwap, GoBack and AwaitCopy no mysqld may start before it is
// done, or begun. Their texts are logged when a rebuild is resumed.
const (
	Nothing    Next = "nothing"  // no rebuild is under way
	Settle     Next = "settle"   // its outcome is known: tidy up, and release the lease
	DropCopy   Next = "drop"     // the copy goes; the live data were never touched
	GoBack     Next = "go back"  // the old server is to serve again
	FinishSwap Next = "exchange" // every check has passed: what is left of the swap, maybe nothing, is done
	GoForward  Next = "go on"    // the new data are live, and the steps after the swap follow
	AwaitCopy  Next = "refill"   // the data were removed: the next rebuild brings others
)

// beforeStop says that the journal stands in a step in which the live server is
// left alone.
func (j *Journal) beforeStop() bool {
	steps := state.Steps() // without wipe, which is as far back
	return slices.Index(steps, j.Step) < slices.Index(steps, state.StepStop)
}

// next tells it from the journal and from what lies in the datadir's place:
// wiped says whether that is the placeholder of a wipe.
func (j *Journal) next(wiped datadir.State) Next {
	switch {
	case j == nil:
		return Nothing
	case j.Record.Outcome != "":
		return Settle
	case j.At(state.StepWipe) && !j.Done && wiped == datadir.Done:
		return AwaitCopy
	case j.Rewind != nil && j.Rewind.Begun:
		return GoForward
	case j.Waits && !j.Done && !j.Back:
		return DropCopy
	case j.Back, j.At(state.StepWipe, state.StepStop) && !j.Done:
		return GoBack
	case j.Record.Drill(), j.beforeStop():
		return DropCopy
	case j.At(state.StepStop, state.StepSwap):
		return FinishSwap
	}
	return GoForward
}

// Next looks at the datadir only where the journal alone does not tell: that may
// fail, as long as its device has another number after a reboot.
func (j *Journal) Next() (Next, error) {
	wiped := datadir.NotYet
	if j != nil && j.At(state.StepWipe) && !j.Done && !j.Back && j.Record.Outcome == "" {
		var err error
		if wiped, err = j.Wiped(); err != nil {
			return "", err
		}
	}
	return j.next(wiped), nil
}

// MayStart says whether mysqld may start on what lies in the datadir's place now.
func (j *Journal) MayStart() (bool, error) {
	next, err := j.Next()
	return err == nil && j.mayStart(next), err
}

func (j *Journal) mayStart(next Next) bool {
	switch next {
	case Nothing, Settle, GoForward:
		return true
	case DropCopy:
		return !j.Bare
	case GoBack:
		return j.Back && !j.Bare // until it has begun, the marker may not be there yet
	}
	return false
}
