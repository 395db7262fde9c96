package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"resilver/watchdog/model"
)

// leaseCall is one call of the lease API. Every rebuild has a unique id.
type leaseCall struct {
	op op
	id string
}

// leaseReply is the reply that the caller of a leaseCall received. An empty code means that the outcome is unknown.
type leaseReply struct {
	code   resultCode
	token  uint64 // of a grant
	holder string // in a refusal, the rebuild that has the lease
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

// leaseModel is a sequential model of the lease. It is much simpler than the implementation, and independent of it.
type leaseModel struct {
	lastToken uint64 // the largest token that any node has received
	id        string // the rebuild that has the lease, or had it while copying
	phase     model.LeasePhase
}

func (r leaseModel) String() string {
	return fmt.Sprintf("%s %s, last token %d", cmp.Or(r.id, "free"), r.phase, r.lastToken)
}

// sequentialModel adapts leaseModel to porcupine.
var sequentialModel = porcupine.Model{
	Init: func() any { return leaseModel{} },
	Step: func(state, input, output any) (bool, any) {
		return state.(leaseModel).step(input.(leaseCall), output.(leaseReply))
	},
}

// step reports whether the reply is possible in this state, and returns the next state. A lease in the copying phase
// may expire at any moment. That needs no step of its own, because it only shows when another reply depends on it. A
// critical lease lasts until its holder releases it.
func (r leaseModel) step(call leaseCall, reply leaseReply) (bool, leaseModel) {
	callerHolds := r.id == call.id

	switch call.op {
	case opAcquire:
		switch {
		case reply.code == codeRefused:
			return r.id == reply.holder && r.phase == reply.phase, r
		case r.phase == model.PhaseCritical:
			return reply.code == "", r // whether or not the request arrived, it cannot have been granted
		case reply.code == codeOK && reply.token <= r.lastToken:
			return false, r
		}
		return true, leaseModel{lastToken: max(r.lastToken, reply.token), id: call.id, phase: model.PhaseCopying}
	case opEnterCritical:
		if !callerHolds {
			return reply.code == "", r
		}
		r.phase = model.PhaseCritical
	case opRelease:
		if callerHolds {
			return true, leaseModel{lastToken: r.lastToken}
		}
	}
	return true, r
}

// callHistory records the workers' calls and their replies. It orders them by a counter, because many events happen at
// the same instant of virtual time.
type callHistory struct {
	began       time.Time
	mu          sync.Mutex
	logicalTime int64
	entries     []porcupine.Operation
}

// record runs a call, and records it with its reply. A call without a reply may still take effect at any later time, so
// it is recorded as never returning.
func (h *callHistory) record(call leaseCall, run func() leaseReply) leaseReply {
	h.mu.Lock()
	h.logicalTime++
	calledAt := h.logicalTime
	startOffset := time.Since(h.began)
	h.mu.Unlock()

	reply := run()

	h.mu.Lock()
	defer h.mu.Unlock()
	h.logicalTime++
	returnedAt := h.logicalTime
	if reply.code == "" {
		returnedAt = math.MaxInt64
	}
	h.entries = append(h.entries, porcupine.Operation{
		Input:    call,
		Output:   reply,
		Call:     calledAt,
		Return:   returnedAt,
		Metadata: fmt.Sprintf("%7.2fs %7.2fs", startOffset.Seconds(), time.Since(h.began).Seconds()),
	})
	return reply
}

// check fails the test unless the history is linearizable with respect to leaseModel.
func (h *callHistory) check(t *testing.T) {
	t.Helper()
	list := h.relevantOperations()
	result, info := porcupine.CheckOperationsVerbose(sequentialModel, list, time.Minute)
	if result != porcupine.Ok {
		t.Errorf("%d calls, linearizable: %s\n%s", len(list), result, explainViolation(list, info))
	}
}

// relevantOperations returns the history without the unanswered acquire calls whose rebuild appears in no later reply.
// Assuming that they never took effect explains the history equally well, and each of them would double the search.
func (h *callHistory) relevantOperations() []porcupine.Operation {
	seenAsHolder := map[string]bool{}
	for _, operation := range h.entries {
		seenAsHolder[operation.Output.(leaseReply).holder] = true
	}

	return slices.DeleteFunc(slices.Clone(h.entries), func(operation porcupine.Operation) bool {
		call := operation.Input.(leaseCall)
		return call.op == opAcquire && operation.Output.(leaseReply).code == "" && !seenAsHolder[call.id]
	})
}

// explainViolation describes the end of the longest valid order of the operations, and those that cannot follow it.
func explainViolation(operations []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}

	var text strings.Builder
	text.WriteString("  called returned\n")
	lease := leaseModel{}
	for i, index := range longest {
		operation := operations[index]
		_, lease = lease.step(operation.Input.(leaseCall), operation.Output.(leaseReply))
		if i >= len(longest)-12 {
			fmt.Fprintf(&text, "%s  then %s\n", formatOperation(operation), lease)
		}
	}

	var remaining []porcupine.Operation
	firstReturn := int64(math.MaxInt64)
	for i, operation := range operations {
		if !slices.Contains(longest, i) {
			remaining = append(remaining, operation)
			firstReturn = min(firstReturn, operation.Return)
		}
	}

	text.WriteString("none of these can come next:\n")
	for _, operation := range remaining {
		if operation.Call <= firstReturn {
			text.WriteString(formatOperation(operation) + "\n")
		}
	}
	return text.String()
}

func formatOperation(o porcupine.Operation) string {
	return fmt.Sprintf("%s  %-14s %-7s %-35s", o.Metadata, o.Input.(leaseCall).op, o.Input.(leaseCall).id, o.Output)
}
