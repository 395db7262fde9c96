package consensus

import (
	"cmp"
	"fmt"

	"github.com/anishathalye/porcupine"

	"resilver/watchdog/model"
)

// leaseCall is one question to the lease. Rebuilds that ask never share an id.
type leaseCall struct {
	op op
	id string
}

// leaseReply is the answer as its asker got it: codeOK, codeRefused, codeStale, or
// none, where it is not known whether the question was ever heard.
type leaseReply struct {
	code   resultCode
	token  uint64 // of a grant
	holder string // of a refusal: the rebuild that has the lease, and its phase
	phase  model.LeasePhase
}

func (a leaseReply) String() string {
	switch {
	case a.code == "":
		return "no answer"
	case a.token != 0:
		return fmt.Sprintf("%s, token %d", a.code, a.token)
	case a.code == codeRefused:
		return fmt.Sprintf("%s, %s is %s", a.code, a.holder, a.phase)
	}
	return string(a.code)
}

// leaseModel is the lease as one machine would have it that takes one question at a
// time: much less than the real one, and written apart from it.
type leaseModel struct {
	lastToken uint64 // the largest token that any node was told
	id        string // the rebuild that has the lease, or had it while copying
	phase     model.LeasePhase
}

func (r leaseModel) String() string {
	return fmt.Sprintf("%s %s, last token %d", cmp.Or(r.id, "free"), r.phase, r.lastToken)
}

// sequentialModel is right for porcupine.
var sequentialModel = porcupine.Model{
	Init: func() any { return leaseModel{} },
	Step: func(state, input, output any) (bool, any) {
		return state.(leaseModel).step(input.(leaseCall), output.(leaseReply))
	},
}

// step says whether the answer can be given here, and what it leaves behind. A
// lease that is copying may expire at any moment, which shows only when
// another answer depends on it: so it needs no step of its own. One that is
// critical stays until its holder releases it.
func (r leaseModel) step(q leaseCall, a leaseReply) (bool, leaseModel) {
	mine := r.id == q.id
	critical := r.phase == model.PhaseCritical
	free := leaseModel{lastToken: r.lastToken}
	switch q.op {
	case opAcquire:
		switch {
		case a.code == codeRefused:
			return r.id == a.holder && r.phase == a.phase, r
		case critical:
			return a.code == "", r // heard or not, it was not granted
		case a.code == codeOK && a.token <= r.lastToken:
			return false, r
		}
		return true, leaseModel{max(r.lastToken, a.token), q.id, model.PhaseCopying}
	case opEnterCritical:
		if !mine {
			return a.code == "", r
		}
		r.phase = model.PhaseCritical
	case opRelease:
		if mine {
			return true, free
		}
	}
	return true, r
}
