package healing

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/healing/rebuild"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// PendingCopyID is the id of the rebuild whose finished copy waits to be placed; empty for none.
func (h *Healer) PendingCopyID() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running != nil {
		return ""
	}
	return h.pendingID
}

// loadPending reads the label of that copy. One that somebody has removed is forgotten.
func (h *Healer) loadPending(id string) (*rebuild.Rebuild, error) {
	h.mu.Lock() // so that no job has it meanwhile
	defer h.mu.Unlock()
	r, err := rebuild.LoadPending(h.currentOptions(), h.checker)
	if err == nil && r == nil && h.running == nil {
		h.pendingID = ""
	}
	if r == nil || r.ID() != id {
		return nil, cmp.Or(err, fmt.Errorf("the clone from rebuild %s is no longer waiting to be swapped in", id))
	}
	return r, nil
}

// startPending starts a job with the copy that waits.
func (h *Healer) startPending(id string, ready func(*rebuild.Rebuild) error) (model.Record, error) {
	h.pendingMu.Lock()
	defer h.pendingMu.Unlock()
	r, err := h.loadPending(id)
	if err != nil {
		return model.Record{}, err
	}
	return h.start(r, ready)
}

// EvaluatePendingCopy decides on the copy that waits, and changes nothing.
func (h *Healer) EvaluatePendingCopy(ctx context.Context, id string, w policy.RebuildRequest, is state.State) model.Decision {
	r, err := h.loadPending(id)
	if err != nil {
		unknown := model.Guard{ID: "copy", Verdict: model.Unknown, Value: "unknown", Reason: err.Error()}
		return model.Decision{Remedy: state.RemedyRebuild, FullyEvaluated: true, PendingCopyID: id, Guards: []model.Guard{unknown}}
	}
	return r.EvaluatePending(ctx, w, is)
}

// replicationStableAfter is how long replication runs again before a copy is given up for that: after a restart it
// does for a while, however broken it is.
const replicationStableAfter = time.Minute

// MaintainPendingCopy looks after a copy that a decision does not let be placed: it goes where it is of no use any
// more, and else the group is told that it waits.
func (h *Healer) MaintainPendingCopy(ctx context.Context, d model.Decision) error {
	runs := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == "still-broken" && g.Verdict == model.Fail })
	h.mu.Lock()
	switch {
	case runs < 0:
		h.replicatingSince = time.Time{}
	case h.replicatingSince.IsZero():
		h.replicatingSince = time.Now()
	case time.Since(h.replicatingSince) >= replicationStableAfter:
		d.CopyInvalidatedBy = cmp.Or(d.CopyInvalidatedBy, &d.Guards[runs])
	}
	h.mu.Unlock()
	h.pendingMu.Lock()
	defer h.pendingMu.Unlock()
	r, err := h.loadPending(d.PendingCopyID)
	if err != nil {
		return err
	}
	if d.CopyInvalidatedBy == nil {
		return r.ReportPending(ctx)
	}
	_, err = h.start(r, func(r *rebuild.Rebuild) error { return r.Abandon(d.CopyInvalidatedBy, "") })
	return err
}
