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
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// succession is a group of servers whose primary changes, in modelled time. Each has the real
// loop of its sidecar; servers, raft and the rebuild are modelled.
type succession struct {
	t        *testing.T
	story    []string
	nodes    []*heirServer
	machines bool // who dies goes with its machine, and not mysqld alone
	archives bool // policy.errant is archive
	record   *state.PrimaryRecord
	former   []string
	history  []model.Record
	reports  map[string]state.NodeView
	told     map[string]time.Time
	written  map[string]int // of each server_uuid, for clients that were sent there
	archived map[string]int
	yes      int // looks in a row in which several took writes
	wrong    string
}

// heirServer is a server, and what its sidecar asks others for.
type heirServer struct {
	model.Leases
	*succession
	name     string
	loop     *Loop
	down     bool
	gone     time.Time // its machine is off since
	began    time.Time // and was started
	id       string    // server_uuid
	lives    int       // how many ids it has had
	starts   bool      // its option file has it accept writes
	open     bool
	opened   bool // by a statement
	started  time.Time
	source   string // a node; empty: none
	runs     bool   // its threads
	ahead    bool   // its receiver has stopped for what the source lacks
	set      map[string]int
	ended    model.Record
	lastSeen state.Observation
}

var successionPolicy = policy.Policy{
	Policy: config.Policy{BrokenFor: 3 * time.Second, SystemicWindow: time.Minute, FormerPrimary: config.FormerPrimaryReadOnly, Follow: config.FollowAuto,
		Budget: config.Budget{NodePerDay: 100, ClusterPerHour: 100}, Cooldown: time.Second},
	Donor: config.Donor{Primary: config.PrimaryLastResort, MaxLag: time.Minute}, MaxReportAge: 5 * time.Second,
}

// newSuccession has db1 as the primary.
func newSuccession(nodes int, machines, archives bool) *succession {
	s := &succession{machines: machines, archives: archives, reports: map[string]state.NodeView{}, told: map[string]time.Time{}, written: map[string]int{}, archived: map[string]int{}}
	for i := range nodes {
		n := &heirServer{succession: s, name: fmt.Sprintf("db%d", i+1), starts: i == 0, open: i == 0, runs: true, started: time.Now().Add(-time.Hour), set: map[string]int{}}
		if n.id = "uuid-" + n.name; i > 0 {
			n.source = "db1"
		}
		n.sidecar()
		s.nodes = append(s.nodes, n)
	}
	return s
}

func (n *heirServer) sidecar() {
	policy := successionPolicy.WithArchive(n.archives)
	opts := LoopOptions{Node: n.name, Interval: time.Second, Timeout: time.Second, Policy: Fixed(policy), Limits: Fixed(state.Limits{MaxLag: time.Minute, StableAfter: 3 * time.Second}),
		Prober: n, Cluster: n, Leases: n, Gatherer: n, Healer: n, Remediator: n, SavedObservation: n.lastSeen, BootTime: n.began, SaveObservation: func(o state.Observation, _ state.Role) { n.lastSeen = o },
		Logger: slog.New(slog.DiscardHandler)}
	enforcer := addRoleParts(&opts, func(_ context.Context, opened bool) error {
		if n.open = n.opened && !opened; n.open {
			return errors.New("a statement has opened it")
		}
		return nil
	})
	n.loop, _ = NewLoop(opts)
	enforcer.Loop = n.loop
}

func (s *succession) node(name string) *heirServer {
	i := slices.IndexFunc(s.nodes, func(n *heirServer) bool { return n.name == name })
	if i < 0 {
		return nil
	}
	return s.nodes[i]
}

// pass is one second.
func (s *succession) pass(ctx context.Context) {
	for _, n := range s.nodes {
		n.replicate()
	}
	if s.quorum() {
		var members []string
		leader := ""
		for _, n := range s.nodes {
			if members = append(members, n.name); n.gone.IsZero() {
				leader = n.name
			}
		}
		v := s.view(leader)
		if next := state.NextPrimary(v, members, successionPolicy.MaxReportAge); next != nil && (v.PrimaryAddressToProbe(next, successionPolicy.MaxReportAge) == "" || s.node(s.record.Node).down) {
			s.replaces(next)
			s.appoint(next, nil)
		}
	}
	var takes []string
	for _, n := range s.nodes {
		if !n.gone.IsZero() {
			continue
		}
		var attempts sync.WaitGroup
		n.loop.runOnce(ctx, &attempts)
		attempts.Wait()
		if serving := n.loop.Serving(); serving.WhyNotPrimary() == "" && !n.down && n.open {
			takes = append(takes, n.name)
			n.write()
			s.written[n.id] = n.set[n.id]
		}
	}
	if s.yes++; len(takes) < 2 {
		s.yes = 0
	}
	if s.yes > 1 && s.wrong == "" {
		s.wrong = fmt.Sprintf("clients are sent to %s", takes)
	}
	time.Sleep(time.Second)
}

func (n *heirServer) write() { n.set[n.id]++ }

// replaces: no primary makes place for another that has served all the while, and that a replica
// follows.
func (s *succession) replaces(next *state.PrimaryRecord) {
	if s.record == nil || next.Node == s.record.Node || s.wrong != "" {
		return
	}
	was := s.node(s.record.Node)
	for _, n := range s.nodes {
		if n.source == was.name && n.runs && !n.down && n.gone.IsZero() && !was.down && was.open && time.Since(was.started) > time.Minute+successionPolicy.MaxReportAge {
			s.wrong = fmt.Sprintf("%s takes the place of %s, which serves, and which %s follows", next.Node, was.name, n.name)
		}
	}
}

// appoint is what the group's machine does with a record.
func (s *succession) appoint(next *state.PrimaryRecord, beside []string) {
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

func (s *succession) quorum() bool {
	there := 0
	for _, n := range s.nodes {
		if n.gone.IsZero() {
			there++
		}
	}
	return 2*there > len(s.nodes)
}

// replicate has it receive and apply all that its source has.
func (n *heirServer) replicate() {
	source := n.node(n.source)
	if n.down || source == nil || source.down || !n.runs {
		return
	}
	if n.ahead = n.set[source.id] > source.set[source.id]; n.ahead {
		n.runs = false
		return
	}
	for id, last := range source.set {
		n.set[id] = max(n.set[id], last)
	}
}

// own is what n has and another lacks.
func (n *heirServer) own(other *heirServer) (out map[string]int) {
	out = map[string]int{}
	for id, last := range n.set {
		if last > other.set[id] {
			out[id] = last
		}
	}
	return out
}

func setText(set map[string]int) string {
	var out []string
	for _, id := range slices.Sorted(maps.Keys(set)) {
		out = append(out, fmt.Sprintf("%s:1-%d", id, set[id]))
	}
	return strings.Join(out, ",")
}

// What a sidecar sees and hears.

func (n *heirServer) Observe(context.Context) state.Observation {
	if n.down {
		return state.Observation{At: time.Now(), Failure: state.FailureDown, Err: "connection refused"}
	}
	o := state.Observation{At: time.Now(), Reachable: true, Flavor: "mysql", Version: "9.7.4", VersionNumber: 90704, Address: n.name + ":3306", ServerUUID: n.id, StartedAt: n.started, StartsReplica: true,
		ReadOnly: !n.open, SuperReadOnly: !n.open, MadeWritable: n.open && n.opened, LogBin: true, Executed: setText(n.set)}
	for _, other := range n.nodes {
		if other.source == n.name && other.runs && !other.down {
			o.Attached = append(o.Attached, other.id)
		}
	}
	source := n.node(n.source)
	if source == nil {
		return o
	}
	src := state.SourceStatus{Host: source.name, Port: 3306, UUID: source.id, AutoPosition: true, Receiver: state.ThreadStatus{Running: state.ThreadRunning}, Applier: state.ThreadStatus{Running: state.ThreadRunning}, Lag: state.Lag{Known: true}}
	switch {
	case n.ahead:
		src.Receiver = state.ThreadStatus{Running: state.ThreadStopped, Errno: 13114, Message: DumpThreadErrorText("Replica has more GTIDs than the source has, using the source's SERVER_UUID.")}
	case !n.runs:
		src.Receiver.Running, src.Applier.Running = state.ThreadStopped, state.ThreadStopped
	case source.down:
		src.Receiver = state.ThreadStatus{Running: state.ThreadConnecting, Errno: 2003, Message: "Error connecting to source. This was attempt 1/10, with a delay of 60 seconds between attempts."}
	}
	o.Sources = []state.SourceStatus{src}
	return o
}

func (s *succession) view(self string) state.View {
	v := state.View{Self: self, Nodes: maps.Clone(s.reports), Primary: s.record}
	for name, n := range v.Nodes {
		n.Age, n.Alive, n.GoneSince = time.Since(s.told[name]), s.node(name).gone.IsZero(), state.StampOf(s.node(name).gone)
		v.Nodes[name] = n
	}
	return v
}

func (n *heirServer) View() state.View { return n.view(n.name) }

func (n *heirServer) Publish(r state.Report) {
	n.reports[n.name], n.told[n.name] = state.NodeView{Report: r, HasReport: true}, time.Now()
}

func (n *heirServer) State() model.ConsensusState {
	return model.ConsensusState{ClusterID: "c", Quorum: n.quorum(), Primary: n.record, FormerPrimaries: n.former, History: n.history}
}

func (n *heirServer) ReadBarrier(context.Context) error {
	if !n.quorum() {
		return model.ErrNoQuorum
	}
	return nil
}

// GatherFacts: all is well but for what only this node has.
func (n *heirServer) GatherFacts(_ context.Context, v state.View, w policy.RebuildRequest) policy.Facts {
	f := *Broken().Facts
	f.Self, f.Archive, f.Donors = n.Observe(context.Background()), NoProblem, nil
	f.Rejoin = policy.RejoinFacts{Purged: NoProblem, Crash: NoProblem, Undo: NoProblem}
	primary := n.node(policy.LocalRoleOf(v, w, successionPolicy).Primary)
	if primary == nil || primary.down {
		f.Primary, f.PrimaryErr, f.Errant = nil, "it does not answer", policy.CheckResult{Err: "the primary does not answer"}
		return f
	}
	f.Primary = primary.answer()
	if own := setText(n.own(primary)); own != "" {
		f.Errant, f.ErrantTransactions = policy.CheckResultOf(own, nil), model.ErrantTransactions{GTIDs: own, Changes: []string{"1 row of shop.orders"}}
	}
	for _, other := range n.nodes {
		if other != n && !other.down {
			f.Donors = append(f.Donors, policy.DonorFacts{Node: other.name, State: other.answer(), Missing: NoProblem, Errant: NoProblem, Purged: NoProblem})
		}
	}
	return f
}

// answer is what its sidecar tells who asks.
func (n *heirServer) answer() *model.PeerState {
	return &model.PeerState{Report: n.loop.Report(), Observation: n.Observe(context.Background()), Diagnosis: n.loop.Diagnosis(), Contents: model.Contents{Bytes: 1}}
}

// What it does to its server.

func (n *heirServer) Progress() *state.Progress   { return nil }
func (n *heirServer) Last() model.Record          { return n.ended }
func (n *heirServer) LeftOfflineBy(string) string { return "" }
func (n *heirServer) Wiped() *model.Wiped         { return nil }

func (n *heirServer) ApplyRemedy(context.Context, state.State, string) error {
	n.runs = true
	return nil
}

func (n *heirServer) ReplicateFrom(_ context.Context, primary string) error {
	if source := n.node(primary); source.down || !source.open || n.open || len(n.own(source)) > 0 {
		return fmt.Errorf("%s is not to be followed", primary)
	}
	n.source, n.runs, n.ahead = primary, true, false
	return nil
}

// Begin archives what only this node has, and has it follow the primary.
func (n *heirServer) Begin(_ context.Context, o RebuildPlan) (model.Record, error) {
	primary := n.node(o.Primary)
	if primary == nil || primary.down || n.open {
		return model.Record{}, fmt.Errorf("%q does not answer, or this node accepts writes", o.Primary)
	}
	for id, last := range n.own(primary) {
		n.archived[id] = max(n.archived[id], last)
	}
	n.lives++
	n.id, n.set, n.source, n.runs, n.ahead = fmt.Sprintf("uuid-%s-%d", n.name, n.lives), maps.Clone(primary.set), o.Primary, true, false
	n.ended = model.Record{ID: fmt.Sprintf("%s-%d", n.name, n.lives), Node: n.name, Cause: o.Cause, Outcome: model.Healed, Method: model.MethodFlashback, Started: state.StampOf(time.Now()), Ended: state.StampOf(time.Now())}
	n.history = append([]model.Record{n.ended}, n.history...)
	return n.ended, nil
}

func (*heirServer) PendingCopyID() string { return "" }

func (*heirServer) EvaluatePendingCopy(context.Context, string, policy.RebuildRequest, state.State) model.Decision {
	return model.Decision{}
}

func (*heirServer) MaintainPendingCopy(context.Context, model.Decision) error { return nil }
