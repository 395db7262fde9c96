package promotion

import (
	"cmp"
	"slices"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Purpose is what a ranking is for.
type Purpose int

const (
	// Switchover replaces a live primary. Nothing is urgent, so most failed rules refuse the replica.
	Switchover Purpose = iota
	// Failover replaces a dead primary. Writes are down, so several rules that would refuse a
	// switchover only rank the replica lower.
	Failover
	// Advice answers another tool that promotes, and that compares the GTIDs itself.
	Advice
)

// Cluster is everything that a ranking depends on.
type Cluster struct {
	Purpose  Purpose
	Primary  Primary
	Replicas []Node
	// Forecast marks a Failover that is ranked in advance. Suggested fixes then assume a live primary.
	Forecast bool
	// MaxLag is verify.max_lag.
	MaxLag time.Duration
	// Request holds the operator's choices. It is zero for an automatic failover.
	Request model.SwitchoverRequest
}

// Primary is the server that is to be replaced.
type Primary struct {
	Name       string
	ServerUUID string
	Zone       string
	// LastSeen holds its GTIDs when it was last seen; nil if they are unknown.
	LastSeen *state.Observation
	// RequiredAcks is how many replicas a commit waits for; 0 without semi-sync.
	RequiredAcks int
	// Events is how many scheduled events are enabled, and Scheduler whether they run.
	Events    int
	Scheduler bool
	// Removed is set if an operator has removed it from the cluster, so that it cannot return.
	Removed bool
	// Node is set in a switchover, after which the primary is a replica.
	Node *Node
}

// Node is a server as its sidecar describes it.
type Node struct {
	Name string
	// UnreachableReason is why the sidecar or its server did not answer. The other fields are empty then.
	UnreachableReason string

	model.PeerState
	model.Candidacy
	PrimarySettings model.PrimarySettings

	// WillRepoint is set if its sidecar will repoint it to the next primary.
	WillRepoint bool
	// RepointErrors holds, by candidate, why it could not replicate from that one, if that was tried.
	RepointErrors map[string]string
	// LeaseTrigger is set in a switchover if it holds the rebuild lease, and says for what.
	LeaseTrigger string
	// BackupRecipient is set in a switchover if a backup tool is cloning it, and names the node that gets the clone.
	BackupRecipient string
	// PausedBy names who has paused resilver on this node alone. It is empty in an operator's switchover.
	PausedBy string
	// PromotionFailure is why an attempt to promote it has just failed.
	PromotionFailure string
	// Stalled is set if it has transactions to apply, and has not applied one for a while.
	Stalled bool
	// Abandoned is set if it stayed stalled and the operator's --lose gives up its unapplied transactions.
	Abandoned bool

	// Uncompared means that its sidecar has yet to find out what `resilver accept` has discarded there.
	Uncompared bool

	gtids reportedGTIDs // set by Rank
}

// Candidate is a replica with the results of its checks.
type Candidate struct {
	Node
	// Guards are the checks that can refuse it for this purpose, whether they pass or not.
	Guards []model.Guard
	// Drawbacks do not refuse it, but rank it below the replicas that are free of them.
	Drawbacks []Finding

	// These sets leave out errant GTIDs.
	Executed gtidset.Set
	Received gtidset.Set // executed, or waiting in the relay log
	Expected gtidset.Set // executed once the applier has done all that it can
	// Errant are its transactions with data that the primary lacks.
	Errant gtidset.Set
	// CannotServeReason is why no other replica can fetch Expected from it; empty if one can.
	CannotServeReason string
	// NotApplying is why its applier will not bring Executed up to Received.
	NotApplying Finding
	// Complete is set if others can replicate from it, and Expected includes everything that any replica can pass on.
	Complete bool
	// UnusableSources are the replicas that it cannot catch up from, for example because they have purged binary logs.
	UnusableSources []string
	// SemiSyncReplicas are the nodes that would acknowledge its commits.
	SemiSyncReplicas []string
	// LoginFailed and LoginUntested name a node that cannot, or may not be able to, log in to it after a failover.
	LoginFailed   Finding
	LoginUntested Finding
	// SchemaDifference is set if a failover may promote it although the schema check has failed on it.
	SchemaDifference Finding

	// BetterLag is set if Advice refuses this replica only because another ranks higher. It is the lag
	// of that other replica. A caller with a lower lag limit cannot use that one, and may use this one.
	BetterLag time.Duration

	state state.State
	rank  []int // lower is better, and the first element weighs most
}

// Finding is the result of one check. Reason is empty if the check passed.
type Finding struct {
	Value  string // what was seen
	Reason string // names the node, and quotes no data
	Fix    string
}

// Eligible reports whether the replica has passed every safety check for a promotion.
func (c *Candidate) Eligible() bool { return c.FirstRefusal().Reason == "" }

// FirstRefusal returns the first safety check that the replica has failed, or the zero Finding if it may be promoted.
func (c *Candidate) FirstRefusal() Finding {
	if failing := model.Failing(c.Guards); len(failing) > 0 {
		return Finding{Value: failing[0].Value, Reason: failing[0].Reason, Fix: failing[0].Hint}
	}
	return Finding{}
}

// Unverified reports whether the server has crashed and may lack rows of transactions in its GTID set.
func (n *Node) Unverified() bool { return n.Report.ReportedState().Has(state.CrashUnverified) }

// Ranking holds all replicas, the best first. The eligible ones come before all others.
type Ranking []*Candidate

// Rank checks every replica and sorts them, the best first. It fails only if it cannot parse the GTID sets.
func Rank(cluster Cluster) (Ranking, error) {
	p := &planner{Cluster: cluster}
	if err := p.parseGTIDs(); err != nil {
		return nil, err
	}

	for _, n := range p.Replicas {
		p.candidates = append(p.candidates, &Candidate{Node: n, state: n.State(n.Name, cluster.Primary.Name)})
	}

	for _, c := range p.candidates.Reachable() {
		p.computeGTIDSets(c)
	}

	for _, c := range p.candidates.Reachable() {
		c.Complete = p.isComplete(c)
		unusable := func(source *Candidate) bool { return p.cannotFetchReason(c, source) != "" }
		c.UnusableSources = p.candidates.Reachable().Filter(unusable).Names()
		c.SemiSyncReplicas = p.semiSyncReplicas(c)
		c.SchemaDifference = p.sharedSchemaDifference(c)
	}

	for _, c := range p.candidates {
		p.evaluate(c)
	}
	if cluster.Purpose == Advice {
		p.preferIntactData()
	}

	slices.SortFunc(p.candidates, func(a, b *Candidate) int {
		return cmp.Or(
			cmp.Compare(penalty(!a.Eligible()), penalty(!b.Eligible())),
			slices.Compare(a.rank, b.rank),
			slices.Compare(p.tieBreak(a), p.tieBreak(b)),
			cmp.Compare(a.Name, b.Name),
		)
	})
	return p.candidates, nil
}

// planner holds the state of one call of [Rank].
type planner struct {
	Cluster
	lastSeen   primaryGTIDSets
	candidates Ranking
}

// assumesLivePrimary reports whether the fixes suggested to the operator may assume a running primary. Row repairs and
// `resilver rejoin` need one. The primary runs in a switchover. It also runs in a forecast, which ranks the replicas
// for a failover that has not happened.
func (p *planner) assumesLivePrimary() bool { return p.Purpose == Switchover || p.Forecast }

// preferences returns the sort key that orders replicas which pass the same rules; lower is better. It prefers a higher
// value of the configuration key node.priority, and then the primary's zone.
func (p *planner) preferences(c *Candidate) []int {
	return []int{-c.Priority, penalty(c.Report.Zone != p.Primary.Zone)}
}

// tieBreak returns the last sort key before the name; lower is better. It prefers the replica that can take over
// soonest. In a failover, that is one that has nothing to fetch from other replicas. Otherwise it is the one with the
// least lag.
func (p *planner) tieBreak(c *Candidate) []int {
	if p.Purpose == Failover {
		return []int{penalty(!c.Complete)}
	}
	return []int{int(c.state.Lag.Behind.Seconds())}
}

// penalty turns a disadvantage into an element of a sort key: 1 if it applies, and 0 if not.
func penalty(applies bool) int {
	if applies {
		return 1
	}
	return 0
}

// ByName returns a replica, or nil if there is none of that name.
func (r Ranking) ByName(name string) *Candidate {
	return r.First(func(c *Candidate) bool { return c.Name == name })
}

// First returns the best replica that matches, or nil.
func (r Ranking) First(matches func(*Candidate) bool) *Candidate {
	if i := slices.IndexFunc(r, matches); i >= 0 {
		return r[i]
	}
	return nil
}

// Filter returns the replicas that match, in their order.
func (r Ranking) Filter(matches func(*Candidate) bool) Ranking {
	return slices.DeleteFunc(slices.Clone(r), func(c *Candidate) bool { return !matches(c) })
}

// Reachable returns the replicas whose servers have answered.
func (r Ranking) Reachable() Ranking {
	return r.Filter(func(c *Candidate) bool { return c.UnreachableReason == "" })
}

// Names returns the replicas' names.
func (r Ranking) Names() (names []string) {
	for _, c := range r {
		names = append(names, c.Name)
	}
	return names
}

// Best returns the eligible replicas that share the first place. Which of them is promoted depends
// on their replication progress at that moment, and then on their names.
func (r Ranking) Best() Ranking {
	return r.Filter(func(c *Candidate) bool { return c.Eligible() && slices.Equal(c.rank, r[0].rank) })
}

// Refused lists the ineligible replicas with their reasons.
func (r Ranking) Refused() (refused []model.Candidate) {
	for _, c := range r {
		var reasons []string
		for _, g := range model.Failing(c.Guards) {
			reasons = append(reasons, g.Reason)
		}
		if len(reasons) > 0 {
			refused = append(refused, model.Candidate{Name: c.Name, Reasons: reasons})
		}
	}
	return refused
}
