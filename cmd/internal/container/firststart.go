package container

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/admin"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	statusInterval         = time.Second
	statusTimeout          = 5 * time.Second
	provisionRetryInterval = 10 * time.Second
)

// recordStartPhase notes how far the first start of this node is, by what its volume holds. The sidecar
// tells the others, so that it must not run before.
func (n *node) recordStartPhase() error {
	stateDir, dir := n.cfg.StateDir, n.server.datadir
	phase, err := boot.FirstStart(stateDir)
	if err != nil {
		return err
	}
	has, names, err := inspectVolume(dir)
	rebuild, unread := journal.Load(stateDir)
	switch {
	case err != nil:
		return err
	case rebuild != nil && has == noData:
		return fmt.Errorf("%s is empty, but %s records a rebuild of that datadir: empty the state volume too", dir, stateDir)
	case rebuild != nil, unread != nil, boot.StartGuard(stateDir, dir) != nil:
		if phase.Undecided() { // else it would be taken for an empty one
			return boot.SaveFirstStart(stateDir, boot.PhaseNone)
		}
		return nil // the sidecar goes on with it, and whoever starts the server asks again
	case has != noData && phase == boot.PhaseBootstrapping && findEntrypoint(n.environ) != "":
		return fmt.Errorf("the first start of this server was interrupted (see its log), and its data is incomplete: remove the volume mounted at %s and start again; if you have since replaced the data, remove %s instead", dir, boot.FirstStartPath(stateDir))
	case has == foreignData:
		return fmt.Errorf("%s is not a datadir but contains %s, so it was not initialized: mount an empty volume or an existing datadir", dir, names)
	case has == hasData && phase == boot.PhaseBootstrapping:
		return boot.SaveFirstStart(stateDir, boot.PhaseBootstrapped) // they were complete when they got there
	case has == hasData && (phase == boot.PhaseNone || phase.Undecided()): // somebody has put them there
		return n.recordExistingData(phase)
	case has == hasData:
		return nil
	}
	return boot.SaveFirstStart(stateDir, boot.PhaseWaiting)
}

// runFirstStart gets a volume without data its data, and has data that came with a volume become
// the cluster's, once it is known whose these are. Where data come meanwhile, only who puts them
// there knows when they are complete, and restarts the container then.
func (n *node) runFirstStart(ctx context.Context) error {
	phase, err := boot.FirstStart(n.cfg.StateDir)
	if err != nil || !phase.Undecided() {
		return err
	}
	if err = n.assumeRole(ctx, phase); errors.Is(err, errDataAppeared) {
		n.opts.Logger.Warn("waiting to start mysqld", "reason", err)
		<-ctx.Done()
	}
	return err
}

// assumeRole does what the sidecar says that this node is to be.
func (n *node) assumeRole(ctx context.Context, phase boot.Phase) error {
	role, err := n.awaitRole(ctx, phase)
	switch {
	case err != nil:
		return err
	case phase == boot.PhaseExistingData && role == state.RolePrimary:
		return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseAdopting)
	case phase == boot.PhaseExistingData:
		return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseNone) // it starts closed to writers
	case role == state.RolePrimary:
		return n.bootstrapCluster(ctx)
	}
	if err := n.claimEmptyDatadir(boot.PhaseJoining); err != nil { // else an empty server could be taken for one with data
		return err
	}
	return n.createDatadir(ctx)
}

var errDataAppeared = errors.New(policy.ReasonDataAppeared)

// claimEmptyDatadir records the phase before the datadir is created, because by then the other nodes must no longer
// consider this node empty. It fails if the datadir is not empty.
func (n *node) claimEmptyDatadir(phase boot.Phase) error {
	if err := n.checkStillEmpty(); err != nil {
		return err
	}
	return boot.SaveFirstStart(n.cfg.StateDir, phase)
}

// checkStillEmpty says whether the datadir is; where it is not, the others do not hear so any more.
func (n *node) checkStillEmpty() error {
	has, _, err := inspectVolume(n.server.datadir)
	if err != nil || has == noData {
		return err
	}
	if err := boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseDataArrived); err != nil {
		return err
	}
	return errDataAppeared
}

// recordExistingData is for data that are not from here. Where no sidecar has seen their server, and it was no
// replica, it may become the primary.
func (n *node) recordExistingData(phase boot.Phase) error {
	last, unread := mysqld.LoadLastSeen(n.cfg.StateDir)
	next := boot.PhaseNone
	if unread == nil && last.Datadir == "" && !n.server.mayHaveBeenReplica() {
		next = boot.PhaseExistingData
	}
	if next == phase {
		return nil
	}
	return boot.SaveFirstStart(n.cfg.StateDir, next)
}

// mayHaveBeenReplica reports whether the datadir has traces of a replica, or of resilver.
func (s *server) mayHaveBeenReplica() bool {
	patterns := []string{"*relay*.index", "master.info", "relay-log.info", datadir.NameExternalArea}
	if s.relayLog != "" {
		patterns = append(patterns, s.relayLog+"*.index")
	}
	for _, pattern := range patterns {
		if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(s.datadir, pattern)
		}
		if found, err := filepath.Glob(pattern); err != nil || len(found) > 0 {
			return true
		}
	}
	return false
}

// awaitRole waits until the sidecar knows what this node is to be.
func (n *node) awaitRole(ctx context.Context, phase boot.Phase) (state.Role, error) {
	for said := ""; ; {
		if phase == boot.PhaseWaiting {
			if err := n.checkStillEmpty(); err != nil {
				return "", err
			}
		}
		first, err := n.queryRole(ctx)
		why := first.Reason
		if err != nil {
			why = "the sidecar has not started yet"
		}
		if quote.Changed(&said, why) {
			n.opts.Logger.Info("waiting to start mysqld", "as", first.Role, "reason", why)
		}
		if err == nil && first.Role != state.RoleUnknown {
			return first.Role, nil
		}
		if err := retry.Wait(ctx, statusInterval); err != nil {
			return "", err
		}
	}
}

var errFirstStartUnknown = errors.New("the sidecar has not detected the empty datadir yet")

func (n *node) queryRole(ctx context.Context) (policy.FirstStart, error) {
	status, err := n.sidecarStatus(ctx)
	if err != nil || status.FirstStart == nil {
		return policy.FirstStart{}, errors.Join(err, errFirstStartUnknown)
	}
	return *status.FirstStart, nil
}

func (n *node) sidecarStatus(ctx context.Context) (admin.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	daemon, err := admin.Dial(n.cfg.Admin.Socket)
	if err != nil {
		return admin.Status{}, err
	}
	return daemon.Status(ctx)
}

// provisionReplica has an empty server get its copy, and returns once it is a replica.
func (n *node) provisionReplica(ctx context.Context) {
	phase, err := boot.FirstStart(n.cfg.StateDir)
	if err != nil || phase != boot.PhaseJoining {
		return
	}
	for said := ""; !n.hasJoined(ctx); {
		if status, err := n.sidecarStatus(ctx); err == nil && !canRequestProvisioning(status) {
			if retry.Wait(ctx, statusInterval) != nil {
				return
			}
			continue
		}
		err := n.opts.Join(ctx, n.cfg.Admin.Socket)
		if err == nil {
			break
		}
		if status, _ := n.sidecarStatus(ctx); status.Lease != nil && status.Lease.Holder != status.Node {
			continue // another new node has asked in the same moment
		}
		if ctx.Err() == nil && quote.Changed(&said, err.Error()) {
			n.opts.Logger.Warn("cannot provision the empty server as a replica yet; retrying", "error", err, "cure", "run `resilver plan --provision` on "+n.cfg.Node.Name+" to see how to fix it")
		}
		if retry.Wait(ctx, provisionRetryInterval) != nil {
			return
		}
	}
	if err := boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseNone); err != nil {
		n.opts.Logger.Warn("cannot record that the first start is complete", "error", err)
	}
}

// canRequestProvisioning reports whether the node's mysqld responds and no other node is being cloned. Every new
// cluster has to wait for both, and each refused request would log a warning.
func canRequestProvisioning(status admin.Status) bool {
	return status.Lease == nil && slices.ContainsFunc(status.Nodes, func(s admin.NodeStatus) bool {
		return s.Name == status.Node && s.Health != state.HealthUnreachable
	})
}

// hasJoined says that the server has got its part: an earlier process of this container, or an
// operator, has made it a replica, or even the primary.
func (n *node) hasJoined(ctx context.Context) bool {
	status, err := n.sidecarStatus(ctx)
	if err != nil {
		return false
	}
	seen := []state.Health{state.HealthHealthy, state.HealthLagging, state.HealthBroken, state.HealthCatchingUp}
	return slices.ContainsFunc(status.Nodes, func(s admin.NodeStatus) bool {
		return s.Name == n.cfg.Node.Name && (s.Source != "" || s.Role == state.RolePrimary) && slices.Contains(seen, s.Health)
	})
}
