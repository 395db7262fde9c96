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

// recordStartPhase updates the saved [boot.Phase] to match what the data volume holds. The phase says how far this node
// has come in getting its initial data. It returns an error if mysqld must not start on the volume as it is. It must
// run before the sidecar starts, because the sidecar reports the phase to the other nodes.
func (n *node) recordStartPhase() error {
	stateDir, dataDir := n.cfg.StateDir, n.server.datadir
	phase, err := boot.LoadFirstStartPhase(stateDir)
	if err != nil {
		return err
	}
	contents, foreignNames, err := inspectVolume(dataDir)
	if err != nil {
		return err
	}

	rebuild, journalErr := journal.Load(stateDir)
	if rebuild != nil && contents == noData {
		return fmt.Errorf("%s is empty, but %s records a rebuild of that datadir: empty the state volume too", dataDir, stateDir)
	}
	if rebuild != nil || journalErr != nil || boot.StartGuard(stateDir, dataDir) != nil {
		// A rebuild may be unfinished, and the sidecar resumes it. boot.StartGuard, which keeps mysqld stopped
		// while the datadir is swapped, runs again before mysqld starts.
		if phase.Undecided() { // with an undecided phase, the other nodes would take this node for empty
			return boot.SaveFirstStart(stateDir, boot.PhaseNone)
		}
		return nil
	}

	switch {
	case contents == noData:
		return boot.SaveFirstStart(stateDir, boot.PhaseWaiting)
	case phase == boot.PhaseBootstrapping && findEntrypoint(n.environ) != "":
		return fmt.Errorf("the first start of this server was interrupted (see its log), and its data is incomplete: remove the volume mounted at %s and start again; if you have since replaced the data, remove %s instead",
			dataDir, boot.FirstStartPath(stateDir))
	case contents == foreignData:
		return fmt.Errorf("%s is not a datadir but contains %s, so it was not initialized: mount an empty volume or an existing datadir", dataDir, foreignNames)
	case phase == boot.PhaseBootstrapping: // createDatadir moves only a complete datadir into place
		return boot.SaveFirstStart(stateDir, boot.PhaseBootstrapped)
	case phase == boot.PhaseNone || phase.Undecided(): // an operator may have provided the data
		return n.recordExistingData(phase)
	}
	return nil
}

// runFirstStart waits until the nodes have decided which of them provides the cluster's initial data. It then prepares
// this node's datadir to start as the primary or as a replica. It does nothing if an earlier start has done that.
//
// If data appears in the volume meanwhile, it blocks until ctx is cancelled. Only the operator who copies the data knows
// when it is complete, and restarts the container then.
func (n *node) runFirstStart(ctx context.Context) error {
	phase, err := boot.LoadFirstStartPhase(n.cfg.StateDir)
	if err != nil || !phase.Undecided() {
		return err
	}

	err = n.prepareForRole(ctx, phase)
	if errors.Is(err, errDataAppeared) {
		n.opts.Logger.Warn("waiting to start mysqld", "reason", err)
		<-ctx.Done()
	}
	return err
}

// prepareForRole waits until the sidecar has decided whether this node starts as the primary or as a replica, and then
// prepares the datadir. Existing data is kept. Without data, a primary gets the cluster's initial datadir, and a
// replica gets an empty one that a clone will replace. The outcome is saved as a [boot.Phase], which says how the node
// gets its initial data.
func (n *node) prepareForRole(ctx context.Context, phase boot.Phase) error {
	role, err := n.awaitRole(ctx, phase)
	switch {
	case err != nil:
		return err
	case phase == boot.PhaseExistingData && role == state.RolePrimary:
		return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseAdopting)
	case phase == boot.PhaseExistingData:
		return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseNone) // mysqld will start read-only
	case role == state.RolePrimary:
		return n.bootstrapCluster(ctx)
	}

	// The phase is saved first, so that the new, empty server cannot be mistaken for one with existing data.
	if err := n.claimEmptyDatadir(boot.PhaseJoining); err != nil {
		return err
	}
	return n.createDatadir(ctx)
}

var errDataAppeared = errors.New(policy.ReasonDataAppeared)

// claimEmptyDatadir checks that the datadir is still empty, and saves the given first-start phase, which says how this
// node gets its initial data. It must be called before the datadir is initialized. The other nodes learn from the phase
// that this node no longer counts as empty.
func (n *node) claimEmptyDatadir(phase boot.Phase) error {
	if err := n.checkStillEmpty(); err != nil {
		return err
	}
	return boot.SaveFirstStart(n.cfg.StateDir, phase)
}

// checkStillEmpty returns errDataAppeared if the datadir is no longer empty. In that case it also saves
// [boot.PhaseDataArrived], so that the other nodes stop considering this node empty.
func (n *node) checkStillEmpty() error {
	contents, _, err := inspectVolume(n.server.datadir)
	if err != nil || contents == noData {
		return err
	}

	if err := boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseDataArrived); err != nil {
		return err
	}
	return errDataAppeared
}

// recordExistingData decides whether a datadir that already existed may become the cluster's initial data. It may if no
// sidecar has seen this server before, and the server was not a replica. In that case it saves [boot.PhaseExistingData]
// as the first-start phase, and otherwise [boot.PhaseNone]. The parameter phase is the previously saved value.
func (n *node) recordExistingData(phase boot.Phase) error {
	lastSeen, err := mysqld.LoadLastSeen(n.cfg.StateDir)
	neverSeen := err == nil && lastSeen.Datadir == ""

	next := boot.PhaseNone
	if neverSeen && !n.server.mayHaveBeenReplica() {
		next = boot.PhaseExistingData
	}
	if next == phase {
		return nil
	}
	return boot.SaveFirstStart(n.cfg.StateDir, next)
}

// mayHaveBeenReplica reports whether the server has files that only a replica or resilver creates: a relay log index, a
// replication info file, or resilver's directory for clones. It also returns true if the search fails.
func (s *server) mayHaveBeenReplica() bool {
	patterns := []string{"*relay*.index", "master.info", "relay-log.info", datadir.NameInnerStagingArea}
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

// awaitRole polls the sidecar until the sidecar has decided whether this node starts as the primary or as a replica,
// and returns that role. A phase of [boot.PhaseWaiting] means that the datadir was empty. In that case it returns
// errDataAppeared if data appears there during the wait.
func (n *node) awaitRole(ctx context.Context, phase boot.Phase) (state.Role, error) {
	lastLogged := ""
	for {
		if phase == boot.PhaseWaiting {
			if err := n.checkStillEmpty(); err != nil {
				return "", err
			}
		}

		decision, err := n.queryRole(ctx)
		reason := decision.Reason
		if err != nil {
			reason = "the sidecar has not started yet"
		}
		if quote.Changed(&lastLogged, reason) {
			n.opts.Logger.Info("waiting to start mysqld", "as", decision.Role, "reason", reason)
		}
		if err == nil && decision.Role != state.RoleUnknown {
			return decision.Role, nil
		}

		if err := retry.Wait(ctx, statusInterval); err != nil {
			return "", err
		}
	}
}

var errFirstStartUnknown = errors.New("the sidecar has not detected the empty datadir yet")

// queryRole asks the sidecar whether this new node is to start as the primary or as a replica. The answer has a role,
// which is unknown until the sidecar has decided, and a reason.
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

// provisionReplica asks the sidecar to make the new, empty server a replica, by cloning another node's data. It retries
// until the server is a replica or ctx is cancelled. It does nothing unless the saved phase is [boot.PhaseJoining],
// which marks an empty server that awaits a clone.
func (n *node) provisionReplica(ctx context.Context) {
	phase, err := boot.LoadFirstStartPhase(n.cfg.StateDir)
	if err != nil || phase != boot.PhaseJoining {
		return
	}

	lastLogged := ""
	for !n.hasJoined(ctx) {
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
			continue // another new node has taken the rebuild lease at the same moment
		}

		if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			n.opts.Logger.Warn("cannot provision the empty server as a replica yet; retrying", "error", err,
				"cure", "run `resilver plan --provision` on "+n.cfg.Node.Name+" to see how to fix it")
		}
		if retry.Wait(ctx, provisionRetryInterval) != nil {
			return
		}
	}

	if err := boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseNone); err != nil {
		n.opts.Logger.Warn("cannot record that the first start is complete", "error", err)
	}
}

// canRequestProvisioning reports whether this node's mysqld responds, and no node holds the cluster-wide rebuild lease.
// In a new cluster a replica always has to wait for these two conditions. A request made earlier would be refused, and
// would log a warning.
func canRequestProvisioning(status admin.Status) bool {
	return status.Lease == nil && slices.ContainsFunc(status.Nodes, func(s admin.NodeStatus) bool {
		return s.Name == status.Node && s.Health != state.HealthUnreachable
	})
}

// hasJoined reports whether the server is running, and is already a replica or the primary. An earlier start of this
// container, or an operator, may have achieved that. It returns false if the sidecar does not answer.
func (n *node) hasJoined(ctx context.Context) bool {
	status, err := n.sidecarStatus(ctx)
	if err != nil {
		return false
	}

	running := []state.Health{state.HealthHealthy, state.HealthLagging, state.HealthBroken, state.HealthCatchingUp}
	return slices.ContainsFunc(status.Nodes, func(s admin.NodeStatus) bool {
		hasRole := s.Source != "" || s.Role == state.RolePrimary
		return s.Name == n.cfg.Node.Name && hasRole && slices.Contains(running, s.Health)
	})
}
