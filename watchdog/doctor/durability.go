package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// LiveState is the current state of one node's server.
type LiveState struct {
	SemiSync   state.SemiSync
	Privileged []string // see model.PrimarySettings
	Grantees   []string
}

// InitRplRole is the key of MariaDB's init_rpl_role among a node's settings.
const InitRplRole = "init_rpl_role"

// minSemiSyncTimeout leaves an operator time to bring a replica back before the primary falls back
// to asynchronous replication.
const minSemiSyncTimeout = time.Hour

// requirement is a server setting that a lossless failover depends on.
type requirement struct {
	names    []string // of the variable, in the spellings of all engines and plugins
	want     string
	accepts  func(value string) bool // if nil, only want is accepted
	risk     string                  // what can happen with any other value
	semiSync bool                    // checked only if the cluster uses semi-sync
	static   bool                    // changing it needs a restart
}

// sourceVariableNames returns both names of a semi-sync variable on the source: rpl_semi_sync_source_SUFFIX and the
// older rpl_semi_sync_master_SUFFIX.
func sourceVariableNames(suffix string) []string {
	return []string{"rpl_semi_sync_source_" + suffix, "rpl_semi_sync_master_" + suffix}
}

// sourceEnabled requires only that rpl_semi_sync_source_enabled exists. It accepts any value, because resilver turns
// the variable on when it promotes a node.
var sourceEnabled = requirement{names: sourceVariableNames("enabled"), accepts: func(string) bool { return true }}

var requirements = []requirement{
	sourceEnabled,
	{
		names:    sourceVariableNames("timeout"),
		want:     "36000000",
		accepts:  isLongTimeout,
		semiSync: true,
		risk:     "After that many milliseconds without a replica, a primary acknowledges writes that no replica has",
	},
	{
		names:    sourceVariableNames("wait_point"),
		want:     "AFTER_SYNC",
		semiSync: true,
		risk:     "Clients can read rows that no replica has yet, and that a failover loses",
	},
	{
		names:    []string{"rpl_semi_sync_source_wait_no_replica", "rpl_semi_sync_master_wait_no_slave"},
		want:     "ON",
		semiSync: true,
		risk:     "When its replicas disconnect, a primary acknowledges writes that no replica has",
	},
	{
		names: []string{"sync_binlog"},
		want:  "1",
		risk:  "A power failure can remove acknowledged transactions from the binary log",
	},
	{
		names:   []string{"innodb_flush_log_at_trx_commit"},
		want:    "1",
		accepts: func(v string) bool { return v == "1" || v == "3" }, // MariaDB's 3 flushes more often
		risk:    "A crash or power failure can remove acknowledged transactions from the tables",
	},
	{
		names:  []string{InitRplRole},
		want:   "MASTER",
		static: true,
		risk:   "Crash recovery truncates the binary log, which can remove acknowledged transactions",
	},
}

// isLongTimeout reports whether a semi-sync timeout, given in milliseconds, is at least minSemiSyncTimeout.
func isLongTimeout(value string) bool {
	ms, err := strconv.ParseUint(value, 10, 64)
	return err == nil && ms >= uint64(minSemiSyncTimeout.Milliseconds())
}

// find looks up the required variable in a server's settings, under each of its spellings. It returns the spelling that
// the server uses and the value, or empty strings if the server lacks the variable.
func (r requirement) find(settings map[string]string) (name, value string) {
	for _, name := range r.names {
		if value, has := settings[name]; has {
			return name, value
		}
	}
	return "", ""
}

func (r requirement) isMetBy(value string) bool {
	if r.accepts != nil {
		return r.accepts(value)
	}
	return strings.EqualFold(value, r.want)
}

// fix returns instructions for the operator on how to give a server variable its required value. name is the variable's
// name. nodes lists the affected nodes, formatted for a message.
func (r requirement) fix(name, nodes string) string {
	line := name + "=" + r.want
	if r.static {
		return fmt.Sprintf("on %s, set `%s` in the option file and restart mysqld", nodes, quote.Shell(line))
	}
	option := line
	if r.semiSync {
		option = "loose_" + line // mysqld must still start without the plugin
	}
	return fmt.Sprintf("on %s, run `SET GLOBAL %s` and add `%s` to the option file", nodes, quote.Shell(line), quote.Shell(option))
}

// primary returns the name of the primary, or "" if it is unknown.
func (facts *Facts) primary() string { return cmp.Or(facts.Failover.Primary, facts.Role.Primary) }

// checkDurability warns about everything that lets a failover lose acknowledged writes. It returns true if all
// conditions for a lossless failover hold. settings holds the server variables by node name. If the cluster uses
// neither automatic failover nor semi-sync, it adds no warnings and returns false, because nobody expects a lossless
// failover there.
func (f *Findings) checkDurability(facts Facts, settings map[string]map[string]string) bool {
	if facts.SemiSync.Wanted() {
		return f.checkManagedSemiSync(facts)
	}

	primary := facts.primary()
	live, answered := facts.Live[primary]
	semiSync := live.SemiSync.On || facts.Failover.Lease != nil && facts.Failover.Lease.SemiSync != nil
	if !semiSync && !facts.Failover.Auto {
		return false
	}

	findingsBefore := len(*f)
	if answered {
		f.checkSemiSyncState(primary, live.SemiSync, settings[primary])
	} else if semiSync {
		f.Warn("semi-sync", "the semi-sync state of the primary "+primary+" could not be read", "run `resilver doctor` on "+primary)
	}
	for _, r := range requirements {
		if semiSync || !r.semiSync {
			f.checkRequirement(r, settings)
		}
	}
	if !semiSync {
		return false
	}

	f.checkSettingsAvailable(facts, settings)
	if len(*f) > findingsBefore {
		return false
	}

	f.Pass("durability", "semi-sync is active on %s, and %s have the settings for a lossless failover%s",
		primary, joinNames(slices.Sorted(maps.Keys(settings))), facts.Failover.Exceptions.Caveat())
	return true
}

// checkSemiSyncState warns if semi-sync does not protect the primary's commits now: it is off, has timed out, or has
// too few replicas connected. status and settings are those of the primary's server.
func (f *Findings) checkSemiSyncState(primary string, status state.SemiSync, settings map[string]string) {
	const id = "semi-sync"

	sourceSwitch, _ := sourceEnabled.find(settings)
	replicaSwitch := "rpl_semi_sync_replica_enabled"
	if strings.Contains(sourceSwitch, "master") {
		replicaSwitch = "rpl_semi_sync_slave_enabled"
	}
	enableOnReplicas := fmt.Sprintf("on each replica, run `SET GLOBAL %[1]s=ON; STOP REPLICA IO_THREAD; START REPLICA IO_THREAD` and add `loose_%[1]s=ON` to the option file", quote.Shell(replicaSwitch))

	switch {
	case !status.On:
		fix := fmt.Sprintf("%s; then run `SET GLOBAL %s=ON` on %s", enableOnReplicas, quote.Shell(cmp.Or(sourceSwitch, sourceEnabled.names[0])), primary)
		if sourceSwitch == "" {
			fix = "on every node, " + loadPluginsHint + "; " + fix
		}
		f.Warn(id, "semi-sync is off on the primary "+primary+". A failover loses the acknowledged writes that no replica has received",
			"run `resilver config set policy.semi_sync=auto`. Or configure it yourself: "+fix)

	case status.FellBackToAsync:
		f.Warn(id, "semi-sync has timed out on the primary "+primary+", which now replicates asynchronously. A failover can lose acknowledged writes",
			"semi-sync resumes when a semi-sync replica has caught up. If `resilver status` shows no fault: "+enableOnReplicas)

	case status.Clients < status.RequiredAcks:
		text := fmt.Sprintf("the primary %s has %d connected semi-sync replicas and needs %d. Commits block until the semi-sync timeout, and are unprotected after it",
			primary, status.Clients, status.RequiredAcks)
		f.Warn(id, text, "if `resilver status` shows no fault: "+enableOnReplicas)
	}
}

const loadPluginsHint = "add `plugin_load_add=semisync_source.so` and `plugin_load_add=semisync_replica.so` to the option file and restart mysqld"

// checkRequirement warns about the nodes on which a server variable lacks the value that r requires. Nodes with the
// same wrong value share one warning. settings holds the server variables by node name.
func (f *Findings) checkRequirement(r requirement, settings map[string]map[string]string) {
	nodesByProblem := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(settings)) {
		name, value := r.find(settings[node])
		if name != "" && !r.isMetBy(value) {
			problem := name + " is " + value
			nodesByProblem[problem] = append(nodesByProblem[problem], node)
		}
	}

	for _, problem := range slices.Sorted(maps.Keys(nodesByProblem)) {
		name, _, _ := strings.Cut(problem, " ")
		nodes := joinNames(nodesByProblem[problem])
		f.Warn("durability", fmt.Sprintf("%s on %s. %s", problem, nodes, r.risk), r.fix(name, nodes))
	}
}

// checkSettingsAvailable warns about each node whose server variables could not be read. It also warns about each node
// that lacks the variable that enables semi-sync on a source. In both cases, doctor cannot tell whether the node is
// configured for a lossless failover. settings holds the server variables by node name.
func (f *Findings) checkSettingsAvailable(facts Facts, settings map[string]map[string]string) {
	nodes := []string{facts.Node}
	for _, p := range facts.Peers {
		if p.Node != "" {
			nodes = append(nodes, p.Node)
		}
	}
	for _, node := range nodes {
		if settings[node] == nil {
			f.add("durability", admin.Warn, node, "the durability settings of "+node+" could not be read", "run `resilver doctor` on "+node)
		} else if name, _ := sourceEnabled.find(settings[node]); name == "" {
			f.add("durability", admin.Warn, node, node+" reports no semi-sync source settings: the plugin is not loaded", loadPluginsHint)
		}
	}
}

// checkReadOnlyBypass warns about connected accounts that bypass MariaDB's read_only.
func (f *Findings) checkReadOnlyBypass(facts Facts) {
	for _, node := range slices.Sorted(maps.Keys(facts.Live)) {
		if accounts := facts.Live[node].Privileged; len(accounts) > 0 {
			f.add("read-only-bypass", admin.Warn, node,
				fmt.Sprintf("read_only does not stop these accounts, which are connected to %s: %s. They can write to a replica or a former primary, and such writes never reach the primary", node, strings.Join(accounts, ", ")),
				fmt.Sprintf("run `%s` on %s, then reconnect these clients", model.RevokeReadOnlyBypass(facts.Live[node].Grantees), cmp.Or(facts.primary(), "the primary")))
		}
	}
}
