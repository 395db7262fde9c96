package watchdog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// failoverCluster is a cluster whose primary changes, in simulated time. Each node runs the real Loop; the servers,
// Raft and rebuilds are simulated.
type failoverCluster struct {
	t               *testing.T
	trace           []string
	nodes           []*failoverNode
	hostsFail       bool // a crash takes down the whole host, not only mysqld
	archives        bool // policy.errant is archive
	record          *state.PrimaryRecord
	former          []string
	history         []model.Record
	reports         map[string]state.NodeView
	reportedAt      map[string]time.Time
	written         map[string]int // the last client transaction, by server_uuid
	archived        map[string]int
	splitBrainTicks int    // consecutive ticks in which several servers took writes
	violation       string // the first broken invariant
}

// failoverNode is a simulated server. It also implements the dependencies of its sidecar's Loop.
type failoverNode struct {
	model.Leases
	*failoverCluster
	name             string
	loop             *Loop
	down             bool
	sidecarDownSince time.Time
	bootTime         time.Time
	uuid             string
	rebuilds         int  // each gives it a new uuid
	startsWritable   bool // by its option file
	writable         bool
	madeWritable     bool // by a statement
	started          time.Time
	source           string // a node's name, or ""
	threadsRunning   bool
	aheadOfSource    bool // its receiver has stopped because it has transactions that the source lacks
	executed         map[string]int
	lastRecord       model.Record
	lastSeen         state.Observation
}

var failoverClusterPolicy = policy.Policy{
	Policy: config.Policy{BrokenFor: 3 * time.Second, SystemicWindow: time.Minute, FormerPrimary: config.FormerPrimaryReadOnly, Follow: config.FollowAuto,
		Budget: config.Budget{NodePerDay: 100, ClusterPerHour: 100}, Cooldown: time.Second},
	Donor: config.Donor{Primary: config.PrimaryLastResort, MaxLag: time.Minute}, MaxReportAge: 5 * time.Second,
}

// newFailoverCluster returns a cluster with db1 as the primary.
func newFailoverCluster(nodes int, machines, archives bool) *failoverCluster {
	s := &failoverCluster{hostsFail: machines, archives: archives, reports: map[string]state.NodeView{}, reportedAt: map[string]time.Time{}, written: map[string]int{}, archived: map[string]int{}}
	for i := range nodes {
		n := &failoverNode{failoverCluster: s, name: fmt.Sprintf("db%d", i+1), startsWritable: i == 0, writable: i == 0, threadsRunning: true, started: time.Now().Add(-time.Hour), executed: map[string]int{}}
		if n.uuid = "uuid-" + n.name; i > 0 {
			n.source = "db1"
		}
		n.startSidecar()
		s.nodes = append(s.nodes, n)
	}
	return s
}

func (n *failoverNode) startSidecar() {
	policy := failoverClusterPolicy.WithArchive(n.archives)
	opts := LoopOptions{Latest: pass.NewLatest(), Node: n.name, Interval: time.Second, Timeout: time.Second, Policy: Fixed(policy), Limits: Fixed(state.Limits{MaxLag: time.Minute, StableAfter: 3 * time.Second}),
		Prober: n, Cluster: n, Leases: n, Gatherer: n, Healer: n, Remediator: n, SavedObservation: n.lastSeen, BootTime: n.bootTime, SaveObservation: func(o state.Observation, _ state.Role) { n.lastSeen = o },
		Logger: slog.New(slog.DiscardHandler)}
	addRoleParts(&opts, func(_ context.Context, opened bool) error {
		if n.writable = n.madeWritable && !opened; n.writable {
			return errors.New("a statement has opened it")
		}
		return nil
	})
	n.loop, _ = NewLoop(opts)
}

func (s *failoverCluster) node(name string) *failoverNode {
	i := slices.IndexFunc(s.nodes, func(n *failoverNode) bool { return n.name == name })
	if i < 0 {
		return nil
	}
	return s.nodes[i]
}

// tick simulates one second.
func (s *failoverCluster) tick(ctx context.Context) {
	for _, n := range s.nodes {
		n.replicate()
	}
	if s.quorum() {
		var members []string
		leader := ""
		for _, n := range s.nodes {
			if members = append(members, n.name); n.sidecarDownSince.IsZero() {
				leader = n.name
			}
		}
		v := s.view(leader)
		if next := state.NextPrimary(v, members, failoverClusterPolicy.MaxReportAge); next != nil && (v.PrimaryAddressToProbe(next, failoverClusterPolicy.MaxReportAge) == "" || s.node(s.record.Node).down) {
			s.checkReplacement(next)
			s.recordPrimary(next, nil)
		}
	}
	var takes []string
	for _, n := range s.nodes {
		if !n.sidecarDownSince.IsZero() {
			continue
		}
		var attempts sync.WaitGroup
		n.loop.runOnce(ctx, &attempts, nil)
		attempts.Wait()
		if serving := n.loop.Serving(); serving.WhyNotPrimary() == "" && !n.down && n.writable {
			takes = append(takes, n.name)
			n.write()
			s.written[n.uuid] = n.executed[n.uuid]
		}
	}
	if s.splitBrainTicks++; len(takes) < 2 {
		s.splitBrainTicks = 0
	}
	if s.splitBrainTicks > 1 && s.violation == "" {
		s.violation = fmt.Sprintf("clients are sent to %s", takes)
	}
	time.Sleep(time.Second)
}

func (n *failoverNode) write() { n.executed[n.uuid]++ }

// checkReplacement records a violation if next replaces a primary that has been serving all along and still has a
// replica.
func (s *failoverCluster) checkReplacement(next *state.PrimaryRecord) {
	if s.record == nil || next.Node == s.record.Node || s.violation != "" {
		return
	}
	was := s.node(s.record.Node)
	for _, n := range s.nodes {
		if n.source == was.name && n.threadsRunning && !n.down && n.sidecarDownSince.IsZero() && !was.down && was.writable && time.Since(was.started) > time.Minute+failoverClusterPolicy.MaxReportAge {
			s.violation = fmt.Sprintf("%s takes the place of %s, which serves, and which %s follows", next.Node, was.name, n.name)
		}
	}
}

// recordPrimary updates the primary record as the Raft state machine does.
func (s *failoverCluster) recordPrimary(next *state.PrimaryRecord, beside []string) {
	if s.record != nil {
		s.former = append(s.former, s.record.ServerUUID)
	}
	s.former = append(s.former, beside...)
	s.former = slices.DeleteFunc(s.former, func(id string) bool { return id == next.ServerUUID })
	now := *next
	if now.Since = state.StampOf(time.Now()); s.record != nil && s.record.ServerUUID == now.ServerUUID {
		now.Since = s.record.Since
	}
	s.record = &now
}

func (s *failoverCluster) quorum() bool {
	there := 0
	for _, n := range s.nodes {
		if n.sidecarDownSince.IsZero() {
			there++
		}
	}
	return 2*there > len(s.nodes)
}

// replicate receives and applies everything that the source has.
func (n *failoverNode) replicate() {
	source := n.node(n.source)
	if n.down || source == nil || source.down || !n.threadsRunning {
		return
	}
	if n.aheadOfSource = n.executed[source.uuid] > source.executed[source.uuid]; n.aheadOfSource {
		n.threadsRunning = false
		return
	}
	for id, last := range source.executed {
		n.executed[id] = max(n.executed[id], last)
	}
}

// missingOn returns the transactions that n has and other lacks.
func (n *failoverNode) missingOn(other *failoverNode) (out map[string]int) {
	out = map[string]int{}
	for id, last := range n.executed {
		if last > other.executed[id] {
			out[id] = last
		}
	}
	return out
}

func formatGTIDs(set map[string]int) string {
	var out []string
	for _, id := range slices.Sorted(maps.Keys(set)) {
		out = append(out, fmt.Sprintf("%s:1-%d", id, set[id]))
	}
	return strings.Join(out, ",")
}

// The Loop's sources of information.

func (n *failoverNode) Observe(context.Context) state.Observation {
	if n.down {
		return state.Observation{At: time.Now(), Failure: state.FailureDown, Err: "connection refused"}
	}
	o := state.Observation{At: time.Now(), Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Address: n.name + ":3306", ServerUUID: n.uuid, StartedAt: n.started, StartsReplica: true,
		ReadOnly: !n.writable, SuperReadOnly: !n.writable, MadeWritable: n.writable && n.madeWritable, LogBin: true, Executed: formatGTIDs(n.executed)}
	for _, other := range n.nodes {
		if other.source == n.name && other.threadsRunning && !other.down {
			o.Attached = append(o.Attached, other.uuid)
		}
	}
	source := n.node(n.source)
	if source == nil {
		return o
	}
	src := state.SourceStatus{Host: source.name, Port: 3306, UUID: source.uuid, AutoPosition: true, Receiver: state.ThreadStatus{Running: state.ThreadRunning}, Applier: state.ThreadStatus{Running: state.ThreadRunning}, Lag: state.Lag{Known: true}}
	switch {
	case n.aheadOfSource:
		src.Receiver = state.ThreadStatus{Running: state.ThreadStopped, Errno: 13114, Message: DumpThreadErrorText("Replica has more GTIDs than the source has, using the source's SERVER_UUID.")}
	case !n.threadsRunning:
		src.Receiver.Running, src.Applier.Running = state.ThreadStopped, state.ThreadStopped
	case source.down:
		src.Receiver = state.ThreadStatus{Running: state.ThreadConnecting, Errno: 2003, Message: "Error connecting to source. This was attempt 1/10, with a delay of 60 seconds between attempts."}
	}
	o.Sources = []state.SourceStatus{src}
	return o
}

func (s *failoverCluster) view(self string) state.View {
	v := state.View{Self: self, Nodes: maps.Clone(s.reports), Primary: s.record}
	for name, n := range v.Nodes {
		n.Age, n.Alive, n.GoneSince = time.Since(s.reportedAt[name]), s.node(name).sidecarDownSince.IsZero(), state.StampOf(s.node(name).sidecarDownSince)
		v.Nodes[name] = n
	}
	return v
}

func (n *failoverNode) View() state.View { return n.view(n.name) }

func (n *failoverNode) Publish(r state.Report) {
	n.reports[n.name], n.reportedAt[n.name] = state.NodeView{Report: r, HasReport: true}, time.Now()
}

func (n *failoverNode) State() model.ConsensusState {
	return model.ConsensusState{ClusterID: "c", Quorum: n.quorum(), Primary: n.record, FormerPrimaries: n.former, History: n.history}
}

func (n *failoverNode) ReadBarrier(context.Context) error {
	if !n.quorum() {
		return model.ErrNoQuorum
	}
	return nil
}

// GatherFacts returns facts that pass every safety check, except for this node's errant transactions.
func (n *failoverNode) GatherFacts(_ context.Context, v state.View, w policy.RebuildRequest) policy.Facts {
	f := *Broken().Facts
	f.Self, f.Archive, f.Donors = n.Observe(context.Background()), NoProblem, nil
	f.Rejoin = policy.RejoinFacts{Purged: NoProblem, Crash: NoProblem, Undo: NoProblem}
	primary := n.node(policy.LocalRoleOf(v, w, failoverClusterPolicy).Primary)
	if primary == nil || primary.down {
		f.Primary, f.PrimaryErr, f.Errant = nil, "it does not answer", policy.CheckResult{Err: "the primary does not answer"}
		return f
	}
	f.Primary = primary.peerState()
	if own := formatGTIDs(n.missingOn(primary)); own != "" {
		f.Errant, f.ErrantTransactions = policy.CheckResultOf(own, nil), model.ErrantTransactions{GTIDs: own, Changes: []string{"1 row of shop.orders"}}
	}
	for _, other := range n.nodes {
		if other != n && !other.down {
			f.Donors = append(f.Donors, policy.DonorFacts{Node: other.name, State: other.peerState(), Missing: NoProblem, Errant: NoProblem, Purged: NoProblem})
		}
	}
	return f
}

// peerState returns the response of the node's sidecar to a peer's query.
func (n *failoverNode) peerState() *model.PeerState {
	return &model.PeerState{Report: n.loop.Report(), Observation: n.Observe(context.Background()), Diagnosis: n.loop.Diagnosis(), Contents: model.Contents{Bytes: 1}}
}

// The Loop's actions.

func (n *failoverNode) Progress() *state.Progress   { return nil }
func (n *failoverNode) Last() model.Record          { return n.lastRecord }
func (n *failoverNode) LeftOfflineBy(string) string { return "" }
func (n *failoverNode) Wiped() *model.Wiped         { return nil }

func (n *failoverNode) ApplyRemedy(context.Context, state.State, string) error {
	n.threadsRunning = true
	return nil
}

func (n *failoverNode) ReplicateFrom(_ context.Context, primary string) error {
	if source := n.node(primary); source.down || !source.writable || n.writable || len(n.missingOn(source)) > 0 {
		return fmt.Errorf("%s is not to be followed", primary)
	}
	n.source, n.threadsRunning, n.aheadOfSource = primary, true, false
	return nil
}

// Begin archives the node's errant transactions, and makes it replicate from the primary.
func (n *failoverNode) Begin(_ context.Context, o RebuildPlan) (model.Record, error) {
	primary := n.node(o.Primary)
	if primary == nil || primary.down || n.writable {
		return model.Record{}, fmt.Errorf("%q does not answer, or this node accepts writes", o.Primary)
	}
	for id, last := range n.missingOn(primary) {
		n.archived[id] = max(n.archived[id], last)
	}
	n.rebuilds++
	n.uuid, n.executed, n.source, n.threadsRunning, n.aheadOfSource = fmt.Sprintf("uuid-%s-%d", n.name, n.rebuilds), maps.Clone(primary.executed), o.Primary, true, false
	n.lastRecord = model.Record{ID: fmt.Sprintf("%s-%d", n.name, n.rebuilds), Node: n.name, Cause: o.Cause, Outcome: model.Healed, Method: model.MethodFlashback, Started: state.StampOf(time.Now()), Ended: state.StampOf(time.Now())}
	n.history = append([]model.Record{n.lastRecord}, n.history...)
	return n.lastRecord, nil
}

func (*failoverNode) PendingCopyID() string { return "" }

func (*failoverNode) EvaluatePendingCopy(context.Context, string, policy.RebuildRequest, state.State) model.Decision {
	return model.Decision{}
}

func (*failoverNode) MaintainPendingCopy(context.Context, model.Decision) error { return nil }
