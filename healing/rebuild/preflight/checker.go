package preflight

import (
	"context"
	"sync"

	"resilver/config/secret"
	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Options is what a Survey needs.
type Options struct {
	mysqld.Instance
	Node       string
	StagingDir string               // empty: beside the datadir
	Policy     func() policy.Policy // what holds now
	Peers      model.Peers
	// Accounts are the names of resilver's accounts at localhost on such a server.
	Accounts func(state.Observation) []string
	Methods  []method.Method
	MinFree  func(total int64) int64 // bytes to keep free on a file system of that size
	Preserve []string                // files of the live datadir that the copy gets
	// Account is the one by which another node's server replicates, as its sidecar tells it.
	Account func(ctx context.Context, node string) (model.ReplicationAccount, error)
	// Origin asks another node when a transaction of its binary logs was made.
	Origin func(ctx context.Context, node, gtid string) (model.TransactionOrigin, error)
	// Dataless returns this server's errant GTIDs that are known to change no data. It may be nil.
	Dataless func() model.DatalessGTIDs
	// NeverAcknowledged, if set, is as in [state.TailEvidence].
	NeverAcknowledged func(span state.WriteSpan, self state.Observation) bool
	// User and Password are for attach where the live server has none stored. Password is
	// asked at each use, as it may change; it may be nil.
	User     string
	Password func() secret.Secret
	// DebianConfig is the path of debian.cnf. If it is empty, the host has no maintenance login.
	DebianConfig string
}

// MaintenanceLogin reads the host's maintenance login, which a rebuild keeps.
func (o *Options) MaintenanceLogin() (mysql.MaintenanceLogin, error) {
	if o.DebianConfig == "" {
		return mysql.MaintenanceLogin{}, nil
	}
	return mysql.ReadMaintenanceLogin(o.DebianConfig, o.Socket)
}

// ConfiguredPassword is what Password says now, zero where there is none.
func (o *Options) ConfiguredPassword() secret.Secret {
	if o.Password == nil {
		return secret.Secret{}
	}
	return o.Password()
}

// Checker finds out what must be known before anything is touched.
type Checker struct {
	Options

	mu              sync.Mutex
	verifiedDatadir datadir.Ref        // the datadir whose exchange has been proved
	writeDenial     cachedDenial       // the staging area, to mysqld
	errantTrace     cachedErrantTrace  // what only this node has
	localObjects    cachedLocalObjects // what was made by SQL here alone
	logins          loginCache         // what the source said to the account
	untestedLogins  sourceCache[error] // logins that only the server can try
	tlsOffers       sourceCache[bool]  // whether a source offers TLS
	blockers        cachedBlockers     // who would keep the server from being closed
	diskUsage       map[datadir.Ref]cachedDiskUsage

	tablespaceListing, objectListing listing // for policy.ListingsRecent
}

// GatherFacts asks what the guards of a rebuild must know: this node's server, the
// candidates, the disks, and the primary last, so that what it has covers
// what was read before. It changes nothing but some scratch files in the
// staging area and beside it, which prove that the exchange will work.
func (s *Checker) GatherFacts(ctx context.Context, v state.View, w policy.RebuildRequest) policy.Facts {
	ctx, cancel := context.WithTimeout(ctx, 3*PeerTimeout+s.Policy().ErrantConfirm+mysqld.LogsTimeout)
	defer cancel()
	g := factCollector{checker: s, ctx: ctx, view: v, role: policy.LocalRoleOf(v, w, s.Policy()), rollback: w.Rollback, wipeFirst: w.WipeFirst, provision: w.Provision, manual: w.Manual, rowsOnly: w.RowsOnly, rejoin: w.Rejoin, mayArchive: s.Policy().ArchivesErrant() || w.Archive}
	g.listings = w.Listings
	if g.facts.Self = s.Server.Observe(ctx); !g.facts.Self.Reachable {
		g.checkDownServer()
	}
	// Beside each other: what is confirmed for long must not leave this node's
	// own facts without time.
	var own sync.WaitGroup
	own.Go(g.checkLocalNode)
	from := w.From
	if w.WipeFirst {
		from = "" // the others must be healthy, too
	}
	g.queryPeers(from)
	executed := g.compareGTIDs()
	own.Wait()
	if w.Provision || w.Rejoin {
		g.checkReplicationAccount()
	}
	if g.lastSeen != nil {
		g.facts.Self.Executed = executed
	}
	g.analyzeErrant()
	g.checkUnlogged()
	if w.Rejoin {
		g.checkRejoin()
	}
	g.checkAlternativeFix()
	if w.RowsOnly {
		return g.facts
	}
	if w.Provision {
		g.checkUserObjects()
	} else {
		g.checkLocalObjects()
	}
	g.checkDonorTablespaces()
	g.checkSpace()
	g.checkPrimaryContents()
	if w.Rollback {
		g.checkRollback()
	}
	if w.WipeFirst {
		g.checkWipe()
	}
	return g.facts
}

// checkLocalNode are the facts of this node alone.
func (g *factCollector) checkLocalNode() {
	if g.checker.Policy().RepairRows && !g.manual && !g.rejoin && g.facts.Self.Reachable {
		g.facts.Repair = policy.CheckResultOf(g.checker.Server.RepairBlocker(g.ctx))
		g.facts.AlreadyHasRows, _ = g.checker.Server.AlreadyHasRows(g.ctx) // what is not known is no
	}
	g.facts.VerifiedSeries = g.checker.VerifiedSeries()
	if g.rowsOnly && g.rejoin { // it may have to start the server anew
		g.checkService()
		if g.isServerKnown() {
			g.checkNextServerIDOn(datadir.Ref{}, true)
		}
	}
	if g.rowsOnly {
		return
	}
	g.checkStaging()
	g.checkMemory()
	g.checkMethods()
	g.checkStartsReadOnly()
	g.checkNextServerID()
	if !g.provision && !g.rejoin { // which log in at the primary, once it has answered
		g.checkReplicationAccount()
	}
	if !g.provision {
		g.checkExtensions()
	}
	g.checkService()
	g.checkOfflineBlockers()
}

// factCollector is one round of questions.
type factCollector struct {
	checker       *Checker
	ctx           context.Context
	view          state.View
	role          state.RoleVerdict
	datadirPath   string           // the datadir, once it is known to be fit for an exchange
	lastSeen      *mysqld.LastSeen // of a dead server; nil for one that answers
	externalSpace []layout.SpaceRequirement
	// Of this node: its place, the variables that name places, and the
	// tablespaces at paths of their own.
	area                datadir.StagingArea
	pathVariables       map[string]string
	externalTablespaces []string
	rollback            bool // nothing counts that was found a while ago
	wipeFirst           bool
	provision           bool
	rowsOnly            bool
	rejoin              bool
	mayArchive          bool // what only this node has may be archived
	manual              bool // an operator asks, who may have mended what was refused a while ago
	listings            policy.Listings
	facts               policy.Facts
}

// isServerKnown says that this node's own server can be judged; else the facts that
// are its own stay unasked (see guard server).
func (g *factCollector) isServerKnown() bool { return g.facts.Self.Reachable || g.lastSeen != nil }

// isWiped says that this node was wiped.
func (g *factCollector) isWiped() bool { return g.lastSeen != nil && g.lastSeen.Wiped }
