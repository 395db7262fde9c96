package checkup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// Facts are what the daemon knows, or has asked for.
type Facts struct {
	Node    string
	Socket  string // of its mysqld
	Observe bool   // policy.mode is observe
	Quorum  bool
	Role    state.RoleVerdict
	Server  state.Observation
	State   state.State
	// Grants are the statements that give the sidecar's account what it lacks.
	Grants    []string
	Repairs   []string // those without which single rows are not repaired
	Compares  []string // those without which rows are not compared with the primary's
	Alone     bool     // mysqld listens where no other machine reaches it
	GrantsErr string
	Lacks     []string         // what keeps others from copying this server
	Unit      []Lack           // what mysqld's unit lacks
	Sockets   []string         // units that start a dead server for ever
	Closes    []string         // what has the server come up read-only the next time
	Opens     bool             // nothing does
	Reopens   bool             // its sidecar opens it then, while it is the primary
	Guards    []watchdog.Guard // of a rebuild; none of the primary
	Unproven  string           // that no copy was rehearsed here on this series of servers
	Waits     bool             // for that, before a copy heals this node by itself
	Bytes     int64            // of the copy
	MaxBytes  int64            // policy.max_bytes; 0: no limit
	Failover  Failover
	Live      map[string]Live // by node, of those that answered
	Peers     []Peer
	Ignored   []Ignored
	Files     []admin.NodeConfig // of all nodes, where something is ignored
	Settings  map[string]string  // of this node's server; nil: not known
}

// Lack is what is amiss, and what ends that where it is known.
type Lack struct{ What, Cure string }

// Judge says what the facts mean for the node.
func Judge(facts Facts) Findings {
	var f Findings
	f.server(facts)
	f.unit(facts)
	if facts.Observe {
		f.Warn("mode", "policy.mode is observe: nothing is healed automatically", cureOf("mode"))
	}
	if facts.Role.Role == state.RolePrimary {
		f.Pass("role", "%s is the primary, which is never rebuilt: %s", facts.Node, facts.Role.Why)
		f.nextStart(facts)
		if !facts.Quorum {
			f.Fail("lease", "no majority of the sidecars answers: no node can be rebuilt", noQuorum)
		}
	} else {
		f.replica(facts)
	}
	settings := map[string]map[string]string{}
	if facts.Settings != nil {
		settings[facts.Node] = facts.Settings
	}
	for _, p := range facts.Peers {
		f.peer(facts.Node, p, facts.Quorum)
		if p.Said != nil && p.Said.Err == "" {
			settings[p.Node] = p.Said.Settings
		}
	}
	f.failover(facts.Failover, f.durability(facts, settings))
	f.privileged(facts)
	f.logins(facts)
	f.settings(settings)
	for _, setting := range facts.Ignored {
		f.ignored(setting, facts)
	}
	return f
}

// nextStart is whether the primary comes up closed, and is opened then.
func (f *Findings) nextStart(facts Facts) {
	const opens = "`resilver config set policy.open_primary=auto` has its sidecar open it, once a majority has confirmed that it is the primary"
	switch {
	case len(facts.Closes) > 0 && facts.Reopens:
		f.Pass("next-start", "it starts closed, and its sidecar opens it once a majority has confirmed that it is the primary")
	case len(facts.Closes) > 0:
		f.Warn("next-start", "after its next start this primary is read-only, and no node takes writes: read_only is set in "+list(facts.Closes), opens)
	case facts.Opens:
		cure := "add " + closing(facts) + "=ON to its option file, as on all nodes"
		if !facts.Reopens {
			cure = opens + "; then " + cure
		}
		f.Warn("next-start", "after its next start this server accepts writes at once, also where another is the primary by then", cure)
	}
}

// closing is the option that keeps writers out.
func closing(facts Facts) string {
	if facts.Server.Flavor == "mariadb" {
		return "read_only"
	}
	return superReadOnly
}

// server is whether mysqld answers, and lets the sidecar and its donors do their work.
func (f *Findings) server(facts Facts) {
	switch s := facts.Server; {
	case len(facts.Grants) > 0: // perhaps why it seems not to answer
		f.Fail("rights", "the sidecar's account lacks "+lacked(facts.Grants)+"; more may be found once it has that", "run here as the server's root: "+grant(facts, facts.Grants)+";")
	case !s.Reachable:
		f.Fail("server", facts.unanswered().Say().Detail, cmp.Or(facts.State.MachineWay(), s.Trouble.WayOut()))
	case facts.GrantsErr != "":
		f.Fail("rights", "the rights of the sidecar's account are not known: "+facts.GrantsErr, "compare them with what `resilver grants` prints")
	default:
		f.Pass("rights", "the sidecar's account has the rights that it needs")
	}
	f.rows(facts)
	if !facts.Server.Reachable {
		return
	}
	f.Pass("server", "mysqld %s answers", facts.Server.Version)
	if facts.Alone {
		f.Warn("bind-address", "mysqld listens on "+facts.Server.Address+" alone: after a failover to this node nobody could follow it",
			"set bind_address in its option file, and restart it")
	}
	for _, lack := range facts.Lacks {
		if len(facts.Grants) == 0 { // else it may only not be known, for a right that was named already
			f.Warn("copied-from", "no other node can be healed from this one: "+lack, readiesDonor(facts.Server.Flavor))
		}
	}
	if against := facts.State.Against(state.Give); len(against) > 0 && against[0].Is(state.OfData) {
		f.Warn("copied-from", "no other node is healed from this one: "+facts.State.Says(against[0]), cmp.Or(against[0].Cure(), "`resilver status` says more"))
	} else if len(facts.Lacks) == 0 {
		f.Pass("copied-from", "other nodes can be healed from this one")
	}
}

// unanswered is the state of a server that has not answered just now; what its machine tells only
// the last pass knows.
func (facts *Facts) unanswered() state.State {
	if facts.State.Is(state.OfMachine) {
		return facts.State
	}
	s := state.Shown(facts.Server)
	s.Conditions[0].Path, s.Conditions[0].Quoted = facts.Socket, lastWords(facts.Server.Err)
	return s
}

// rows is whether the sidecar may compare and repair single rows.
func (f *Findings) rows(facts Facts) {
	const compared = "the replicas' rows are not compared with the primary's"
	switch {
	case len(facts.Repairs) > 0:
		what, other := "single rows cannot be repaired, so that all data are copied for one that is lost", "; or set `repair.max_rows: 0`"
		if len(facts.Compares) > 0 {
			what, other = what+", and "+compared, ""
		}
		f.Warn("repair", what+": the sidecar's account lacks "+lacked(facts.Repairs), "run here as the server's root: "+grant(facts, facts.Repairs)+other)
	case len(facts.Compares) > 0:
		f.Warn("scan", compared+": the sidecar's account lacks "+lacked(facts.Compares),
			"run here as the server's root: "+grant(facts, facts.Compares)+"; or set `scan.every: 0s`")
	}
}

// grant gives the rights to this server alone: replicated, they would stop every
// replica that lacks the account.
func grant(facts Facts, statements []string) string {
	list := append([]string{"SET sql_log_bin=0"}, statements...)
	if facts.Settings[superReadOnly] == "ON" {
		list = slices.Concat([]string{"SET GLOBAL super_read_only=OFF"}, list, []string{"SET GLOBAL super_read_only=ON"})
	}
	return strings.Join(list, "; ")
}

// lacked are the rights that the statements would give.
func lacked(grants []string) string {
	var out []string
	for _, g := range grants {
		rights, _, _ := strings.Cut(strings.TrimPrefix(g, "GRANT "), " TO ")
		out = append(out, strings.Replace(rights, " ON ", " on ", 1))
	}
	return strings.Join(out, "; ")
}

// readiesDonor is what ends what keeps others from copying a server.
func readiesDonor(flavor string) string {
	const account = "mend what it names: `resilver install` makes the account, as `resilver grants --role donor` prints it"
	if flavor == "mariadb" {
		return account + "; the backup tool is in the package mariadb-backup"
	}
	return account + ", and loads the plugins; or add the line that it names to the server's option file, and restart mysqld"
}

// unit is whether mysqld's manager is fit for a rebuild.
func (f *Findings) unit(facts Facts) {
	for _, lack := range facts.Unit {
		f.Fail("unit", "mysqld's unit is not fit for a rebuild: "+lack.What, cmp.Or(lack.Cure, cureOf("service")))
	}
	for _, socket := range facts.Sockets {
		f.Warn("socket", fmt.Sprintf("%s would start a mysqld that cannot boot for ever, and it seems to hang", socket),
			fmt.Sprintf("`resilver install` has systemd drop such connections (FlushPending=yes); or run `systemctl disable --now %s`", quote.Shell(socket)))
	}
}

// replica is whether the guards would let this node be healed if it broke now.
func (f *Findings) replica(facts Facts) {
	if len(facts.Server.Sources) == 0 && slices.ContainsFunc(facts.Guards, func(g watchdog.Guard) bool { return g.ID == "provision" && g.Verdict == watchdog.Pass }) {
		f.Warn("replication", "this server is empty, and follows nobody", "`resilver rebuild --provision` makes it a replica")
	} else if way := facts.State.MachineWay(); facts.Server.Reachable && way != "" {
		f.Warn("replication", "it does not replicate: "+facts.State.Say().Detail, way)
	} else if facts.Server.Reachable && !facts.State.Replicates() {
		f.Warn("replication", "it does not replicate: "+facts.State.Says(facts.State.Fault()), "`resilver plan` says what is done about it, and why not yet")
	}
	f.writable(facts)
	switch {
	case facts.Unproven == "" || !facts.Server.Reachable:
	case facts.Waits && facts.State.Is(state.NeedsCopy):
		f.Fail("series", facts.Unproven+": no copy heals this node by itself", "`resilver rebuild --follow`, after which later faults heal by themselves")
	default:
		f.Warn("series", facts.Unproven+": no copy was ever rehearsed here", watchdog.ProvesHow)
	}
	skip := []string{"mode", "fixable-by-rebuild", "broken-long-enough"}
	if !facts.Server.Reachable {
		skip = append(skip, "server", "service", "source-account") // which ends with it
	}
	if facts.Server.Writable() && len(facts.Server.Sources) == 0 {
		skip = append(skip, "starts-read-only") // it may be the primary, which that would close
	}
	if len(facts.Unit) > 0 {
		skip = append(skip, "service")
	}
	for _, g := range facts.Guards {
		if len(facts.Grants) > 0 && g.Verdict == watchdog.Unknown && g.ID != "lease" && !slices.Contains(causes, g.ID) {
			skip = append(skip, g.ID)
		}
	}
	f.guards(facts.Guards, skip...)
	f.size(facts.Bytes, facts.MaxBytes)
}

// writable is whether clients can write to a replica now, or after its next start.
func (f *Findings) writable(facts Facts) {
	if facts.Role.Role != state.RoleReplica || !facts.Server.Reachable {
		return
	}
	mariadb, option := facts.Server.Flavor == "mariadb", closing(facts)
	if facts.Server.Writable() {
		f.Warn("read-only", "this replica accepts writes", "run here: SET GLOBAL "+option+"=ON")
	}
	said := mariadb && slices.ContainsFunc(facts.Guards, func(g watchdog.Guard) bool { return g.ID == "starts-read-only" && g.Verdict == watchdog.Fail })
	if facts.Opens && !said {
		f.Warn("next-start", "after its next start this replica accepts writes", "add "+option+"=ON to its option file")
	}
}
