package sidecar

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/service"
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

	d.gatherServerFacts(ctx, &facts)
	d.gatherUnitFacts(ctx, &facts)
	if facts.Server.Reachable {
		facts.Exceptions = d.exceptions.Read(ctx)
		d.gatherRestartFacts(ctx, &facts)
		d.gatherEncryptionFacts(ctx, &facts)
	}
	facts.Failover = d.gatherFailoverFacts(ctx)
	background.Wait()

	facts.Live = d.gatherLiveStates(ctx, facts.Peers)
	facts.SemiSync = d.gatherSemiSyncFacts(ctx, facts.Live)
	if testLogins { // last, because the checks above occupy all of the sidecar's few connections to mysqld
		d.logins.TestWithPeers(ctx, facts.Peers)
		d.gatherKeylessTables(ctx, &facts)
	}

	return d.evaluateDoctorFacts(ctx, facts, stateDisk, testLogins)
}

// evaluateDoctorFacts turns the gathered facts into the result of `resilver doctor`. It adds the checks of state_dir,
// password expiry, the cluster secret, certificates and the webhook. If testLogins is set, it also tries to log in with
// the maintenance account of Debian's MySQL packages.
func (s *Sidecar) evaluateDoctorFacts(
	ctx context.Context, facts doctor.Facts, stateDisk statedir.DiskStatus, testLogins bool,
) admin.Doctor {
	result := admin.Doctor{Node: facts.Node, Config: s.configPath()}
	result.Report = s.buildDoctorReport(facts)
	findings := doctor.Evaluate(facts)

	awaitsFirstStart := !facts.Server.Reachable && (facts.State.Has(state.NoData) || facts.State.Has(state.Starting))
	if awaitsFirstStart {
		// There is nothing to fix on a server that does not exist yet. Findings about the other nodes still apply.
		findings = slices.DeleteFunc(findings, func(f admin.Finding) bool { return f.Node == "" || f.ID == "options" })
		findings = append(findings, admin.Finding{
			ID:      "server",
			Verdict: admin.Warn,
			Text:    s.cfg.Node.Name + " is starting for the first time; mysqld cannot be checked until it is running",
			Hint:    "retry when mysqld is running; `resilver status` shows the progress",
		})
	}

	findings.CheckStateDir(stateDisk, stateDisk.Err == nil && consensus.DiskReserveUsed(s.raftDir()))
	findings.CheckPasswordExpiry(facts.Node, s.expiringAccounts(ctx, facts.Server))
	if testLogins && facts.Server.Reachable {
		findings = append(findings, s.debianLoginFindings(ctx, facts.Server.Flavor)...)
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
		State:            s.loop.State(),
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

// gatherKeylessTables adds the server's tables without a key to facts. It reads the definition of every table, which is
// too slow for checks that are repeated.
func (s *Sidecar) gatherKeylessTables(ctx context.Context, facts *doctor.Facts) {
	if !facts.Server.Reachable {
		return
	}

	var err error
	facts.Keyless, err = s.server.KeylessTables(ctx)
	if err != nil {
		s.opts.Logger.Warn("cannot list the tables without a primary key", "error", err)
	}
}

// gatherRestartFacts adds to facts how the running mysqld would behave after a restart: whether it would start
// read-only, which settings it would lose, and whether resilver would make it writable again.
func (s *Sidecar) gatherRestartFacts(ctx context.Context, facts *doctor.Facts) {
	var err error
	facts.ReadOnlySources, err = s.instance.ReadOnlyAtStart(ctx, facts.Server)
	if err != nil {
		s.opts.Logger.Debug("cannot determine whether mysqld will start read-only", "error", err)
	}
	facts.LostSettings, _ = s.instance.LostSettings(ctx, facts.Server) // fails for the same reasons as ReadOnlyAtStart

	facts.StartsWritable = err == nil && len(facts.ReadOnlySources) == 0
	facts.AutoSetWritable = s.currentConfig().Policy.OpenPrimary == config.OpenPrimaryAuto ||
		s.raft.Primary().PromotedByResilver() ||
		s.raft.Primary().CurrentLease() != nil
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
		obs := s.lastObservation()
		serverDown := !obs.At.IsZero() && !obs.Reachable
		roleKnown := s.roleOf(s.cfg.Node.Name).Role != state.RoleUnknown
		return s.raft.State().Quorum && (roleKnown || serverDown), nil
	})
}

// gatherServerFacts collects input for the checks of `resilver doctor`, and stores it in facts: the privileges that the
// sidecar lacks, the server's variables, and what keeps the server from being a donor.
func (s *Sidecar) gatherServerFacts(ctx context.Context, facts *doctor.Facts) {
	var err error
	verifiesChecksums := s.currentConfig().Verify.Checksum != config.ChecksumOff
	facts.Grants, err = s.server.MissingGrants(ctx, verifiesChecksums, false)
	if err != nil {
		facts.GrantsErr = err.Error()
	} else if len(facts.Grants) == 0 {
		// The basic privileges are granted, so check those that row repairs and scans need in addition.
		if s.currentConfig().RepairEnabled() {
			facts.RepairGrants, _ = s.server.MissingGrants(ctx, verifiesChecksums, true)
		}
		if s.currentConfig().Scan.Every > 0 {
			facts.ChecksumGrants, _ = s.server.MissingGrants(ctx, true, false)
		}
	}

	facts.Settings, err = s.readDoctorVariables(ctx)
	if err != nil {
		s.opts.Logger.Debug("cannot read the server variables", "error", err)
	}

	if facts.Server.Reachable && facts.Server.Flavor == "mysql" {
		copies, _ := s.server.SchemaCopies(ctx) // facts.Grants has the privileges that this lacks
		facts.ScannedCopies = copies.Scanned
	}
	if facts.Server.Reachable && s.cfg.Node.Donor {
		facts.MissingForDonor = s.donorServer.MissingPrerequisites(ctx, facts.Server)
		facts.CloneObstacles = s.contents.FindObstacles(ctx)
	}
}

// gatherEncryptionFacts adds to facts what the server encrypts, and whether a rebuild could use its keys.
func (s *Sidecar) gatherEncryptionFacts(ctx context.Context, facts *doctor.Facts) {
	found := &facts.Encryption
	found.Encrypted = s.contents.AwaitLatest(ctx).Encrypted

	var err error
	switch {
	case len(found.Encrypted) > 0:
		var keys keystore.Keys
		keys, found.Problem, err = s.instance.FindKeys(ctx, facts.Server)
		found.KeyFile = keys.File
	case facts.EncryptsBinlogs():
		found.Problem, err = s.instance.WhyRestartLosesKeys(ctx, facts.Server, false)
	default:
		return
	}
	if err != nil {
		found.Problem = "its keys could not be checked: " + err.Error()
	}

	// Other checks report the errors of these two.
	if facts.EncryptsBinlogs() {
		found.DumpGrants, _ = s.server.MissingBinlogDumpGrants(ctx)
	}
	area, _ := datadir.StagingAreaFor(facts.Server.Datadir, s.currentConfig().Rebuild.StagingDir)
	found.StagingArea = cmp.Or(area.Root, "its staging area")
}

// gatherUnitFacts adds the problems of mysqld's systemd unit to facts, if systemd manages mysqld.
func (s *Sidecar) gatherUnitFacts(ctx context.Context, facts *doctor.Facts) {
	unit, ok := s.service.(*service.Systemd)
	if !ok {
		return
	}
	for _, problem := range service.UnitProblems(unit.Check(ctx)) {
		facts.UnitProblems = append(facts.UnitProblems, doctor.Problem(problem))
	}

	sockets, err := unit.RestartLoopSockets(ctx)
	if err != nil {
		s.opts.Logger.Debug("cannot determine whether mysqld is socket-activated", "error", err)
	}
	facts.Sockets = sockets
}

// gatherFailoverFacts returns the input for the checks of `resilver doctor` on automatic failover. It ignores failed
// queries, because other checks report their cause.
func (s *Sidecar) gatherFailoverFacts(ctx context.Context) doctor.Failover {
	record := s.raft.Primary()
	facts := doctor.Failover{
		Auto:           s.currentConfig().Policy.Failover == config.FailoverAuto,
		Lease:          record.CurrentLease(),
		StandbyRunning: s.leaseHolder.StandbyRunning(),
	}

	if record != nil {
		primary := s.gossip.View().Nodes[record.Node]
		facts.Primary = record.Node
		facts.Exceptions = record.Exceptions()
		if record.Node == s.cfg.Node.Name {
			facts.Exceptions = s.exceptions.Last() // newer than the record
		}
		facts.Suspended = record.SemiSync != nil && !record.SemiSync.Protected()
		facts.NoLeaseCondition = primary.ReportedState().Get(state.FailoverInactive)
	}

	facts.OtherTools, _ = s.server.DetectFailoverTools(ctx)
	primarySettings, _ := s.server.PrimarySettings(ctx)
	facts.MissingGrant = primarySettings.MissingGrant
	return facts
}
