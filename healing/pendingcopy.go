package healing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/rebuild"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// replicationStableAfter is how long replication must run before the pending clone is discarded as
// unnecessary. Even a broken replica replicates for a while after a restart.
const replicationStableAfter = time.Minute

// PendingCopyID returns the id of the rebuild whose finished clone is waiting to be swapped in. It returns "" if there
// is no such clone, and while any rebuild is running.
func (h *Healer) PendingCopyID() string {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.running.Load() != nil {
		return ""
	}
	return h.pendingID
}

// loadPending loads rebuild id, whose finished clone is waiting to be swapped in. It returns an error if that clone is
// no longer waiting. If someone has removed the clone, it also clears h.pendingID.
func (h *Healer) loadPending(id string) (*rebuild.Rebuild, error) {
	h.mu.Lock() // keeps a job from claiming the clone during the read
	defer h.mu.Unlock()

	r, err := rebuild.LoadPending(h.currentOptions(), h.checker)
	if r != nil && r.ID() == id {
		return r, nil
	}
	if err != nil {
		return nil, err
	}

	if r == nil && h.running.Load() == nil {
		h.pendingID = ""
	}
	return nil, fmt.Errorf("the clone from rebuild %s is no longer waiting to be swapped in", id)
}

// startPending loads rebuild id, whose finished clone is waiting to be swapped in, and runs it in the background.
// prepare is called first, and sets the rebuild up to either swap in or discard the clone.
func (h *Healer) startPending(id string, prepare func(*rebuild.Rebuild) error) (model.Record, error) {
	h.pendingMu.Lock()
	defer h.pendingMu.Unlock()

	r, err := h.loadPending(id)
	if err != nil {
		return model.Record{}, err
	}
	return h.start(r, prepare)
}

// EvaluatePendingCopy evaluates the safety checks for swapping in the finished clone that rebuild id has left waiting.
// It does not start the swap.
func (h *Healer) EvaluatePendingCopy(
	ctx context.Context, id string, request policy.RebuildRequest, current state.State,
) model.Decision {
	r, err := h.loadPending(id)
	if err != nil {
		return model.Decision{
			Remedy:         state.RemedyRebuild,
			FullyEvaluated: true,
			PendingCopyID:  id,
			Guards:         []model.Guard{{ID: "copy", Verdict: model.Unknown, Value: "unknown", Reason: err.Error()}},
		}
	}
	return r.EvaluatePending(ctx, request, current)
}

// MaintainPendingCopy keeps or discards a finished clone whose swap a failed safety check prevents. The parameter
// decision holds the results of the safety checks. The clone is discarded if it is invalid or no longer needed.
// Otherwise MaintainPendingCopy makes sure that the cluster knows that the clone is waiting.
func (h *Healer) MaintainPendingCopy(ctx context.Context, decision model.Decision) error {
	discardReason := h.checkStableWithoutClone(decision.Guards)
	if decision.CopyInvalidatedBy != nil {
		discardReason = decision.CopyInvalidatedBy
	}

	h.pendingMu.Lock()
	defer h.pendingMu.Unlock()

	r, err := h.loadPending(decision.PendingCopyID)
	if err != nil {
		return err
	}
	if discardReason == nil {
		return r.ReportPending(ctx)
	}

	_, err = h.start(r, func(r *rebuild.Rebuild) error { return r.Abandon(discardReason, "") })
	return err
}

// checkStableWithoutClone returns a reason to discard the clone that is waiting to be swapped in, once replication has
// been running again for replicationStableAfter. Until then it returns nil. The reason is the safety check
// "still-broken" from guards, which fails while replication runs. Each call updates h.replicatingSince.
func (h *Healer) checkStableWithoutClone(guards []model.Guard) *model.Guard {
	i := slices.IndexFunc(guards, func(g model.Guard) bool { return g.ID == "still-broken" && g.Verdict == model.Fail })

	h.mu.Lock()
	defer h.mu.Unlock()

	switch {
	case i < 0:
		h.replicatingSince = time.Time{}
	case h.replicatingSince.IsZero():
		h.replicatingSince = time.Now()
	case time.Since(h.replicatingSince) >= replicationStableAfter:
		return &guards[i]
	}
	return nil
}
