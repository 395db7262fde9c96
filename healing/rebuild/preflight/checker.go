package preflight

import (
	"context"
	"sync"
	"time"

	"resilver/config/secret"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Options configures a [Checker].
type Options struct {
	mysqld.Instance
	Node       string
	StagingDir string               // if empty, clones are staged next to the datadir
	Policy     func() policy.Policy // returns the current policy
	Peers      model.Peers
	// OwnAccountNames returns the names of resilver's own accounts at localhost on the observed server.
	OwnAccountNames func(state.Observation) []string
	Methods         []method.Method
	MinFree         func(total int64) int64 // returns the bytes to keep free on a file system of that size
	Preserve        []string                // the files of the live datadir that are copied into the clone
	// FetchAccount asks another node's sidecar for the account with which its server replicates.
	FetchAccount func(ctx context.Context, node string) (model.ReplicationAccount, error)
	// FetchOrigin asks another node when a transaction in its binary logs was written.
	FetchOrigin func(ctx context.Context, node, gtid string) (model.TransactionOrigin, error)
	// Dataless returns this server's errant GTIDs that are known to change no data. It may be nil.
	Dataless func() model.DatalessGTIDs
	// NeverAcknowledged reports whether no client saw the errant transactions in span succeed, because they were still
	// waiting for a semi-sync acknowledgement when this node failed as the primary. It may be nil.
	NeverAcknowledged func(span state.WriteSpan, self state.Observation) bool
	// User and Password are the replication credentials to use if the live server has none stored. Password is called
	// at each use, because it may change. It may be nil.
	User     string
	Password func() secret.Secret
	// TLS replaces the paths in all replication settings that resilver configures or tests on this node.
	TLS TLSFiles
	// LastRestore returns the cluster's last restore, or nil. It may be nil.
	LastRestore func() *state.Restore
	// RemovedSettings returns the settings, such as the delay, of a source that resilver has removed from this replica
	// and not configured again. It returns nil if there are none, and may be nil.
	RemovedSettings func() *mysql.SourceConfig
	// DebianConfig is the path of debian.cnf. If it is empty, the host has no maintenance login.
	DebianConfig string
}

// MaintenanceLogin reads from debian.cnf the account with which the host's package scripts log in to mysqld. A rebuild
// keeps that account. The result is the zero value if no such file is configured.
func (o *Options) MaintenanceLogin() (mysql.MaintenanceLogin, error) {
	if o.DebianConfig == "" {
		return mysql.MaintenanceLogin{}, nil
	}
	return mysql.ReadMaintenanceLogin(o.DebianConfig, o.Socket)
}

// ConfiguredPassword returns the current replication password from the configuration key mysql.replication, or the zero
// Secret if there is none.
func (o *Options) ConfiguredPassword() secret.Secret {
	if o.Password == nil {
		return secret.Secret{}
	}
	return o.Password()
}

// Checker gathers the facts for a rebuild's safety checks. It caches those that are expensive to obtain.
type Checker struct {
	Options
	// NewestExpires returns when the newest old datadir is removed, if the node stays healthy and that datadir has no
	// unique data. It is nil if quarantine.keep_last keeps it.
	NewestExpires func() time.Time

	mu              sync.Mutex
	verifiedDatadir datadir.Ref // the datadir for which the swap has been tested
	writeDenial     cachedDenial
	errantTrace     cachedErrantTrace
	localObjects    cachedLocalObjects
	logins          loginCache
	untestedLogins  sourceCache[error] // the logins that only mysqld itself can test
	tlsOffers       sourceCache[bool]  // whether a source offers TLS
	blockers        cachedBlockers
	diskUsage       map[datadir.Ref]cachedDiskUsage // the sizes of old datadirs

	// These run slow queries in the background for requests that accept an earlier result (policy.ListingsRecent).
	tablespaceListing listing
	objectListing     listing
}

// GatherFacts collects what a rebuild's safety checks need to know about the local server, its disks, the donor
// candidates and the primary. The primary is queried last, so that its GTID set is at least as recent as those of the
// other nodes. GatherFacts writes only two things. To test that the datadir can be swapped, it creates temporary files
// in and next to the staging area, the directory in which a rebuild prepares the clone. On MariaDB it also records
// errant GTIDs in resilver's state directory.
func (c *Checker) GatherFacts(ctx context.Context, view state.View, req policy.RebuildRequest) policy.Facts {
	ctx, cancel := context.WithTimeout(ctx, 3*PeerTimeout+c.Policy().ErrantConfirm+mysqld.ReadLogsTimeout)
	defer cancel()

	collector := factCollector{
		checker:     c,
		ctx:         ctx,
		view:        view,
		role:        policy.LocalRoleOf(view, req, c.Policy()),
		rollback:    req.Kind == state.KindRollback,
		wipeFirst:   req.WipeFirst,
		provision:   req.Kind == state.KindProvision,
		manual:      req.Manual,
		rowsOnly:    req.RowsOnly,
		rejoin:      req.Rejoin,
		mayArchive:  c.Policy().ArchivesErrant() || req.Archive,
		listings:    req.Listings,
		awaitDonors: req.Manual || req.From != "",
	}
	collector.observeSelf()
	if req.Restore != nil {
		collector.collectForRestore(req.Restore)
	} else {
		collector.collect(req.From)
	}
	return collector.facts
}

// observeSelf stores the state of the local server, or its last known state, in c.facts.
func (c *factCollector) observeSelf() {
	c.observed = c.checker.markData()
	c.facts.Self = c.checker.Server.Observe(c.ctx)
	if !c.facts.Self.Reachable {
		c.checkDownServer()
	}
	if settings := c.checker.removedSettings(); settings != nil {
		c.facts.RemovedSource = settings.DelayAndFilters()
	}
	if c.checker.LastRestore != nil {
		c.restore = c.checker.LastRestore()
	}
	c.facts.PredatesRestore = c.restore.Replaces(c.checker.Node)
}

// collect runs the checks that apply to the requested operation, and stores their results in c.facts. requestedDonor is
// the only donor candidate to query, or "" for all.
func (c *factCollector) collect(requestedDonor string) {
	// Confirming errant GTIDs can take long. The local checks run concurrently, so that they do not run out of time.
	var localChecks sync.WaitGroup
	localChecks.Go(c.checkLocalNode)
	if c.wipeFirst {
		requestedDonor = "" // before this node's data is deleted, all other nodes must be found healthy
	}
	c.queryPeers(requestedDonor)
	executed := c.compareGTIDs()
	localChecks.Wait()

	if c.provision || c.rejoin {
		c.checkReplicationAccount()
	}
	if c.isDown() {
		c.facts.Self.Executed = executed
	}

	if c.facts.PredatesRestore {
		c.discardLocalData()
	} else {
		c.checkLocalHistory()
	}
	if c.rowsOnly {
		return
	}

	if c.provision {
		c.checkUserObjects()
	} else if !c.facts.PredatesRestore {
		c.checkLocalObjects()
	}
	c.checkDonorTablespaces()
	c.checkSpace()
	c.checkPrimaryContents()
	if c.rollback {
		c.checkRollback()
	}
	if c.wipeFirst {
		c.checkWipe()
	}
}

// checkLocalHistory finds out what this node's transactions mean for its rebuild, and whether it can do without one.
func (c *factCollector) checkLocalHistory() {
	c.analyzeErrant()
	c.checkUnlogged()
	if c.rejoin {
		c.checkRejoin()
	}
	c.checkAlternativeFix()
}

// checkLocalNode runs the checks of this node's mysqld, disks and service manager, and stores the results in c.facts.
// They need no answer from another sidecar.
func (c *factCollector) checkLocalNode() {
	if c.checker.Policy().RepairRows && !c.manual && !c.rejoin && c.facts.Self.Reachable {
		c.facts.Repair = policy.CheckResultOf(c.checker.Server.RepairBlocker(c.ctx))
		c.facts.AlreadyHasRows, _ = c.checker.Server.AlreadyHasRows(c.ctx) // an error counts as false
	}
	c.facts.VerifiedSeries = c.checker.VerifiedSeries()

	if c.rowsOnly {
		if c.rejoin { // a rejoin may have to restart the server
			c.checkService()
			if c.isServerKnown() {
				c.checkNextServerIDOn(datadir.Ref{}, true)
			}
		}
		return
	}

	c.checkStaging()
	c.checkMemory()
	c.checkMethods(false)
	c.checkStartsReadOnly()
	c.checkNextServerID()
	if !c.provision && !c.rejoin { // otherwise collect checks the account later, once the primary has answered
		c.checkReplicationAccount()
	}
	if !c.provision {
		c.checkExtensions()
	}
	c.checkService()
	c.checkOfflineBlockers()
}

// factCollector holds the state of one run of the checks. Each check stores its result in facts.
type factCollector struct {
	checker  *Checker
	ctx      context.Context
	view     state.View
	role     state.RoleVerdict
	restore  *state.Restore   // the cluster's last one, or nil
	lastSeen *mysqld.LastSeen // set only if the local mysqld is known to be down
	observed dataMark         // taken just before facts.Self

	// checkStaging sets these.
	datadirPath         string // empty unless the datadir can be swapped
	area                datadir.StagingArea
	pathVariables       map[string]string
	externalTablespaces []string
	externalSpace       []layout.SpaceRequirement // the space needed outside the datadir

	keys keystore.Keys // set by checkKeys

	// These come from the [policy.RebuildRequest].
	rollback    bool
	wipeFirst   bool
	provision   bool
	rowsOnly    bool
	rejoin      bool
	mayArchive  bool // errant transactions may be archived
	manual      bool // the operator may just have fixed a problem, so cached refusals are checked again
	awaitDonors bool // a donor that is slightly behind may catch up
	listings    policy.Listings

	facts policy.Facts
}

// isServerKnown reports whether the local mysqld is either reachable or known to be down. Otherwise the checks of that
// server are skipped, and the safety check "server" fails.
func (c *factCollector) isServerKnown() bool { return c.facts.Self.Reachable || c.isDown() }

// isDown reports whether the local mysqld is known to be down. The checks then use its last known state.
func (c *factCollector) isDown() bool { return c.lastSeen != nil }

// hasNothingToLose reports whether this node's transactions are gone, or have been discarded by a restore.
func (c *factCollector) hasNothingToLose() bool { return c.isWiped() || c.facts.PredatesRestore }

// isWiped reports whether an earlier rebuild has wiped this node's data.
func (c *factCollector) isWiped() bool { return c.isDown() && c.lastSeen.Wiped }
