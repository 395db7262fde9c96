package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	// operatorTimeout bounds an operator's command that comes without a deadline.
	operatorTimeout = 30 * time.Second
	// maxLeaderSilence is how long a donor trusts its copy without a word from a
	// leader. It outlasts an election.
	maxLeaderSilence = 10 * time.Second
	// maxRecordBytes is what a record may take in the log; guards go first.
	maxRecordBytes = 64 << 10
)

// Acquire implements model.Leases. It gives up after a third of the ttl,
// because the deadline counts from its first sending. A lease that was granted
// after it gave up is released in the background.
func (n *Node) Acquire(ctx context.Context, req model.LeaseRequest) (model.Lease, error) {
	if req.ID == "" {
		return nil, errors.New("acquire lease: no rebuild id")
	}
	needsDonor := req.Trigger != state.TriggerRollback && req.Trigger != state.TriggerRestart
	if needsDonor && (req.Donor == "" || req.Donor == n.opts.Name) {
		return nil, &model.Refusal{Guard: "donor", Reason: "the donor must be another node"}
	}
	if h := n.findHeldLease(req.ID); h != nil && h.isUsable() {
		return h, nil
	}
	tryCtx, cancel := context.WithTimeout(ctx, n.opts.TTL/3)
	defer cancel()
	c := command{Op: opAcquire, RequestID: "acquire/" + randomHex(8), TTL: n.opts.TTL, Request: &req}
	sent := n.opts.clock()
	a, unsure, err := n.submit(tryCtx, c)
	if err != nil {
		if unsure {
			n.releaseUnconfirmed(c)
		}
		return nil, fmt.Errorf("acquire lease: %w", err)
	}
	if a.Code == codeRefused {
		return nil, a.Refusal
	}
	if a.Code != codeOK || a.Lease == nil {
		return nil, fmt.Errorf("acquire lease: unexpected response %q", a.Code)
	}
	deadline := sent + holderValidity(a.Lease.TTL)
	if n.opts.clock() >= deadline {
		n.releaseUnconfirmed(c)
		return nil, fmt.Errorf("acquire lease: the response came too late: %w", model.ErrLeaseLost)
	}
	return n.registerLease(*a.Lease, a.ClusterID, deadline)
}

// registerLease takes a lease into the list of those held, unless this node has begun
// to give it back: then its end may be committed at any moment. A node that has
// stopped holds nothing, which says nothing of the lease.
func (n *Node) registerLease(l model.LeaseInfo, group string, deadline time.Duration) (model.Lease, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped || !n.started {
		return nil, fmt.Errorf("acquire lease: %w: the sidecar is stopped", model.ErrNoQuorum)
	}
	old := n.held[l.Token]
	if old != nil && old.isUsable() {
		return old, nil
	}
	if n.discarded[l.Token] || old != nil && old.isReleasing() {
		return nil, fmt.Errorf("acquire lease: %w: the lease is being released", model.ErrLeaseLost)
	}
	h := n.newHeldLease(l, group, deadline)
	n.held[l.Token] = h
	return h, nil
}

func (n *Node) findHeldLease(id string) *heldLease {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.held {
		if h.rebuildID == id {
			return h
		}
	}
	return nil
}

func (n *Node) unregisterLease(h *heldLease) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held[h.token] == h {
		delete(n.held, h.token)
	}
}

// releaseUnconfirmed finds out in the background what became of an acquire whose answer
// never came, and releases its grant unused. It ends at the latest
// when the lease would have expired.
func (n *Node) releaseUnconfirmed(c command) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped || !n.started {
		return
	}
	n.wg.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, n.opts.TTL)
		defer cancel()
		a, _, err := n.submit(ctx, c)
		if err != nil || a.Code != codeOK || a.Lease == nil || !n.markDiscarded(a.Lease.Token) {
			return
		}
		rec := model.Record{Outcome: model.Cancelled, Error: "the rebuild lease was not confirmed in time", NotAttempted: true}
		_, _, _ = n.submitRelease(ctx, a.Lease.Token, rec) // else it expires
	})
}

// markDiscarded marks a grant that will be released unused; false if it is in use.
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

func (n *Node) submitRelease(ctx context.Context, token uint64, rec model.Record) (commandResult, bool, error) {
	c := command{Op: opRelease, RequestID: fmt.Sprintf("release/%d", token), Token: token, Record: shrinkRecord(rec)}
	if rec.CopyPending { // its end may be told by the same token
		c.RequestID += "/waits"
	}
	return n.submit(ctx, c)
}

// ReleaseByToken implements model.Leases.
func (n *Node) ReleaseByToken(ctx context.Context, token uint64, rec model.Record) error {
	if _, _, err := n.submitRelease(ctx, token, rec); err != nil {
		return fmt.Errorf("release lease: %w", err)
	}
	return nil
}

// Check implements model.Leases. It also says ErrTokenAhead while no leader
// has been heard of for ten seconds: this node's copy may be old then.
func (n *Node) Check(clusterID string, token uint64, holder string) error {
	return n.checkToken(n.opts.Name, clusterID, token, holder)
}

// CheckHolder is Check by a node that need not be the donor.
func (n *Node) CheckHolder(clusterID string, token uint64, holder string) error {
	return n.checkToken("", clusterID, token, holder)
}

func (n *Node) checkToken(donor, clusterID string, token uint64, holder string) error {
	inst, done := n.instance()
	defer done()
	if inst == nil || !inst.hasLeaderContact() {
		return model.ErrTokenAhead
	}
	return inst.machine.checkToken(donor, clusterID, token, holder)
}

// hasLeaderContact says that this node's copy follows a leader, or is the leader's.
func (i *raftInstance) hasLeaderContact() bool {
	if i.raft.State() == raft.Leader {
		return i.leaderTerm.Load() == i.raft.CurrentTerm()
	}
	return time.Since(i.raft.LastContact()) <= maxLeaderSilence
}

// lastLeaderContact is when this node last heard of a leader, or led; zero for never. After a
// restart nothing is known of the time before it, which then counts as the last.
func (i *raftInstance) lastLeaderContact() time.Time {
	last := i.raft.LastContact()
	switch {
	case i.raft.State() == raft.Leader && i.leaderTerm.Load() == i.raft.CurrentTerm():
		return time.Now()
	case last.IsZero() && i.raft.LastIndex() > 1: // the first entry forms the group, a leader makes the next
		return i.contactBaseline
	}
	return last
}

// State implements model.Leases.
func (n *Node) State() model.ConsensusState {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		n.mu.Lock()
		last, heard := n.lastMachine, n.lastLeaderContact
		n.mu.Unlock()
		v := last.view(n.opts.wallClock())
		v.LeaderLastSeen = state.StampOf(heard)
		return v
	}
	v := inst.machine.view(n.opts.wallClock())
	if why := n.removalReason.Load(); why != nil {
		v.Refused = *why
	}
	_, leader := inst.raft.LeaderWithID()
	v.Leader = nameOf(leader)
	v.IsLeader = inst.raft.State() == raft.Leader
	v.Quorum = leader != "" && (!v.IsLeader || inst.leaderTerm.Load() == inst.raft.CurrentTerm())
	if v.Quorum {
		v.ExpiredAt = state.Stamp{} // what the leader has not ended is in force
	}
	v.LeaderLastSeen = state.StampOf(inst.lastLeaderContact())
	v.Applied = inst.raft.AppliedIndex()
	if o := inst.removalNotice.Load(); o != nil { // its leader, or itself, leads nobody that counts
		v.Refused, v.LeaderLastSeen, v.Leader, v.IsLeader, v.Quorum = o.reason, state.StampOf(o.since), "", false, false
	}
	if since, why := inst.machine.invalidSince(); why != nil {
		v.InvalidReason, v.LeaderLastSeen, v.Leader, v.IsLeader, v.Quorum = why.Error(), state.StampOf(since), "", false, false
	}
	// Until a leader is heard this copy of the log may merely not have been read so far.
	if v.AwaitingUpgrade, v.Downgraded = n.outdated.names(n.migrated.Load()); !v.Quorum {
		v.AwaitingUpgrade = nil
	}
	for _, s := range inst.servers() {
		v.Members = append(v.Members, nameOf(s.ID))
		if s.Suffrage == raft.Voter {
			v.Voters = append(v.Voters, nameOf(s.ID))
		}
	}
	v.Arbiters = inst.arbiters()
	slices.Sort(v.Voters)
	slices.Sort(v.Members)
	return v
}

// Pause implements model.Leases.
func (n *Node) Pause(ctx context.Context, p model.Pause) error {
	if !n.migrated.Load() {
		p = mergeLegacyPause(p, n.State().Pauses)
	}
	c := command{Op: opPause, Pause: &p}
	if !p.Until.IsZero() {
		c.TTL = p.Until.Sub(n.opts.wallClock())
	}
	return n.submitAndWait(ctx, "pause", c)
}

// Resume implements model.Leases.
func (n *Node) Resume(ctx context.Context, node string) error {
	return n.submitAndWait(ctx, "resume", command{Op: opResume, ID: node})
}

// Ack implements model.Leases. A critical lease ends by it only once it is
// overdue: until then its holder may be alive between stop and verify.
func (n *Node) Ack(ctx context.Context, by string) error {
	return n.submitAndWait(ctx, "ack", command{Op: opAck, Reason: by})
}

// Accept implements model.Leases.
func (n *Node) Accept(ctx context.Context, decision model.Acceptance) error {
	return n.submitAndWait(ctx, "accept", command{Op: opAccept, ID: decision.Node, Reason: decision.By, Accepted: &decision})
}

// submitAndWait commits an operator's command.
func (n *Node) submitAndWait(ctx context.Context, action string, c command) error {
	ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
	defer cancel()
	if err := n.checkOperationAvailable(c.Op); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	a, _, err := n.submit(ctx, c)
	if err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	if a.Refusal != nil {
		return a.Refusal
	}
	if a.Primary != nil { // which is all that it has changed, and writers may wait
		n.mergeRecords(coreRecords{Primary: a.Primary})
	} else {
		n.awaitApplied(ctx, a.Index)
	}
	if a.Code == codeStale {
		return fmt.Errorf("%s: %w", action, model.ErrStateChanged)
	}
	return nil
}

// applyTimeout bounds the wait until this node has applied an operator's command,
// too: a moment after the leader, or, where the nudge is lost, within twice raft's
// commit time-out.
const applyTimeout = 5 * time.Second

// awaitApplied waits until this node has applied a committed command, so that the
// operator's next question is answered with it; false where it takes too long.
func (n *Node) awaitApplied(ctx context.Context, index uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	for {
		inst, done := n.instance()
		seen := inst != nil && inst.machine.appliedIndex() >= index
		done()
		if seen || !sleep(ctx, 10*time.Millisecond) {
			return seen
		}
	}
}

// shrinkRecord leaves out of a record what would make it too large for the log.
func shrinkRecord(rec model.Record) *model.Record {
	rec.Error, rec.DonorFault = truncateText(rec.Error), truncateText(rec.DonorFault)
	large := func() bool { b, err := json.Marshal(rec); return err != nil || len(b) > maxRecordBytes }
	if large() {
		rec.Guards = nil
		if large() {
			rec.Steps = nil
		}
	}
	return &rec
}
