package sidecar

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file completes the installation of a node in a cluster that `resilver setup --primary` created. In containers,
// package container does the same from outside the sidecar, with other phases.

const (
	installPollInterval = time.Second
	// provisionRetryInterval follows a refusal by a safety check, which is normal while the cluster forms.
	provisionRetryInterval = 3 * time.Second
	// The pause after a clone that failed doubles up to a limit, because every attempt loads the donor.
	firstCloneBackoff = time.Minute
	maxCloneBackoff   = time.Hour
)

// completeInstallation finishes what `resilver install` began, according to the phase that the command saved in
// state_dir. On an empty server that is to become a replica, it requests a clone. Once the node is a working primary or
// replica, it clears the saved phase. It runs until ctx is cancelled, because an installation can be repeated without a
// restart of the sidecar.
func (s *Sidecar) completeInstallation(ctx context.Context) error {
	p := &provisioner{sidecar: s, backoff: firstCloneBackoff}
	for retry.Wait(ctx, installPollInterval) == nil {
		phase := s.firstStartPhase()
		if phase != boot.PhaseFirstPrimary && phase != boot.PhaseProvisioning {
			continue
		}

		if s.isInstallationComplete(phase) {
			if err := boot.SaveFirstStart(s.cfg.StateDir, boot.PhaseNone); err != nil {
				s.opts.Logger.Warn("cannot record that the installation is complete", "error", err)
			}
		} else if phase == boot.PhaseProvisioning {
			p.attempt(ctx)
		}
	}
	return nil
}

// isInstallationComplete reports whether a newly installed node has become a replica or the primary. It does not matter
// whether resilver or an operator gave it that role. It returns false while mysqld is unreachable or a rebuild is
// unfinished. For the cluster's first primary it returns true only once that node has a replica, or another node has
// become the primary.
func (s *Sidecar) isInstallationComplete(phase boot.Phase) bool {
	obs := s.lastObservation()
	record := s.raft.Primary()
	recordedHere := record != nil && record.Node == s.cfg.Node.Name && record.ServerUUID == obs.ServerUUID

	switch {
	case !obs.Reachable, s.hasUnfinishedRebuild():
		return false
	case len(obs.Sources) > 0:
		return true
	case phase == boot.PhaseProvisioning:
		return recordedHere && obs.Writable()
	}

	// This is the cluster's first primary. It may still need a restart before a replica can connect, so its installation
	// is not complete until one has.
	return len(obs.Attached) > 0 || record != nil && record.Node != s.cfg.Node.Name
}

// hasUnfinishedRebuild reports whether this node's rebuild journal shows an unfinished rebuild. It also returns true if
// the journal cannot be read.
func (s *Sidecar) hasUnfinishedRebuild() bool {
	j, err := journal.Load(s.cfg.StateDir)
	return j != nil || err != nil
}

// provisioner requests the clone that turns the empty server into a replica. The request is that of
// `resilver rebuild --provision`, whose safety checks refuse a server that is not empty: once before the clone, and
// again after writes are blocked.
type provisioner struct {
	sidecar *Sidecar

	notBefore   time.Time
	backoff     time.Duration
	cloning     bool // the last request was granted
	lastRefusal string
}

// attempt requests a clone that turns this node's empty server into a replica. It does nothing if a rebuild is running,
// if the cluster or mysqld is not ready, or if the backoff has not elapsed.
func (p *provisioner) attempt(ctx context.Context) {
	s := p.sidecar
	if s.hasUnfinishedRebuild() {
		return
	}
	if p.cloning { // the clone of an earlier attempt has ended without making the server a replica
		p.cloning = false
		p.notBefore = time.Now().Add(p.backoff)
		p.backoff = min(2*p.backoff, maxCloneBackoff)
	}

	cluster := s.raft.State()
	clusterReady := cluster.Quorum && cluster.Primary != nil && cluster.ActiveLease() == nil
	if !clusterReady || !s.lastObservation().Reachable || time.Now().Before(p.notBefore) {
		return
	}

	request := admin.RebuildRequest{Provision: true, Trigger: state.TriggerManual, By: policy.ByInstallation}
	_, err := (&daemon{s}).Rebuild(ctx, request)
	if err == nil {
		p.cloning = true
		return
	}

	p.notBefore = time.Now().Add(provisionRetryInterval)
	if ctx.Err() == nil && quote.Changed(&p.lastRefusal, err.Error()) {
		s.opts.Logger.Info("cannot provision the empty server as a replica yet; retrying", "error", err,
			"cure", "run `resilver plan --provision` on "+s.cfg.Node.Name+" to see how to fix it")
	}
}

// installationCondition returns the Starting condition of a newly installed node that still waits to become the first
// primary, or to be cloned as a replica. It returns the zero condition for any other node, and while mysqld is
// unreachable.
func (s *Sidecar) installationCondition(phase boot.Phase) state.Condition {
	// On a host, unlike in a new container, a mysqld that is down is a fault and must not be shown as starting.
	if !s.lastObservation().Reachable {
		return state.Condition{}
	}

	switch {
	case phase == boot.PhaseFirstPrimary && s.raft.Primary() == nil:
		return state.Condition{ID: state.Starting, Object: "it becomes the primary once the sidecars have a quorum"}
	case phase == boot.PhaseProvisioning:
		return s.provisioningCondition()
	}
	return state.Condition{}
}

// provisioningCondition returns the Starting condition of an empty server that is to be cloned as a replica. The
// condition's text says whether the clone is running, waiting or blocked.
func (s *Sidecar) provisioningCondition() state.Condition {
	text := provisioningText(s.cfg.Node.Name, s.raft.State().ActiveLease(), s.provisionBlocker.Load())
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

// recordProvisionBlocker stores, for `resilver status`, which safety check refused the latest request to clone this
// empty server as a replica. err is that request's result. If it names no safety check, the stored one is cleared.
func (s *Sidecar) recordProvisionBlocker(err error) {
	blocker := blockerOf(err, s.cfg.Node.Name, s.raft.State().ActiveLease())
	previous := s.provisionBlocker.Swap(blocker)

	// Log only for a new container, which would otherwise retry silently for minutes. On a host, provisioner.attempt
	// already logs each new refusal.
	if blocker != nil && (previous == nil || previous.ID != blocker.ID) && s.firstStartPhase() == boot.PhaseJoining {
		s.opts.Logger.Info("a safety check blocks provisioning; retrying", "check", blocker.ID, "reason", blocker.Reason,
			"cure", "run `resilver plan --provision` on "+s.cfg.Node.Name+" to see how to fix it")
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
