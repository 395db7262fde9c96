package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// maxRecordBytes limits the size of a rebuild's record in the Raft log.
const maxRecordBytes = 64 << 10

// Acquire requests a lease for the rebuild in req from the leader, and keeps renewing it in the background. It returns
// a *model.Refusal if the request is refused. The lease's validity is timed from when the request was first sent, so
// waiting uses it up. Acquire therefore gives up after a third of the TTL. If the lease is granted later, it is
// released in the background.
func (n *Node) Acquire(ctx context.Context, req model.LeaseRequest) (model.Lease, error) {
	if req.ID == "" {
		return nil, errors.New("acquire lease: no rebuild id")
	}
	if req.Kind().NeedsDonor() && (req.Donor == "" || req.Donor == n.opts.Name) {
		return nil, &model.Refusal{Guard: "donor", Reason: "the donor must be another node"}
	}
	if lease := n.findHeldLease(req.ID); lease != nil && lease.isUsable() {
		return lease, nil
	}

	ctx, cancel := context.WithTimeout(ctx, n.opts.TTL/3)
	defer cancel()
	cmd := command{Op: opAcquire, RequestID: "acquire/" + randomHex(8), TTL: n.opts.TTL, Request: &req}
	sentAt := n.opts.clock()
	result, maybeCommitted, err := n.submit(ctx, cmd)
	if err != nil {
		if maybeCommitted {
			n.releaseUnconfirmed(cmd)
		}
		return nil, fmt.Errorf("acquire lease: %w", err)
	}
	if result.Code == codeRefused {
		return nil, result.Refusal
	}
	if result.Code != codeOK || result.Lease == nil {
		return nil, fmt.Errorf("acquire lease: unexpected response %q", result.Code)
	}

	deadline := sentAt + holderValidity(result.Lease.TTL)
	if n.opts.clock() >= deadline {
		n.releaseUnconfirmed(cmd)
		return nil, fmt.Errorf("acquire lease: the response came too late: %w", model.ErrLeaseLost)
	}
	return n.registerLease(*result.Lease, result.ClusterID, deadline)
}

// registerLease adds a granted lease to those that this node holds and renews. It fails with model.ErrLeaseLost if this
// node has begun to release that lease, because the release may be committed at any moment. On a stopped node it fails
// with model.ErrNoQuorum instead, because the lease itself may still be valid.
func (n *Node) registerLease(info model.LeaseInfo, clusterID string, deadline time.Duration) (model.Lease, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped || !n.started {
		return nil, fmt.Errorf("acquire lease: %w: the sidecar is stopped", model.ErrNoQuorum)
	}

	existing := n.held[info.Token]
	if existing != nil && existing.isUsable() {
		return existing, nil
	}
	if n.discarded[info.Token] || existing != nil && existing.isReleasing() {
		return nil, fmt.Errorf("acquire lease: %w: the lease is being released", model.ErrLeaseLost)
	}

	lease := n.newHeldLease(info, clusterID, deadline)
	n.held[info.Token] = lease
	return lease, nil
}

// unregisterLease removes a lease from those that this node holds.
func (n *Node) unregisterLease(lease *heldLease) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held[lease.token] == lease {
		delete(n.held, lease.token)
	}
}

// findHeldLease returns the lease that this node holds for a rebuild, or nil.
func (n *Node) findHeldLease(rebuildID string) *heldLease {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, lease := range n.held {
		if lease.rebuildID == rebuildID {
			return lease
		}
	}
	return nil
}

// releaseUnconfirmed cleans up after an acquire command whose response did not arrive in time. In the background, it
// submits the command again to learn its result, and releases the lease if one was granted. It gives up after one TTL,
// when the lease would have expired anyway.
func (n *Node) releaseUnconfirmed(acquire command) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped || !n.started {
		return
	}

	n.wg.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, n.opts.TTL)
		defer cancel()

		result, _, err := n.submit(ctx, acquire)
		if err != nil || result.Code != codeOK || result.Lease == nil {
			return
		}
		if !n.markDiscarded(result.Lease.Token) {
			return
		}

		rec := model.Record{
			Outcome:      model.Cancelled,
			Error:        "the rebuild lease was not confirmed in time",
			NotAttempted: true,
		}
		_, _, _ = n.submitRelease(ctx, result.Lease.Token, rec) // if this fails, the lease expires
	})
}

// markDiscarded notes that the lease with this token is about to be released unused, so that registerLease rejects
// it. It returns false if the lease is already in use.
func (n *Node) markDiscarded(token uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held[token] != nil {
		return false
	}

	if n.discarded == nil {
		n.discarded = map[uint64]bool{}
	}
	n.discarded[token] = true
	return true
}

// ReleaseByToken releases a lease that this node acquired before its sidecar restarted, and records rec as the
// rebuild's outcome. It is not an error if that lease has already ended.
func (n *Node) ReleaseByToken(ctx context.Context, token uint64, rec model.Record) error {
	if _, _, err := n.submitRelease(ctx, token, rec); err != nil {
		return fmt.Errorf("release lease: %w", err)
	}
	return nil
}

// submitRelease sends the leader the command that releases a lease, with rec as the rebuild's outcome. The request id
// is derived from the token. A retry therefore gets the first attempt's result, even after the sidecar has restarted.
func (n *Node) submitRelease(
	ctx context.Context, token uint64, rec model.Record,
) (result commandResult, maybeCommitted bool, err error) {
	cmd := command{Op: opRelease, RequestID: fmt.Sprintf("release/%d", token), Token: token, Record: shrinkRecord(rec)}
	if rec.CopyPending {
		// The finished clone waits to be swapped in, so the final outcome may be reported later with the same token.
		// That report needs a different request id, or it would be taken for a retry of this one.
		cmd.RequestID += "/waits"
	}
	if rec.AwaitsUpload() { // likewise, the outcome follows the upload
		cmd.RequestID += "/uploads"
	}
	return n.submit(ctx, cmd)
}

// shrinkRecord returns a copy of rec that is small enough for the Raft log. It truncates the error texts. If necessary,
// it also drops the results of the safety checks, and then the list of rebuild steps.
func shrinkRecord(rec model.Record) *model.Record {
	rec.Error = truncateText(rec.Error)
	rec.DonorFault = truncateText(rec.DonorFault)

	tooLarge := func() bool {
		data, err := json.Marshal(rec)
		return err != nil || len(data) > maxRecordBytes
	}
	if tooLarge() {
		rec.Guards = nil
		if tooLarge() {
			rec.Steps = nil
		}
	}
	return &rec
}

// Check verifies that the node named holder has the rebuild lease with the given token, and that the lease names this
// node as the donor of the clone. It returns model.ErrTokenStale if not. It returns model.ErrTokenAhead if this node
// cannot tell yet, because its copy of the cluster state may be out of date. One such case is that it has not heard
// from a Raft leader for maxLeaderSilence.
func (n *Node) Check(clusterID string, token uint64, holder string) error {
	return n.checkToken(n.opts.Name, clusterID, token, holder)
}

// CheckHolder verifies that holder has the lease with the given token. Unlike [Node.Check], it does not require this
// node to be the donor.
func (n *Node) CheckHolder(clusterID string, token uint64, holder string) error {
	return n.checkToken("", clusterID, token, holder)
}

// checkToken returns nil if the node named holder has a lease with the given token. Unless donor is empty, that lease
// must also allow a clone from the node named donor. Without recent contact with a leader, this node's state may be out
// of date, and the result is model.ErrTokenAhead (cannot tell yet).
func (n *Node) checkToken(donor, clusterID string, token uint64, holder string) error {
	inst, done := n.instance()
	defer done()
	if inst == nil || !inst.hasLeaderContact() {
		return model.ErrTokenAhead
	}
	return inst.machine.checkToken(donor, clusterID, token, holder)
}
