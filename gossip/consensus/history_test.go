package consensus

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// callHistory is what the workers asked, and what they were told. Its order is
// that of calls and returns, counted: much happens within one instant of
// virtual time.
type callHistory struct {
	began       time.Time
	mu          sync.Mutex
	logicalTime int64
	entries     []porcupine.Operation
}

// record asks, and writes down both. What has no known answer may still be done
// at any later time, so it never returns.
func (h *callHistory) record(q leaseCall, ask func() leaseReply) leaseReply {
	h.mu.Lock()
	h.logicalTime++
	call, from := h.logicalTime, time.Since(h.began)
	h.mu.Unlock()
	a := ask()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.logicalTime++
	back := h.logicalTime
	if a.code == "" {
		back = math.MaxInt64
	}
	h.entries = append(h.entries, porcupine.Operation{
		Input: q, Output: a, Call: call, Return: back,
		Metadata: fmt.Sprintf("%7.2fs %7.2fs", from.Seconds(), time.Since(h.began).Seconds()),
	})
	return a
}

// check wants an order of all questions, each between its call and its return,
// in which one machine would give these answers.
func (h *callHistory) check(t *testing.T) {
	t.Helper()
	list := h.relevantOperations()
	result, info := porcupine.CheckOperationsVerbose(sequentialModel, list, time.Minute)
	if result != porcupine.Ok {
		t.Errorf("%d questions, linearizable: %s\n%s", len(list), result, explainViolation(list, info))
	}
}

// relevantOperations leaves out each acquire without an answer whose rebuild no node
// heard of afterwards: that it was never done explains as much, and each of them
// would double the search.
func (h *callHistory) relevantOperations() []porcupine.Operation {
	heard := map[string]bool{}
	for _, o := range h.entries {
		heard[o.Output.(leaseReply).holder] = true
	}
	return slices.DeleteFunc(slices.Clone(h.entries), func(o porcupine.Operation) bool {
		q := o.Input.(leaseCall)
		return q.op == opAcquire && o.Output.(leaseReply).code == "" && !heard[q.id]
	})
}

// explainViolation shows how far the longest order goes, and what cannot come next.
func explainViolation(list []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var order []int
	for _, o := range info.PartialLinearizations()[0] {
		if len(o) > len(order) {
			order = o
		}
	}
	var b strings.Builder
	b.WriteString("   asked     told\n")
	state := leaseModel{}
	for i, at := range order {
		_, state = state.step(list[at].Input.(leaseCall), list[at].Output.(leaseReply))
		if i >= len(order)-12 {
			fmt.Fprintf(&b, "%s  then %s\n", formatOperation(list[at]), state)
		}
	}
	b.WriteString("and now none of these fits:\n")
	rest, first := []porcupine.Operation{}, int64(math.MaxInt64)
	for i, o := range list {
		if !slices.Contains(order, i) {
			rest, first = append(rest, o), min(first, o.Return)
		}
	}
	for _, o := range rest {
		if o.Call <= first {
			b.WriteString(formatOperation(o) + "\n")
		}
	}
	return b.String()
}

func formatOperation(o porcupine.Operation) string {
	return fmt.Sprintf("%s  %-14s %-7s %-35s", o.Metadata, o.Input.(leaseCall).op, o.Input.(leaseCall).id, o.Output)
}
