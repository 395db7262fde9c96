package sidecar

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Doctor checks this node and the way to the others. All is asked now, and
// nothing is changed.
func (d *daemon) Doctor(ctx context.Context) (admin.Doctor, error) {
	return d.runDoctor(ctx, true), nil
}

// runDoctor has the nodes log in at each other's servers only where logins says so: refused again
// and again, they would have the account locked, or the host blocked.
func (d *daemon) runDoctor(ctx context.Context, logins bool) admin.Doctor {
	s := d.Sidecar
	s.awaitRole(ctx)
	facts := doctor.Facts{Node: s.cfg.Node.Name, Socket: s.cfg.MySQL.Socket, Observe: s.currentConfig().Policy.Mode == config.ModeObserve,
		Quorum: s.raft.State().Quorum, Role: s.roleOf(s.cfg.Node.Name), MaxBytes: int64(s.currentConfig().Policy.MaxBytes)}
	facts.Members = len(s.raft.State().Members)
	facts.VirtualIP = s.virtualIPAddress()
	facts.HasWebhook = s.webhook != nil
	facts.State = s.loop.State()
	facts.UnverifiedReason = s.loop.UnverifiedReason()
	facts.Server = s.server.Observe(ctx)
	view := s.gossip.View()
	facts.Unmanaged = view.UnmanagedReplicas(&facts.Server)
	if primary := s.raft.Primary(); primary != nil && primary.Node != facts.Node {
		facts.PrimaryAddress = view.Nodes[primary.Node].SQLAddress
	}
	facts.LocalOnly = !isLoopback(s.advertisedHost()) && isLoopback(hostOf(facts.Server.Address))
	var all sync.WaitGroup
	var room statedir.DiskStatus
	all.Go(func() { room = statedir.ProbeWrite(s.cfg.StateDir) })
	all.Go(func() { facts.Peers = s.checkPeers(ctx) })
	all.Go(func() { facts.Ignored, facts.Files = d.ignoredSettings(ctx) })
	if facts.Role.Role != state.RolePrimary {
		wasPrimary := slices.Contains(s.raft.State().FormerPrimaries, facts.Server.ServerUUID)
		all.Go(func() {
			decision := doctor.PlanRebuild(facts.Server, wasPrimary, func(req policy.RebuildRequest) model.Decision {
				decision, _ := s.loop.Evaluate(ctx, req)
				return decision
			})
			facts.Guards, facts.Bytes = decision.Guards, decision.Bytes
		})
	}
	s.gatherServerFacts(ctx, &facts)
	s.gatherUnitFacts(ctx, &facts)
	if facts.Server.Reachable {
		facts.Exceptions = s.exceptions.Read(ctx)

		var err error
		if facts.ReadOnlySources, err = s.instance.ReadOnlyAtStart(ctx, facts.Server); err != nil {
			s.opts.Logger.Debug("cannot determine whether mysqld will start read-only", "error", err)
		}
		facts.LostSettings, _ = s.instance.LostSettings(ctx, facts.Server) // it fails for the same reasons
		facts.StartsWritable = err == nil && len(facts.ReadOnlySources) == 0
		facts.AutoSetWritable = s.currentConfig().Policy.OpenPrimary == config.OpenPrimaryAuto || s.raft.Primary().PromotedByResilver() || s.raft.Primary().CurrentLease() != nil
	}
	facts.Failover = s.gatherFailoverFacts(ctx)
	all.Wait()
	facts.Live = s.gatherLiveStates(ctx, facts.Peers)
	facts.SemiSync = s.gatherSemiSyncFacts(ctx, facts.Live)
	if logins { // after the rest, which takes all sessions in the server
		s.testLoginsWithPeers(ctx, facts.Peers)
	}
	out := admin.Doctor{Node: facts.Node, Config: s.configPath()}
	out.Report = s.buildDoctorReport(facts)
	found := doctor.Evaluate(facts)
	early := !facts.Server.Reachable && (facts.State.Has(state.NoData) || facts.State.Has(state.Starting))
	if early { // of a server that is not there yet nothing is to be mended; the way to the others may be
		found = slices.DeleteFunc(found, func(f admin.Finding) bool { return f.Node == "" || f.ID == "options" })
		found = append(found, admin.Finding{ID: "server", Verdict: admin.Warn, Text: s.cfg.Node.Name + " is starting for the first time; mysqld cannot be checked until it is running",
			Hint: "retry when mysqld is running; `resilver status` shows the progress"})
	}
	found.StateDir(room, room.Err == nil && consensus.DiskReserveUsed(s.raftDir()))
	found.PasswordExpiry(facts.Node, s.expiringAccounts(ctx, facts.Server))
	if logins && facts.Server.Reachable {
		found = append(found, s.maintenanceFindings(ctx, facts.Server.Flavor)...)
	}
	found = append(found, s.secret.findingsNow(ctx)...)
	found = append(found, s.certificateFindings()...)
	found = append(found, s.webhookFindings()...)
	out.OK, out.Findings = found.OK() && !early, found
	return out
}

// configPath returns the absolute path of the configuration file, or "" if there is none.
func (s *member) configPath() string {
	if s.cfg.File() == "" {
		return ""
	}
	path, _ := filepath.Abs(s.cfg.File()) // on failure, doctor checks the default file
	return path
}

// virtualIPAddress returns node.virtual_ip without the interface, which may differ between nodes. It is "" if the key
// is not set.
func (s *Sidecar) virtualIPAddress() string {
	configured, isSet := s.cfg.VirtualIP()
	if !isSet {
		return ""
	}
	return configured.Addr.String()
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// startupGracePeriod is what a sidecar gets after its start to find the others.
const startupGracePeriod = 15 * time.Second

// awaitRole waits, right after the start, until the node's role and a leader are
// known: before that everything seems to be wrong. Beside a dead server it is.
func (s *Sidecar) awaitRole(ctx context.Context) {
	_ = retry.Until(ctx, time.Until(s.startedAt.Add(startupGracePeriod)), startupGracePeriod/60, func() (bool, error) {
		seen, known := s.lastObservation(), s.roleOf(s.cfg.Node.Name).Role != state.RoleUnknown
		return s.raft.State().Quorum && (known || !seen.At.IsZero() && !seen.Reachable), nil
	})
}

// gatherServerFacts asks what the server lets the sidecar and its donors do.
func (s *Sidecar) gatherServerFacts(ctx context.Context, facts *doctor.Facts) {
	var err error
	compares := s.currentConfig().Verify.Checksum != config.ChecksumOff
	if facts.Grants, err = s.server.MissingGrants(ctx, compares, false); err != nil {
		facts.GrantsErr = err.Error()
	} else if len(facts.Grants) == 0 {
		if s.currentConfig().RepairEnabled() {
			facts.RepairGrants, _ = s.server.MissingGrants(ctx, compares, true)
		}
		if s.currentConfig().Scan.Every > 0 {
			facts.ChecksumGrants, _ = s.server.MissingGrants(ctx, true, false)
		}
	}
	if facts.Settings, err = s.readDoctorVariables(ctx); err != nil {
		s.opts.Logger.Debug("cannot read the server variables", "error", err)
	}
	if facts.Server.Reachable && s.cfg.Node.Donor {
		facts.MissingForDonor = s.donorServer.MissingPrerequisites(ctx, facts.Server)
	}
}

// gatherUnitFacts asks systemd, where it manages mysqld.
func (s *Sidecar) gatherUnitFacts(ctx context.Context, facts *doctor.Facts) {
	unit, ok := s.service.(*service.Systemd)
	if !ok {
		return
	}
	for _, lack := range service.UnitProblems(unit.Check(ctx)) {
		facts.UnitProblems = append(facts.UnitProblems, doctor.Problem(lack))
	}
	sockets, err := unit.RestartLoopSockets(ctx)
	if err != nil {
		s.opts.Logger.Debug("cannot determine whether mysqld is socket-activated", "error", err)
	}
	facts.Sockets = sockets
}

// gatherFailoverFacts leaves out what the server does not say: other findings name the cause.
func (s *Sidecar) gatherFailoverFacts(ctx context.Context) doctor.Failover {
	r := s.raft.Primary()
	is := doctor.Failover{Auto: s.currentConfig().Policy.Failover == config.FailoverAuto, Lease: r.CurrentLease(), StandbyRunning: s.leaseHolder.StandbyRunning()}
	if r != nil {
		primary := s.gossip.View().Nodes[r.Node]
		is.Primary = r.Node
		is.Exceptions = r.Exceptions()
		if r.Node == s.cfg.Node.Name {
			is.Exceptions = s.exceptions.Last() // newer than the record
		}
		is.Suspended = r.SemiSync != nil && !r.SemiSync.Protected()
		is.NoLeaseCondition = primary.ReportedState().Get(state.FailoverInactive)
	}
	is.OtherTools, _ = s.server.DetectFailoverTools(ctx)
	duties, _ := s.server.PrimarySettings(ctx)
	is.MissingGrant = duties.MissingGrant
	return is
}
