package install

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file installs a node of a cluster that `resilver setup --primary` created. Installation never makes a server
// writable and never replaces its data. It prepares the server and saves a phase. The sidecar does the rest once it has
// a quorum, under the same safety checks as at any other time.

// Role is what a node becomes through its installation.
type Role string

// The roles.
const (
	RoleUnchanged    Role = "unchanged"     // the server keeps its place in replication
	RoleFirstPrimary Role = "first-primary" // the server provides the cluster's initial data
	RoleNewReplica   Role = "new-replica"   // the server is empty, and its sidecar will provision it
	RoleArbiter      Role = "arbiter"
)

// roleFacts are the inputs of chooseRole.
type roleFacts struct {
	node         string
	firstPrimary string     // as the bundle names it
	installed    bool       // the node already has a configuration
	phase        boot.Phase // saved by an earlier installation

	contents    string // what the server holds; empty if it is as its package created it
	hasSource   bool
	hasReplicas bool
	writable    bool

	peers PeerInfo
}

// chooseRole decides whether the server becomes the cluster's first primary, becomes a new replica, or keeps its role.
// f holds what the installation has learned about the server and the other nodes. An error says why the server cannot
// join the cluster.
//
// The first primary is the node with which a new cluster starts. The installation files from `resilver setup`, called
// bundles, keep naming that node even after a switchover or failover. So the named node takes the role only at its first
// installation, and only if no other node knows of a primary. An unreachable node may still know of one. An empty first
// primary therefore restarts read-only, and its sidecar makes it writable only if the quorum agrees.
func chooseRole(f roleFacts) (Role, error) {
	isNamedPrimary := f.node == f.firstPrimary
	clusterIsNew := !f.peers.HadPrimary && f.peers.Primary == ""
	startsCluster := isNamedPrimary && !f.installed && clusterIsNew
	resumesAsPrimary := f.phase == boot.PhaseFirstPrimary && f.peers.Primary == "" && !f.hasSource

	switch {
	case resumesAsPrimary && !isNamedPrimary && f.firstPrimary != "":
		return "", fmt.Errorf("an earlier installation made %s the first primary, but this bundle names %s: run `resilver setup` with `--primary %[1]s`, or run `sudo resilver uninstall --purge` on %[1]s first", f.node, f.firstPrimary)
	case resumesAsPrimary:
		return RoleFirstPrimary, nil
	case startsCluster && f.hasSource:
		return "", fmt.Errorf("%s is to be the first primary, but it replicates from another server: run `resilver setup` with that server as --primary, or run `STOP REPLICA; RESET REPLICA ALL` on %[1]s", f.node)
	case startsCluster && !f.writable:
		return "", fmt.Errorf("%s is to be the first primary, but it is read-only: if it is the right server, run `SET GLOBAL read_only=OFF` on it", f.node)
	case startsCluster:
		return RoleFirstPrimary, nil
	case isNamedPrimary && !f.installed && !f.peers.HadPrimary:
		return "", fmt.Errorf("%s is to be the first primary, but %s is writable: run `SET GLOBAL read_only=ON` on %[2]s, and remove any option that turns it off", f.node, f.peers.Primary)
	case f.hasSource && !f.installed && !f.peers.HadPrimary:
		// A new cluster has automatic healing on from the start, and would take this server for one of its replicas.
		return "", fmt.Errorf("%s already replicates from another server, and resilver never overwrites data to create a replica. "+
			"Fix: if the nodes already form a cluster, run `resilver setup` without --primary; otherwise give %[1]s an empty server", f.node)
	case f.hasSource:
		return RoleUnchanged, nil
	case f.contents == "" && !f.hasReplicas:
		return RoleNewReplica, nil
	}

	// The server holds data and has no source. That is right only for the current primary or a former one.
	member := f.installed && f.phase != boot.PhaseProvisioning
	reinstalledPrimary := f.peers.HadPrimary && f.hasReplicas
	switch {
	case !member && !reinstalledPrimary:
		return "", f.notEmptyError(clusterIsNew)
	case f.writable && f.peers.Primary != "":
		return "", fmt.Errorf("%s is the primary, but %s is also writable and has no replication source: run `resilver status` to see how to fix that, then retry", f.peers.Primary, f.node)
	}
	return RoleUnchanged, nil
}

// notEmptyError returns the error for a server that cannot become a new replica, because it has data or replicas of its
// own.
func (f roleFacts) notEmptyError(clusterIsNew bool) error {
	contents := f.contents
	if contents == "" {
		contents = "other servers replicate from it"
	}

	fix := "Fix: if you do not need that data, drop it on " + f.node +
		"; if the binary log is on, also run `RESET MASTER` (MySQL 8.4 and later: `RESET BINARY LOGS AND GTIDS`)"
	if clusterIsNew {
		fix += ". To start the cluster from that data instead, run `resilver setup` with `--primary " + quote.Shell(f.node) + "`"
	}
	return fmt.Errorf("%s is not empty (%s), and resilver never overwrites data to create a replica. %s", f.node, contents, fix)
}

// setsUpReplication reports whether resilver itself sets up replication between the nodes, as `resilver setup
// --primary` requests. The node's installation file, p.Bundle, says so. Without that file, the saved p.phase decides.
// The result is then true only if an earlier installation has not finished making this node a new cluster's primary or
// a new replica.
func (p *planner) setsUpReplication() bool {
	if p.Bundle != nil {
		return p.Bundle.Bootstrap != nil
	}
	return p.phase == boot.PhaseFirstPrimary || p.phase == boot.PhaseProvisioning
}

// assignRole decides whether the server becomes a new cluster's first primary, becomes a new replica, or keeps its
// role. It gathers the inputs for chooseRole, and stores the decision in p.Role. If a standalone server joins the
// cluster, it also sets the fields of p.Server from which later steps derive options such as server_id and report_host.
func (p *planner) assignRole(ctx context.Context) error {
	s := p.Server
	contents, err := p.serverContents(ctx)
	if err != nil {
		return err
	}
	p.Empty = contents == ""

	facts := roleFacts{
		node:        p.Node,
		installed:   p.installed,
		phase:       p.phase,
		contents:    contents,
		hasSource:   s.IsReplica(),
		hasReplicas: len(s.Observation.Attached) > 0,
		writable:    s.Observation.Writable(),
		peers:       p.peers,
	}
	if p.Bundle != nil {
		facts.firstPrimary = p.Bundle.Bootstrap.Primary
	}

	role, err := chooseRole(facts)
	if err != nil {
		p.roleRefused = true
		return err
	}
	p.Role = role

	// A server that already has replicas keeps its address options and its server_id: the replicas can reach it, and
	// know it by that id.
	if role == RoleUnchanged || facts.hasReplicas {
		return nil
	}
	s.isNewReplica = role == RoleNewReplica
	s.advertise = p.Config.Cluster.Advertise
	s.plannedServerID = newServerID()
	p.Restart = p.Restart || p.Empty // no application uses an empty server
	return nil
}

// newServerID returns a random server_id. The id is not derived from the node's address, because MariaDB has no
// server_uuid to tell two servers apart. A reinstalled, empty server would get its predecessor's id, and the cluster
// could mistake it for the primary that used to run there.
func newServerID() uint32 {
	const reserved = 1 << 16                               // for ids that operators choose
	return reserved + rand.Uint32N(math.MaxInt32-reserved) //nolint:gosec // not a secret
}

// serverContents describes what the server holds beyond a fresh installation, or returns "" if it is empty. The text
// lists user-created schemas, tables and other objects. If there are none, it names the executed GTIDs, unless they all
// come from the server's initial setup. The sidecar applies the same test before it fills an empty server with a clone.
func (p *planner) serverContents(ctx context.Context) (string, error) {
	s := p.Server
	accounts := Accounts{Flavor: s.Observation.Flavor, MysqldOSUser: s.User}
	objects, err := s.sql.UserObjects(ctx, []string{p.Config.MySQL.User, accounts.DonorGrants(p.Config).Name})
	if err != nil {
		return "", err
	}

	var names []string
	for _, o := range objects {
		names = append(names, o.Key())
	}
	if len(names) == 0 && !s.hasOnlySetupGTIDs(ctx) {
		return "it has executed the transactions " + s.Observation.Executed, nil
	}
	return model.AbbreviateList(names), nil
}

// planFirstPrimary plans to record in the state directory that this node is the primary with which the new cluster
// starts. It does nothing on other nodes. This step must come before any other change, so that an interrupted
// installation resumes in the same role.
func (p *planner) planFirstPrimary(context.Context) error {
	if p.Role != RoleFirstPrimary {
		return nil
	}

	p.planSavePhase(boot.PhaseFirstPrimary, "record that "+p.Node+" is the first primary")
	return nil
}

// planProvisioning plans to save [boot.PhaseProvisioning] in the state directory, if this empty server is to become a
// replica. That value tells the sidecar to fill the server with a clone of the primary. This step must come after
// mysqld's restart, because a running sidecar acts on the value at once.
func (p *planner) planProvisioning(context.Context) error {
	if p.Role != RoleNewReplica {
		return nil
	}

	p.planSavePhase(boot.PhaseProvisioning, "record that the sidecar is to provision this empty server as a replica")
	p.Remaining = append(p.Remaining, fmt.Sprintf(
		"The sidecar clones the primary onto %s once the primary is writable and the sidecars have a quorum, provided that %[1]s is still empty.", p.Node))
	p.Notes = append(p.Notes, rootPasswordNote(p.Node))
	return nil
}

// planSavePhase adds a change that saves the first-start phase, which tells the sidecar how this node gets its initial
// data. It adds nothing if that phase is already saved.
func (p *planner) planSavePhase(phase boot.Phase, description string) {
	if p.phase == phase {
		return
	}

	dir := p.Root + p.Config.StateDir
	p.addChange(description, func(context.Context) error {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		return boot.SaveFirstStart(dir, phase)
	})
}

// planReplicationAccount plans to create resilver's replication account on the primary, or to change its password.
// There is one account for each host pattern from which the nodes connect. This step must come after mysqld's restart,
// so that the statements get GTIDs. The primary needs those, because a server that has executed no transaction cannot
// be cloned by a replica.
func (p *planner) planReplicationAccount(ctx context.Context) error {
	s := p.Server
	account := p.Config.MySQL.Replication
	if !p.setsUpReplication() || account.User != bundle.ReplicationUser || (p.Role != RoleFirstPrimary && !p.isCurrentPrimary()) {
		return nil
	}

	hosts, err := p.replicationHostsToWrite(ctx)
	if err != nil || len(hosts) == 0 {
		return err
	}
	password, err := secret.FromFile(account.PasswordFile)
	if err != nil {
		return err
	}

	description := "in mysqld: create the replication account " + account.User + " for " + strings.Join(hosts, ", ")
	if p.NewReplicationPassword {
		description = "in mysqld: change the password of the replication account " + account.User + " for " + strings.Join(hosts, ", ")
	}
	p.ChangesAccount = true
	p.addChange(description, func(ctx context.Context) error {
		// An interrupted installation may have changed the password already. Commits may now be waiting for a
		// semi-sync replica that has yet to get the new password, so the change is not repeated.
		if p.NewReplicationPassword && s.commitsWouldBlock(ctx) && s.acceptsPassword(ctx, password) {
			return nil
		}
		if err := s.awaitSemiSyncReplica(ctx); err != nil {
			return err
		}
		return s.sql.CreateReplicationAccounts(ctx, account.User, password, hosts)
	})
	return nil
}

// isCurrentPrimary reports whether the server is the primary of a cluster that is already running. It must be writable,
// and no other node may report being the primary. It may replicate only from a server outside the cluster
// (p.externalSource).
func (p *planner) isCurrentPrimary() bool {
	s := p.Server
	replicatesFromPeer := s.IsReplica() && !p.externalSource
	return p.Role == RoleUnchanged && !replicatesFromPeer && s.Observation.Writable() && p.peers.Primary == ""
}

// findExternalSource sets p.externalSource if the server is the cluster's primary, and itself replicates from a server
// outside the cluster. For a writable server with a source, it asks the local sidecar, because only the sidecar knows
// whether that source is a member.
func (p *planner) findExternalSource(ctx context.Context) error {
	if p.Server == nil || !p.Server.IsReplica() || !p.Server.Observation.Writable() {
		return nil
	}

	daemon, err := admin.Dial(p.Root + p.Config.Admin.Socket)
	if err != nil {
		return nil //nolint:nilerr // without a sidecar, the server counts as a replica
	}
	status, err := daemon.Status(ctx)
	p.externalSource = err == nil && slices.ContainsFunc(status.Nodes, func(n admin.NodeStatus) bool {
		return n.Name == p.Node && n.Role == state.RolePrimary
	})
	return nil
}

// replicationHostsToWrite returns the host patterns for which the replication account must be created or changed.
// Normally those are the patterns that the bundle's nodes need and that have no account yet. A new password applies to
// the existing accounts too.
func (p *planner) replicationHostsToWrite(ctx context.Context) ([]string, error) {
	existing, err := p.Server.sql.ReplicationHosts(ctx, bundle.ReplicationUser)
	if err != nil {
		return nil, err
	}

	wanted := existing
	if p.Bundle != nil {
		if wanted, err = bundle.ReplicationHosts(ctx, p.Bundle.Nodes); err != nil {
			return nil, err
		}
	}
	if len(wanted) == 0 {
		return nil, errors.New("the installation of the first primary was interrupted: run `resilver install` with its bundle again")
	}

	if p.NewReplicationPassword { // every existing account needs the new password too
		return slices.Compact(slices.Sorted(slices.Values(slices.Concat(existing, wanted)))), nil
	}

	// The first primary writes even the accounts that exist. They may have another cluster's password. They may also
	// date from before the binary log was enabled, and the server needs a logged transaction to be a donor.
	needsFirstTransaction := p.Server.Observation.Executed == "" && len(p.PendingRestart) == 0
	if p.Role == RoleFirstPrimary && (!p.installed || needsFirstTransaction) {
		return wanted, nil
	}
	return slices.DeleteFunc(slices.Clone(wanted), func(host string) bool { return slices.Contains(existing, host) }), nil
}

// explainFirstPrimary adds sentences to p.Remaining that tell the operator what happens to the cluster's first primary
// after the installation. It does nothing on other nodes.
func (p *planner) explainFirstPrimary(context.Context) error {
	if p.Role != RoleFirstPrimary {
		return nil
	}

	if len(p.PendingRestart) > 0 {
		p.Remaining = append(p.Remaining, fmt.Sprintf(
			"No replica can be provisioned until mysqld on %s is restarted. Install the other nodes first, then run `sudo resilver install --restart` on %[1]s.", p.Node))
	}
	if len(p.missingOptions.Restart) > 0 || !p.Server.Observation.Writable() {
		p.Remaining = append(p.Remaining, fmt.Sprintf(
			"After its restart, %s is read-only until resilver runs on all nodes and the sidecars have a quorum. Its sidecar then makes it writable automatically.", p.Node))
	}
	return nil
}
