package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Facts are what the daemon knows, or has asked for.
type Facts struct {
	Node    string
	Socket  string // of its mysqld
	Observe bool   // policy.mode is observe
	Quorum  bool
	Members int // of the Raft cluster; 0 if unknown
	Role    state.RoleVerdict
	Server  state.Observation
	State   state.State
	// Grants are the statements that give the sidecar's account what it lacks.
	Grants           []string
	RepairGrants     []string // those without which single rows are not repaired
	ChecksumGrants   []string // those without which rows are not compared with the primary's
	LocalOnly        bool     // mysqld listens where no other machine reaches it
	GrantsErr        string
	MissingForDonor  []string            // what keeps others from copying this server
	UnitProblems     []Problem           // what mysqld's unit lacks
	Sockets          []string            // units that start a dead server for ever
	ReadOnlySources  []string            // what has the server come up read-only the next time
	LostSettings     []model.LostSetting // what the next start would undo
	StartsWritable   bool                // nothing does
	AutoSetWritable  bool                // its sidecar opens it then, while it is the primary
	Guards           []model.Guard       // of a rebuild; none of the primary
	UnverifiedReason string              // that no copy was rehearsed here on this series of servers
	Bytes            int64               // of the copy
	MaxBytes         int64               // policy.max_bytes; 0: no limit
	Exceptions       state.Exceptions    // of this node's server
	Failover         Failover
	SemiSync         SemiSync
	Live             map[string]LiveState // by node, of those that answered
	Peers            []Peer
	Ignored          []IgnoredSetting
	Files            []admin.NodeConfig // of all nodes, where something is ignored
	Settings         map[string]string  // of this node's server; nil: not known
	VirtualIP        string             // the address in node.virtual_ip, or ""
	HasWebhook       bool
	Unmanaged        string // this server's replicas that have no sidecar
	PrimaryAddress   string // of the recorded primary's mysqld; empty if that is this one
}

// Problem is what is amiss, and what ends that where it is known.
type Problem struct{ Message, Hint string }

// Evaluate says what the facts mean for the node.
func Evaluate(facts Facts) Findings {
	var f Findings
	f.checkServer(facts)
	f.checkUnit(facts)
	f.checkLostSettings(facts)
	if facts.Observe {
		f.Warn("mode", "policy.mode is observe, so automatic healing is off", guardHint("mode", facts.Node))
	}
	if facts.Role.Role == state.RolePrimary {
		f.Pass("role", "%s is the primary, which is never rebuilt: %s", facts.Node, facts.Role.Why)
		f.checkPrimaryNextStart(facts)
		if !facts.Quorum {
			f.Fail("lease", "no quorum: a majority of the sidecars must be reachable for any rebuild", noQuorumHint)
		}
	} else {
		f.checkReplica(facts)
	}
	settings := map[string]map[string]string{}
	if facts.Settings != nil {
		settings[facts.Node] = facts.Settings
	}
	for _, p := range facts.Peers {
		f.checkPeer(facts.Node, p, facts.Quorum)
		if p.HasSettings() {
			settings[p.Node] = p.Response.Settings
		}
	}
	f.checkVoterCount(facts.Members)
	f.checkFailover(facts.Node, facts.Failover, f.checkDurability(facts, settings))
	f.checkOldSemiSyncPlugins(facts, settings)
	f.checkBinlogExpiry(settings)
	f.checkVirtualIP(map[string]string{facts.Node: facts.VirtualIP}, facts.Peers)
	f.checkWebhookCoverage(facts)
	f.checkReadOnlyBypass(facts)
	f.checkDurabilityExceptions(facts)
	f.checkUnmanagedReplicas(facts)
	f.checkReplicationLogins(facts)
	f.compareSettings(settings)
	for _, setting := range facts.Ignored {
		f.warnIgnoredSetting(setting, facts)
	}
	return f
}

// checkPrimaryNextStart is whether the primary comes up closed, and is opened then.
func (f *Findings) checkPrimaryNextStart(facts Facts) {
	const opens = "run `resilver config set policy.open_primary=auto`, so that resilver makes the primary writable once a quorum confirms its role"
	switch {
	case len(facts.ReadOnlySources) > 0 && facts.AutoSetWritable:
		f.Pass("next-start", "%s starts read-only, and resilver makes it writable once a quorum confirms that it is the primary", facts.Node)
	case len(facts.ReadOnlySources) > 0:
		f.Warn("next-start", "after its next restart, the primary "+facts.Node+" will stay read-only and no node will accept writes: read_only is set in "+joinNames(facts.ReadOnlySources), opens)
	case facts.StartsWritable:
		cure := "add " + readOnlyOption(facts) + "=ON to the option file on " + facts.Node + " and all other nodes"
		if !facts.AutoSetWritable {
			cure = opens + "; then " + cure
		}
		f.Warn("next-start", "after its next restart, "+facts.Node+" will be writable immediately, even if another node is the primary by then (split brain)", cure)
	}
}

// checkLostSettings reports the settings that a restart of mysqld would undo.
func (f *Findings) checkLostSettings(facts Facts) {
	for _, lost := range facts.LostSettings {
		report := f.Warn
		if lost.Fatal {
			report = f.Fail
		}
		report("next-start", lost.Message(facts.Node), lost.Hint(facts.Node))
	}
}

// readOnlyOption is the option that keeps writers out.
func readOnlyOption(facts Facts) string {
	if facts.Server.Flavor == "mariadb" {
		return "read_only"
	}
	return superReadOnly
}

// checkServer is whether mysqld answers, and lets the sidecar and its donors do their work.
func (f *Findings) checkServer(facts Facts) {
	switch s := facts.Server; {
	case len(facts.Grants) > 0: // perhaps why it seems not to answer
		f.Fail("rights", "the sidecar's account lacks "+grantedPrivileges(facts.Grants)+"; some checks cannot run until this is granted", "run as the database root user on "+facts.Node+": "+localGrantSQL(facts, facts.Grants)+";")
	case !s.Reachable:
		fix := cmp.Or(facts.State.HostFaultHint(facts.Node), s.Failure.Hint(facts.Node))
		f.Fail("server", facts.unreachableState().Describe().Detail, fix)
	case facts.GrantsErr != "":
		f.Fail("rights", "could not read the privileges of the sidecar's account: "+facts.GrantsErr, "compare them with the output of `resilver grants` on "+facts.Node)
	default:
		f.Pass("rights", "the sidecar's account has the required privileges")
	}
	f.checkRowPrivileges(facts)
	if !facts.Server.Reachable {
		return
	}
	f.Pass("server", "mysqld %s is responding", facts.Server.Version)
	if facts.LocalOnly {
		f.Warn("bind-address", "mysqld listens only on "+facts.Server.Address+", so no replica could connect after a failover to "+facts.Node,
			"on "+facts.Node+", set bind_address in the option file and restart mysqld")
	}
	for _, lack := range facts.MissingForDonor {
		if len(facts.Grants) == 0 { // else it may only not be known, for a right that was named already
			f.Warn("copied-from", facts.Node+" cannot be a donor: "+lack, "on "+facts.Node+", "+prepareDonorHint(facts.Server.Flavor))
		}
	}
	if against := facts.State.Blockers(state.Donate); len(against) > 0 && against[0].Is(state.DataFault) {
		f.Warn("copied-from", facts.Node+" is not used as a donor: "+facts.State.MessageFor(against[0]), cmp.Or(against[0].HintOn(facts.Node), "run `resilver status` for details"))
	} else if len(facts.MissingForDonor) == 0 {
		f.Pass("copied-from", "%s can be a donor for other nodes", facts.Node)
	}
}

// unreachableState is the state of a server that has not answered just now; what its machine tells only
// the last pass knows.
func (facts *Facts) unreachableState() state.State {
	if facts.State.Is(state.HostFault) {
		return facts.State
	}
	s := state.FromObservation(facts.Server)
	s.Conditions[0].Path, s.Conditions[0].Quoted = facts.Socket, connectErrorCause(facts.Server.Err)
	return s
}

// checkRowPrivileges is whether the sidecar may compare and repair single rows.
func (f *Findings) checkRowPrivileges(facts Facts) {
	const compared = "scans cannot compare the replicas' rows with the primary's"
	switch {
	case len(facts.RepairGrants) > 0:
		what, other := "row repair is unavailable, so a single missing row causes a full rebuild", "; or set `repair.max_rows: 0`"
		if len(facts.ChecksumGrants) > 0 {
			what, other = what+", and "+compared, ""
		}
		f.Warn("repair", what+": the sidecar's account lacks "+grantedPrivileges(facts.RepairGrants), "run as the database root user on "+facts.Node+": "+localGrantSQL(facts, facts.RepairGrants)+other)
	case len(facts.ChecksumGrants) > 0:
		f.Warn("scan", compared+": the sidecar's account lacks "+grantedPrivileges(facts.ChecksumGrants),
			"run as the database root user on "+facts.Node+": "+localGrantSQL(facts, facts.ChecksumGrants)+"; or set `scan.every: 0s`")
	}
}

// localGrantSQL gives the rights to this server alone: replicated, they would stop every
// replica that lacks the account.
func localGrantSQL(facts Facts, statements []string) string {
	list := append([]string{"SET sql_log_bin=0"}, statements...)
	if facts.Settings[superReadOnly] == "ON" {
		list = slices.Concat([]string{"SET GLOBAL super_read_only=OFF"}, list, []string{"SET GLOBAL super_read_only=ON"})
	}
	return strings.Join(list, "; ")
}

// grantedPrivileges are the rights that the statements would give.
func grantedPrivileges(grants []string) string {
	var out []string
	for _, g := range grants {
		rights, _, _ := strings.Cut(strings.TrimPrefix(g, "GRANT "), " TO ")
		out = append(out, strings.Replace(rights, " ON ", " on ", 1))
	}
	return strings.Join(out, "; ")
}

// prepareDonorHint is what ends what keeps others from copying a server.
func prepareDonorHint(flavor string) string {
	const account = "run `resilver install` to create the donor account (`resilver grants --role donor` prints the SQL)"
	if flavor == "mariadb" {
		return account + "; if the backup tool is missing, install the mariadb-backup package"
	}
	return account + " and load the plugins; or add the reported line to the option file and restart mysqld"
}

// checkUnit is whether mysqld's manager is fit for a rebuild.
func (f *Findings) checkUnit(facts Facts) {
	for _, lack := range facts.UnitProblems {
		f.Fail("unit", "mysqld's systemd unit does not allow a rebuild: "+lack.Message, cmp.Or(lack.Hint, guardHint("service", facts.Node)))
	}
	for _, socket := range facts.Sockets {
		f.Warn("socket", fmt.Sprintf("if mysqld fails to start, %s would restart it endlessly, and mysqld would appear to hang", socket),
			fmt.Sprintf("on %s, run `resilver install` to make systemd drop pending connections (FlushPending=yes), or run `systemctl disable --now %s`", facts.Node, quote.Shell(socket)))
	}
}

// checkReplica is whether the guards would let this node be healed if it broke now.
func (f *Findings) checkReplica(facts Facts) {
	if len(facts.Server.Sources) == 0 && canProvision(facts.Guards) {
		f.Warn("replication", facts.Node+" is empty and has no replication source", "run `resilver rebuild --provision` on "+facts.Node+" to make it a replica")
	} else if way := facts.State.HostFaultHint(facts.Node); facts.Server.Reachable && way != "" {
		f.Warn("replication", facts.Node+" is not replicating: "+facts.State.Describe().Detail, way)
	} else if facts.Server.Reachable && !facts.State.Replicates() {
		f.Warn("replication", facts.Node+" is not replicating: "+facts.State.MessageFor(facts.State.Fault()), "run `resilver plan` on "+facts.Node+" to see what resilver will do and what it is waiting for")
	}
	f.checkReplicaReadOnly(facts)
	if facts.UnverifiedReason != "" && facts.Server.Reachable {
		f.Warn("series", facts.UnverifiedReason+": no clone has been test-started on "+facts.Node, "run "+model.DrillHint+" on "+facts.Node)
	}
	skip := []string{"mode", "fixable-by-rebuild", "broken-long-enough"}
	if !facts.Server.Reachable {
		skip = append(skip, "server", "service", "source-account") // which ends with it
	}
	if facts.Server.Writable() && len(facts.Server.Sources) == 0 {
		skip = append(skip, "starts-read-only") // it may be the primary, which that would close
	}
	if len(facts.UnitProblems) > 0 {
		skip = append(skip, "service")
	}
	for _, g := range facts.Guards {
		if len(facts.Grants) > 0 && g.Verdict == model.Unknown && g.ID != "lease" && !slices.Contains(rootCauseGuards, g.ID) {
			skip = append(skip, g.ID)
		}
	}
	f.addGuards(facts.Node, facts.Guards, skip...)
	f.checkCloneSize(facts.Node, facts.Bytes, facts.MaxBytes)
}

// checkReplicaReadOnly is whether clients can write to a replica now, or after its next start.
func (f *Findings) checkReplicaReadOnly(facts Facts) {
	if facts.Role.Role != state.RoleReplica || !facts.Server.Reachable {
		return
	}
	mariadb, option := facts.Server.Flavor == "mariadb", readOnlyOption(facts)
	if facts.Server.Writable() {
		f.Warn("read-only", "the replica "+facts.Node+" is writable", "run on "+facts.Node+": SET GLOBAL "+option+"=ON")
	}
	said := mariadb && slices.ContainsFunc(facts.Guards, func(g model.Guard) bool { return g.ID == "starts-read-only" && g.Verdict == model.Fail })
	if facts.StartsWritable && !said {
		f.Warn("next-start", "after its next restart, the replica "+facts.Node+" will be writable", "add "+option+"=ON to the option file on "+facts.Node)
	}
}
