package sidecar

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"resilver/cmd/internal/checkup"
	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Doctor checks this node and its connections to the other nodes. It queries everything now, and changes nothing.
func (d *daemon) Doctor(ctx context.Context) (admin.Doctor, error) {
	result := d.runDoctor(ctx, true)
	// These are only warnings. The heal gate, on which automatic failover depends, must not wait for the store.
	result.Findings = append(result.Findings, d.keeper.StoreFindings(ctx)...)
	result.Findings = append(result.Findings, d.keeper.SettingsFindings(ctx)...)
	return result, nil
}

// runDoctor runs the checks of `resilver doctor`. If testLogins is set, the nodes also log in to each other's servers.
// A caller that repeats the checks must not set it, because repeated failures would lock the account or block the host.
func (d *daemon) runDoctor(ctx context.Context, testLogins bool) admin.Doctor {
	d.awaitRole(ctx)
	facts := d.gatherBasicFacts(ctx)

	// Each of these goroutines sets its own fields of facts.
	var background sync.WaitGroup
	var stateDisk statedir.DiskStatus
	background.Go(func() { stateDisk = statedir.ProbeWrite(d.cfg.StateDir) })
	background.Go(func() { facts.Peers = d.roster().CheckPeers(ctx) })
	background.Go(func() { facts.Ignored, facts.Files = d.ignoredSettings(ctx) })
	if facts.Role.Role != state.RolePrimary {
		wasPrimary := slices.Contains(d.raft.State().FormerPrimaries, facts.Server.ServerUUID)
		background.Go(func() { d.gatherRebuildFacts(ctx, &facts, wasPrimary) })
	}

	local := d.checkup()
	local.AddServerFacts(ctx, &facts)
	local.AddUnitFacts(ctx, &facts)
	if facts.Server.Reachable {
		facts.Exceptions = d.exceptions.Read(ctx)
		local.AddRestartFacts(ctx, &facts, d.raft.Primary())
		local.AddEncryptionFacts(ctx, &facts)
	}
	facts.Failover = d.gatherFailoverFacts(ctx)
	background.Wait()

	facts.Live = d.gatherLiveStates(ctx, facts.Peers)
	facts.SemiSync = d.gatherSemiSyncFacts(ctx, facts.Live)
	if testLogins { // last, because the checks above occupy all of the sidecar's few connections to mysqld
		d.logins.TestWithPeers(ctx, facts.Peers)
		local.AddKeylessTables(ctx, &facts)
	}

	return d.evaluateDoctorFacts(ctx, facts, stateDisk, testLogins)
}

func (s *Sidecar) checkup() checkup.Local {
	return checkup.Local{
		Config:       s.cfg,
		Effective:    s.currentConfig(),
		Server:       s.server,
		Instance:     &s.instance,
		Service:      s.service,
		Donor:        s.donorServer,
		Contents:     s.contents,
		DebianConfig: s.opts.DebianConfig,
		Version:      s.opts.Version,
		Logger:       s.opts.Logger,
	}
}

// evaluateDoctorFacts turns the gathered facts into the result of `resilver doctor`. It adds the checks of state_dir,
// password expiry, the cluster secret, certificates and the webhook. If testLogins is set, it also tries to log in with
// the maintenance account of Debian's MySQL packages.
func (s *Sidecar) evaluateDoctorFacts(
	ctx context.Context, facts doctor.Facts, stateDisk statedir.DiskStatus, testLogins bool,
) admin.Doctor {
	result := admin.Doctor{Node: facts.Node, Config: s.configPath()}
	local := s.checkup()
	result.Report = local.Report(facts, s.raft.State().History)
	findings, awaitsFirstStart := doctor.EvaluateDataNode(facts)

	findings.CheckStateDir(stateDisk, stateDisk.Err == nil && consensus.DiskReserveUsed(s.raftDir()))
	findings.CheckPasswordExpiry(facts.Node, local.ExpiringAccounts(ctx, facts.Server))
	if testLogins && facts.Server.Reachable {
		findings = append(findings, local.DebianLoginFindings(ctx, facts.Server.Flavor)...)
	}
	findings = append(findings, s.secret.FindingsNow(ctx)...)
	findings = append(findings, s.certificateFindings()...)
	findings = append(findings, s.webhookFindings()...)

	result.OK = findings.OK() && !awaitsFirstStart
	result.Findings = findings
	return result
}

// gatherBasicFacts returns the part of the input for `resilver doctor` that comes from the configuration, Raft, gossip
// and one probe of mysqld.
func (s *Sidecar) gatherBasicFacts(ctx context.Context) doctor.Facts {
	facts := doctor.Facts{
		Node:             s.cfg.Node.Name,
		Socket:           s.cfg.MySQL.Socket,
		Observe:          s.currentConfig().Policy.Mode == config.ModeObserve,
		Quorum:           s.raft.State().Quorum,
		Role:             s.roleOf(s.cfg.Node.Name),
		MaxBytes:         int64(s.currentConfig().Policy.MaxBytes),
		Members:          len(s.raft.State().Members),
		VirtualIP:        s.virtualIPAddress(),
		HasWebhook:       s.webhook != nil,
		State:            s.latest.State(),
		UnverifiedReason: s.loop.UnverifiedReason(),
		Server:           s.server.Observe(ctx),
	}

	view := s.gossip.View()
	facts.Unmanaged = view.UnmanagedReplicas(&facts.Server)
	if primary := s.raft.Primary(); primary != nil && primary.Node != facts.Node {
		facts.PrimaryAddress = view.Nodes[primary.Node].SQLAddress
	}
	facts.LocalOnly = model.IsLocalOnly(facts.Server.Address, s.advertisedHost())
	return facts
}

// gatherRebuildFacts evaluates a rebuild of this node for `resilver doctor`, without starting it. It stores the results
// of the safety checks and the size of the clone in facts. wasPrimary says whether the server is a former primary.
func (s *Sidecar) gatherRebuildFacts(ctx context.Context, facts *doctor.Facts, wasPrimary bool) {
	decision := doctor.PlanRebuild(facts.Server, wasPrimary, func(req policy.RebuildRequest) model.Decision {
		decision, _ := s.loop.Evaluate(ctx, req)
		return decision
	})
	facts.Guards = decision.Guards
	facts.Bytes = decision.Bytes
}

// configPath returns the absolute path of the configuration file, or "" if there is none.
func (s *member) configPath() string {
	if s.cfg.File() == "" {
		return ""
	}
	path, _ := filepath.Abs(s.cfg.File()) // on failure, doctor checks the default file
	return path
}

// virtualIPAddress returns the address in the configuration key node.virtual_ip, or "" if that key is not set. It
// leaves out the network interface, which may differ between nodes.
func (s *Sidecar) virtualIPAddress() string {
	configured, isSet := s.cfg.VirtualIP()
	if !isSet {
		return ""
	}
	return configured.Addr.String()
}

// startupGracePeriod is how long a sidecar may take after its start to find the other nodes.
const startupGracePeriod = 15 * time.Second

// awaitRole waits until there is a quorum and this node is known to be the primary or a replica, but no longer than the
// startup grace period. Without those, most checks of `resilver doctor` would fail only because the sidecar has just
// started. If mysqld is down, the failures are real, so awaitRole then waits only for the quorum.
func (s *Sidecar) awaitRole(ctx context.Context) {
	_ = retry.Until(ctx, time.Until(s.startedAt.Add(startupGracePeriod)), startupGracePeriod/60, func() (bool, error) {
		obs := s.latest.Observation()
		serverDown := !obs.At.IsZero() && !obs.Reachable
		roleKnown := s.roleOf(s.cfg.Node.Name).Role != state.RoleUnknown
		return s.raft.State().Quorum && (roleKnown || serverDown), nil
	})
}

// gatherFailoverFacts returns the input for the checks of `resilver doctor` on automatic failover. It ignores failed
// queries, because other checks report their cause.
func (s *Sidecar) gatherFailoverFacts(ctx context.Context) doctor.Failover {
	facts := doctor.FailoverOf(s.cfg.Node.Name, s.raft.Primary(), s.gossip.View(), s.exceptions.Last())
	facts.Auto = s.currentConfig().Policy.Failover == config.FailoverAuto
	facts.StandbyRunning = s.leaseHolder.StandbyRunning()

	facts.OtherTools, _ = s.server.DetectFailoverTools(ctx)
	primarySettings, _ := s.server.PrimarySettings(ctx)
	facts.MissingGrant = primarySettings.MissingGrant
	return facts
}
