// Package provision completes the installation of a node in a cluster that `resilver setup --primary` created, and says
// what a new node is waiting for. It only requests a clone, and runs none. In containers, cmd/internal/container makes
// that request from outside the sidecar, with other phases.
package provision

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	// provisionRetryInterval follows a refusal by a safety check, which is normal while the cluster forms.
	provisionRetryInterval = 3 * time.Second
	// The pause after a clone that failed doubles up to a limit, because every attempt loads the donor.
	firstCloneBackoff = time.Minute
	maxCloneBackoff   = time.Hour
)

// Rebuild serves `resilver rebuild`.
type Rebuild func(context.Context, admin.RebuildRequest) (admin.RebuildResponse, error)

// Raft is this node's copy of the cluster's record.
type Raft interface {
	State() model.ConsensusState
	Primary() *state.PrimaryRecord
}

// Options configure an [Installer].
type Options struct {
	Node     string
	StateDir string
	Raft     Raft
	// Phase returns the phase that is saved in state_dir. It must not block while the disk hangs.
	Phase  func() boot.Phase
	Logger *slog.Logger
}

// Installer requests the clone that turns an empty server into a replica. The request is that of
// `resilver rebuild --provision`, whose safety checks refuse a server that is not empty: once before the clone, and
// again after writes are blocked.
type Installer struct {
	opts    Options
	blocker atomic.Pointer[model.Guard] // the safety check that refused the latest request to provision

	// Only the poller uses these.
	notBefore   time.Time
	backoff     time.Duration
	cloning     bool // the last request was granted
	lastRefusal string
}

// New returns an Installer.
func New(opts Options) *Installer { return &Installer{opts: opts, backoff: firstCloneBackoff} }

// Poller returns the poller that finishes what `resilver install` began, according to the phase that the command saved in
// state_dir. On an empty server that is to become a replica, it requests a clone. Once the node is a working primary or
// replica, it clears the saved phase. It is always needed, because an installation can be repeated without a restart
// of the sidecar.
func (p *Installer) Poller(rebuild Rebuild) pass.Poller {
	return func(ctx context.Context, r *pass.Result) {
		phase := p.opts.Phase()
		if r.Rebuild != nil || phase != boot.PhaseFirstPrimary && phase != boot.PhaseProvisioning {
			return
		}

		if p.isInstallationComplete(phase, r.Local) {
			if err := boot.SaveFirstStart(p.opts.StateDir, boot.PhaseNone); err != nil {
				p.opts.Logger.Warn("cannot record that the installation is complete", "error", err)
			}
		} else if phase == boot.PhaseProvisioning {
			p.attempt(ctx, r.Local, rebuild)
		}
	}
}

// isInstallationComplete reports whether a newly installed node has become a replica or the primary. It does not matter
// whether resilver or an operator gave it that role. It returns false while mysqld is unreachable or a rebuild is
// unfinished. For the cluster's first primary it returns true only once that node has a replica, or another node has
// become the primary.
func (p *Installer) isInstallationComplete(phase boot.Phase, obs state.Observation) bool {
	record := p.opts.Raft.Primary()
	recordedHere := record != nil && record.Node == p.opts.Node && record.ServerUUID == obs.ServerUUID

	switch {
	case !obs.Reachable, p.hasUnfinishedRebuild():
		return false
	case len(obs.Sources) > 0:
		return true
	case phase == boot.PhaseProvisioning:
		return recordedHere && obs.Writable()
	}

	// This is the cluster's first primary. It may still need a restart before a replica can connect, so its installation
	// is not complete until one has.
	return len(obs.Attached) > 0 || record != nil && record.Node != p.opts.Node
}

// hasUnfinishedRebuild reports whether this node's rebuild journal shows an unfinished rebuild. It also returns true if
// the journal cannot be read.
func (p *Installer) hasUnfinishedRebuild() bool {
	j, err := journal.Load(p.opts.StateDir)
	return j != nil || err != nil
}

// attempt requests a clone that turns this node's empty server into a replica. It does nothing if a rebuild is running,
// if the cluster or mysqld is not ready, or if the backoff has not elapsed.
func (p *Installer) attempt(ctx context.Context, obs state.Observation, rebuild Rebuild) {
	if p.hasUnfinishedRebuild() {
		return
	}
	if p.cloning { // the clone of an earlier attempt has ended without making the server a replica
		p.cloning = false
		p.notBefore = time.Now().Add(p.backoff)
		p.backoff = min(2*p.backoff, maxCloneBackoff)
	}

	cluster := p.opts.Raft.State()
	clusterReady := cluster.Quorum && cluster.Primary != nil && cluster.ActiveLease() == nil
	if !clusterReady || !obs.Reachable || time.Now().Before(p.notBefore) {
		return
	}

	request := admin.RebuildRequest{Provision: true, Trigger: state.TriggerManual, By: policy.ByInstallation}
	_, err := rebuild(ctx, request)
	if err == nil {
		p.cloning = true
		return
	}

	p.notBefore = time.Now().Add(provisionRetryInterval)
	if ctx.Err() == nil && quote.Changed(&p.lastRefusal, err.Error()) {
		p.opts.Logger.Info("cannot provision the empty server as a replica yet; retrying", "error", err,
			"cure", "run `resilver plan --provision` on "+p.opts.Node+" to see how to fix it")
	}
}

// Condition returns the Starting condition of a new node that is initialising the cluster's data, becoming the first
// primary, or being cloned as a replica. It returns the zero condition for any other node, and while the new node's
// role is undecided.
func (p *Installer) Condition(obs state.Observation) state.Condition {
	switch phase := p.opts.Phase(); {
	case phase == boot.PhaseBootstrapping:
		return state.Condition{ID: state.Starting, Object: "it is initialising the cluster's data"}
	case phase.IsFirstPrimary():
		return state.Condition{ID: state.Starting, Object: "it is becoming the primary"}
	case phase == boot.PhaseJoining:
		return p.provisioningCondition()
	case !obs.Reachable:
	// On a host, unlike in a new container, a mysqld that is down is a fault and must not be shown as starting.
	case phase == boot.PhaseFirstPrimary && p.opts.Raft.Primary() == nil:
		return state.Condition{ID: state.Starting, Object: "it becomes the primary once the sidecars have a quorum"}
	case phase == boot.PhaseProvisioning:
		return p.provisioningCondition()
	}
	return state.Condition{}
}

// provisioningCondition returns the Starting condition of an empty server that is to be cloned as a replica. The
// condition's text says whether the clone is running, waiting or blocked.
func (p *Installer) provisioningCondition() state.Condition {
	text := provisioningText(p.opts.Node, p.opts.Raft.State().ActiveLease(), p.blocker.Load())
	return state.Condition{ID: state.Starting, Object: text}
}

// provisioningText returns the status text of an empty server that is to be cloned as a replica. The parameter lease is
// the active rebuild lease, or nil. The parameter blocker is the safety check that refused the last request for the
// clone, or nil.
func provisioningText(node string, lease *model.LeaseInfo, blocker *model.Guard) string {
	planHint := " (see `resilver plan --provision` on " + node + ")"
	switch {
	case lease != nil && lease.Holder == node:
		return "it is being cloned as a replica"
	case lease != nil:
		return "it is waiting to be cloned as a replica, after " + lease.Holder
	case blocker != nil:
		return "safety check " + blocker.ID + " blocks provisioning: " + blocker.Reason + planHint
	}
	return "it is waiting to be cloned as a replica" + planHint
}

// RecordResult stores, for `resilver status`, which safety check refused the latest request to clone this
// empty server as a replica. err is that request's result. If it names no safety check, the stored one is cleared.
func (p *Installer) RecordResult(err error) {
	blocker := blockerOf(err, p.opts.Node, p.opts.Raft.State().ActiveLease())
	previous := p.blocker.Swap(blocker)

	// Log only for a new container, which would otherwise retry silently for minutes. On a host, attempt
	// already logs each new refusal.
	if blocker != nil && (previous == nil || previous.ID != blocker.ID) && p.opts.Phase() == boot.PhaseJoining {
		p.opts.Logger.Info("a safety check blocks provisioning; retrying", "check", blocker.ID, "reason", blocker.Reason,
			"cure", "run `resilver plan --provision` on "+p.opts.Node+" to see how to fix it")
	}
}

// blockerOf returns the safety check that caused the refusal err, or nil if err is no such refusal. It prefers a check
// that failed to one whose result is unknown, because an unknown result is often a consequence of the failure. While the
// node itself holds the rebuild lease, its clone is running, and the refusal of a second request blocks nothing.
func blockerOf(err error, node string, lease *model.LeaseInfo) *model.Guard {
	if lease != nil && lease.Holder == node {
		return nil
	}

	refusal, ok := errors.AsType[*admin.Error](err)
	if !ok || len(refusal.Guards) == 0 {
		return nil
	}
	failed := slices.IndexFunc(refusal.Guards, func(g model.Guard) bool { return g.Verdict == model.Fail })
	return &refusal.Guards[max(failed, 0)]
}

// Requester returns the name that the history shows as the requester of a rebuild. That is normally req.By. The
// exception is the first clone of a new container, which the container requests automatically and without options. For
// that request, req.By would be root, so the result is policy.ByFirstStart instead.
func (p *Installer) Requester(req admin.RebuildRequest) string {
	phase, _ := boot.LoadFirstStartPhase(p.opts.StateDir)
	hasOptions := req.From != "" || req.Method != "" || len(req.Override) > 0
	if phase == boot.PhaseJoining && req.Provision && !hasOptions {
		return policy.ByFirstStart
	}
	return req.By
}
