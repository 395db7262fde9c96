// Package role keeps a node's server in the role that the group's record gives it: it opens the
// primary, makes a switch, has replicas follow at once, and runs the node's own program.
//
// A sidecar changes its own server alone, and does what the record and one look ask for, whoever
// prompts it and whatever it did before: so a switch goes on after a crash by the code that makes
// it. Nobody is promoted here without an operator's order.
//
// Where to look:
//   - keeper.go: what is due, and opening and following.
//   - plan.go: the guards of a switch; switch.go: its steps at the old primary.
//   - program.go: node.on_role.
package role

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// Server is this node's; see replica.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	Duties(ctx context.Context) (watchdog.Duties, error)
	GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	Position(ctx context.Context) (string, error)
	Await(ctx context.Context, position string, within time.Duration) error

	Resign(ctx context.Context) (watchdog.Resigned, error)
	OpenToWriters(ctx context.Context, semiSync map[string]string) error
	RunEvents(ctx context.Context, events []state.Event, run bool) error
	Acknowledge(ctx context.Context) (anew bool, err error)

	StopReplica(ctx context.Context) error
	ResetSource(ctx context.Context) error
	Reconnect(ctx context.Context) error
}

// Manager starts that server; see mysqld.Instance.
type Manager interface {
	MayStartClosed(ctx context.Context, obs state.Observation) (bool, error)
	StartClosed() error
	StartAsConfigured() error
	MayLack(started time.Time) bool
}

// Follower gives it another source; see threads.Curer.
type Follower interface {
	Prepare(ctx context.Context, next string) error
	Follow(ctx context.Context, primary string) error
}

// Group keeps the record; see lease.Node.
type Group interface {
	Primary() *state.PrimaryRecord
	State() watchdog.LeaseState
	Confirm(ctx context.Context) error
	Advance(ctx context.Context, was uint64, next state.PrimaryRecord) error
}

// Peers are the other sidecars; see peer.Client.
type Peers interface {
	State(ctx context.Context, node string) (watchdog.PeerState, error)
	Party(node string) watchdog.Party
}

// Options are what a Keeper needs. All but Failpoint are required.
type Options struct {
	Node     string
	Server   Server
	Manager  Manager
	Follower Follower
	Group    Group
	Peers    Peers
	View     func() state.View
	// Self is this node's answer to Peers.State.
	Self func(ctx context.Context) watchdog.PeerState
	// Opens is policy.open_primary; MaxLag is how far the next primary may be behind.
	Opens  func() bool
	MaxLag func() time.Duration
	// Look has the loop look now, and Confirmed tells it that the record holds for the mysqld that
	// was started then.
	Look      func()
	Confirmed func(started time.Time)
	// Note is that of an earlier process; Keep is called with each later one.
	Note      Note
	Keep      func(Note)
	Failpoint func(point string)
	Logger    *slog.Logger
}

// Note is what a server does not tell after its next start.
type Note struct {
	// Open says that it was last seen open as the primary, Sourced that it had a source left then,
	// and Async that semi-sync was off.
	Open    bool `json:"open,omitempty"`
	Sourced bool `json:"sourced,omitempty"`
	Async   bool `json:"async,omitempty"`
	// Held says that somebody has closed it as the primary: a restart does not end that.
	Held bool `json:"held,omitempty"`
	// Reopened is the start of mysqld after which this sidecar has opened it, until it is closed.
	Reopened state.Stamp `json:"reopened,omitzero"`
	// Opens says that it is opened in a switch that has not ended: an operator may name another meanwhile.
	Opens bool `json:"opens,omitempty"`
	// Followed is the last switch in which it had its part as a replica: a chain that is made
	// afterwards is somebody's plan.
	Followed uint64 `json:"followed,omitempty"`
	// Acknowledges is the start of mysqld since which it does as the last switch wants.
	Acknowledges state.Stamp `json:"acknowledges,omitzero"`
}

// NoteFile is where a note is kept in state_dir.
const NoteFile = "role.json"

// NoteOf is the note of a server that an earlier release has seen last so.
func NoteOf(last state.Observation, role state.Role) Note {
	open := last.Writable() && (len(last.Sources) == 0 || role == state.RolePrimary)
	return Note{Open: open, Sourced: open && len(last.Sources) > 0, Held: last.Reachable && !open && role == state.RolePrimary}
}

// Keeper is this node's watchdog.Party.
type Keeper struct {
	o     Options
	seen  chan state.Observation // has room for one
	turn  chan struct{}          // has room for one: who changes the server, the record or the note
	note  Note
	acted time.Time            // a look from before says nothing any more
	told  atomic.Pointer[Note] // for who has no turn
	holds atomic.Bool
	waits atomic.Pointer[state.Condition]
}

// New makes a Keeper that does nothing by itself until it runs.
func New(o Options) *Keeper {
	if o.Failpoint == nil {
		o.Failpoint = func(string) {}
	}
	k := &Keeper{o: o, note: o.Note, seen: make(chan state.Observation, 1), turn: make(chan struct{}, 1)}
	k.told.Store(&o.Note)
	return k
}

// Reopened is that of its Note.
func (k *Keeper) Reopened() time.Time { return k.told.Load().Reopened.Time }

// Seen takes a look of the loop's, and does not wait. None is given during a rebuild.
func (k *Keeper) Seen(obs state.Observation) {
	select {
	case k.seen <- obs:
	default:
	}
}

// Holds says that the server is being changed, so that a look at it says nothing.
func (k *Keeper) Holds() bool { return k.holds.Load() }

// hold begins that; its end may be called twice.
func (k *Keeper) hold() (end func()) {
	k.holds.Store(true)
	return sync.OnceFunc(func() { k.holds.Store(false); k.waits.Store(nil); k.o.Look() })
}

// Conditions are what this node waits for.
func (k *Keeper) Conditions() []state.Condition {
	if c := k.waits.Load(); c != nil {
		return []state.Condition{*c}
	}
	return nil
}

const (
	// confirmLimit bounds a question to the group, and partLimit all that is due at one look.
	confirmLimit = 5 * time.Second
	partLimit    = time.Minute
	// What has failed is tried again at the next look, and from the third time on after failedPause.
	failedPause = 10 * time.Second
)

// Run does what is due, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	for said, failures := "", 0; ; {
		var obs state.Observation
		select {
		case <-ctx.Done():
			return nil
		case obs = <-k.seen:
		}
		err := k.inTurn(ctx, func(ctx context.Context) error { return k.after(ctx, obs) })
		switch {
		case err == nil:
			said, failures = "", 0
			continue
		case ctx.Err() == nil && quote.News(&said, err.Error()):
			k.o.Logger.Warn("this server is not in its role yet", "error", err)
		}
		if errors.Is(err, watchdog.ErrNoQuorum) || errors.Is(err, errRival) { // for which writers wait
			continue
		}
		if failures++; failures >= 3 && retry.Wait(ctx, failedPause) != nil {
			return nil
		}
	}
}

// inTurn does something once nothing else is being done.
func (k *Keeper) inTurn(ctx context.Context, do func(context.Context) error) error {
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return do(ctx)
}

// after goes on with a look of the loop's, which tells whether asking the group pays.
func (k *Keeper) after(ctx context.Context, obs state.Observation) error {
	if obs.At.Before(k.acted) {
		return nil
	}
	record := k.record()
	k.remember(record, &obs)
	if t := k.due(record, &obs); t == nothing {
		k.waits.Store(nil)
		return nil
	} else if k.waits.Load() == nil {
		k.wait(t, record, false, nil)
	}
	_, err := k.move(ctx, false)
	return err
}

func (k *Keeper) record() *state.PrimaryRecord { return k.o.Group.Primary() }

func (k *Keeper) keep(n Note) {
	if n != k.note {
		k.note = n
		k.told.Store(&n)
		k.o.Keep(n)
	}
}

// remember notes what a look shows.
func (k *Keeper) remember(r *state.PrimaryRecord, obs *state.Observation) {
	n := k.note
	switch {
	case !obs.Reachable, r.Switching():
		return
	case r != nil && r.Node != k.o.Node, r == nil && len(obs.Sources) > 0:
		n.Open, n.Sourced, n.Held = false, false, false
	case obs.Writable():
		if !n.Open && r != nil {
			k.startAsConfigured()
		}
		n.Open, n.Sourced, n.Async, n.Held = true, len(obs.Sources) > 0, !obs.SemiSync.On, false
	case obs.Shut:
		n.Open, n.Held = false, true
	}
	if obs.Shut {
		n.Reopened = state.Stamp{}
	}
	n.Opens = n.Opens && obs.Writable() && r != nil && r.Node != k.o.Node
	if src := obs.Source(); r.Stage() != "" && src != nil && src.UUID != "" && src.UUID != r.Switch.FromServer {
		n.Followed = r.Switch.Begun
	}
	k.keep(n)
}

func (k *Keeper) startAsConfigured() {
	if err := k.o.Manager.StartAsConfigured(); err != nil {
		k.o.Logger.Warn("mysqld would still start closed to writers", "error", err)
	}
}

// task is what a node has to do for its role.
type task int

const (
	nothing     task = iota
	giveUp           // a switch that nobody makes any more
	takeOver         // as a switch has left it to this node
	reopen           // a primary that was started closed
	withdraw         // one that was opened in a switch, though an operator has named another
	follow           // the primary that a switch has made
	acknowledge      // as before mysqld was started
)

// due is what the record asks of a server that was seen so.
func (k *Keeper) due(r *state.PrimaryRecord, obs *state.Observation) task {
	named := r != nil && r.Node == k.o.Node
	startedClosed := !obs.Writable() && !obs.Shut && !k.note.Held && (len(obs.Sources) == 0 || k.note.Sourced)
	switch {
	case named && r.Stage() == state.StageClosing:
		return giveUp
	case !obs.Reachable:
		return nothing
	case named && r.Stage() == state.StageOpening:
		return takeOver
	case r != nil && !named && k.note.Opens && obs.Writable():
		return withdraw
	case named && startedClosed && r.Server == obs.ServerUUID && (r.Switched() || k.o.Opens()),
		r == nil && startedClosed && k.note.Open && k.o.Opens():
		return reopen
	case named, !r.Switched(), r.Stage() == state.StageClosing, obs.Writable():
		return nothing
	case len(obs.Sources) == 0 && !obs.Shut && k.o.Manager.MayLack(obs.StartedAt): // the loop finds out whether it has crashed
		return nothing
	case r.Switch.GivenUp == "" && k.note.Followed != r.Switch.Begun && leftBehind(r.Switch, obs):
		return follow
	case slices.Contains(r.Switch.Acknowledge, k.o.Node) && obs.Source() != nil && !state.SameStart(k.note.Acknowledges.Time, obs.StartedAt):
		return acknowledge
	}
	return nothing
}

// leftBehind says that a server is the old primary, or replicates from that. One whose replication
// stands is moved once it runs.
func leftBehind(s *state.Switch, obs *state.Observation) bool {
	src := obs.Source()
	if src == nil {
		return len(obs.Sources) == 0 && obs.ServerUUID == s.FromServer
	}
	return src.UUID == s.FromServer && src.AutoPosition && src.Applier.Running == state.ThreadRunning && src.Receiver.Running != state.ThreadStopped
}

// wait tells what keeps a task from being done.
func (k *Keeper) wait(t task, r *state.PrimaryRecord, open bool, err error) {
	var c state.Condition
	rival, kept := errors.AsType[rivalError](err)
	switch {
	case kept:
		c, err = state.Condition{ID: state.KeptClosed, Node: string(rival)}, nil
	case t == reopen:
		c.ID = state.Unopened
	case t == giveUp, t == takeOver:
		if c = r.Switch.Condition(); open && err != nil && !errors.Is(err, watchdog.ErrNoQuorum) {
			c.Object = k.o.Node
		}
	default: // the loop names a replica that is left behind
		k.waits.Store(nil)
		return
	}
	if err != nil {
		c.Quoted = state.Short(err.Error())
	}
	k.waits.Store(&c)
}

// Move implements watchdog.Party.
func (k *Keeper) Move(ctx context.Context) (opened time.Duration, err error) {
	asked := time.Now()
	err = k.inTurn(ctx, func(ctx context.Context) error {
		at, err := k.move(context.WithoutCancel(ctx), true)
		if !at.IsZero() {
			opened = max(1, at.Sub(asked))
		}
		return err
	})
	return opened, err
}

// move does what is due by a majority's word and a look of this moment, and says when that has opened
// the server. prompted says that the old primary has just asked all nodes.
func (k *Keeper) move(ctx context.Context, prompted bool) (opened time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, partLimit)
	defer cancel()
	defer func() { k.acted = time.Now() }()
	unconfirmed := k.confirm(ctx)
	r, obs := k.record(), k.o.Server.Observe(ctx)
	t := k.due(r, &obs)
	switch {
	case t == nothing:
	case unconfirmed != nil && r != nil: // without a record nobody can have taken its place
		err = unconfirmed
	case t == giveUp:
		if err = k.giveUp(ctx, r, "it was cut off: the sidecar of "+k.o.Node+" was restarted, or no majority answered"); err == nil {
			return k.move(ctx, prompted)
		}
	case t == takeOver:
		opened, err = k.takeOver(ctx, r, &obs, prompted)
	case t == reopen:
		if err = k.unrivalled(ctx); err == nil {
			err = k.reopen(ctx, r, &obs)
		}
	case t == withdraw:
		err = k.withdraw(ctx)
	case t == follow:
		defer k.hold()()
		err = k.follow(ctx, r, obs.StartedAt)
	case t == acknowledge:
		err = k.acknowledge(ctx, &obs)
	}
	if err == nil {
		t = nothing
	}
	k.wait(t, r, obs.Writable() || !opened.IsZero(), err)
	return opened, err
}

func (k *Keeper) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	return k.o.Group.Confirm(ctx)
}

// advance has the group record the next stage of r's switch, for a node's server.
func (k *Keeper) advance(ctx context.Context, r *state.PrimaryRecord, node, server string, s state.Switch) error {
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	return k.o.Group.Advance(ctx, r.Epoch, state.PrimaryRecord{Node: node, Server: server, Switch: &s})
}

// giveUp has the old primary stay. Where the next one was proposed, the group takes one of the two.
func (k *Keeper) giveUp(ctx context.Context, r *state.PrimaryRecord, why string) error {
	s := *r.Switch
	s.Stage, s.GivenUp = state.StageOpening, state.Short(why)
	if err := k.advance(ctx, r, r.Node, r.Server, s); !errors.Is(err, watchdog.ErrChanged) || k.record().Epoch == r.Epoch {
		return err
	}
	return nil
}

const (
	// awaitLimit is how long the next primary may take for what is left once writes rest.
	awaitLimit = 5 * time.Second
	// attachLimit is how long it waits for replicas that acknowledge. Then its commits do.
	attachLimit = 5 * time.Second
	lookPace    = 10 * time.Millisecond
)

// takeOver opens the server that a switch has named, and ends the switch.
func (k *Keeper) takeOver(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation, prompted bool) (opened time.Time, err error) {
	s := *r.Switch
	if obs.ServerUUID != r.Server {
		return opened, fmt.Errorf("this server is not the one that the switch has named: `resilver accept --role-only %s` names the primary once it is open", quote.Shell(s.From))
	}
	if !obs.Writable() && !prompted {
		if err := k.unrivalled(ctx); err != nil {
			return opened, err
		}
	}
	if opened, err = k.open(ctx, r, obs); err == nil {
		err = k.o.Server.RunEvents(ctx, s.Events, true)
	}
	if err != nil {
		return opened, err
	}
	k.startAsConfigured()
	s.Stage, s.Position, s.Events = state.StageDone, "", nil
	if err = k.advance(ctx, r, r.Node, r.Server, s); err == nil {
		n := k.note
		n.Open, n.Held, n.Sourced, n.Async, n.Opens = true, false, false, s.SemiSync == nil, false
		k.keep(n)
	}
	k.o.Look()
	return opened, err
}

// opens notes that the server is about to be opened in a switch.
func (k *Keeper) opens() {
	n := k.note
	n.Opens = true
	k.keep(n)
}

// withdraw closes it again. The loop would take it for one that is being promoted.
func (k *Keeper) withdraw(ctx context.Context) error {
	closed, err := k.o.Server.Resign(ctx)
	if err != nil {
		return fmt.Errorf("close this server, as an operator has named another primary: %w", err)
	}
	closed.Release(ctx)
	k.keep(Note{})
	k.o.Look()
	return nil
}

// open is all of takeOver that load balancers wait for; it says since when writers do not.
func (k *Keeper) open(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (opened time.Time, err error) {
	defer k.hold()()
	if !obs.Writable() {
		k.opens()
		if err := k.ready(ctx, r.Switch, obs); err != nil {
			return opened, err
		}
		if k.record().Epoch != r.Epoch { // that may have taken a while
			return opened, watchdog.ErrChanged
		}
		if err := k.o.Server.OpenToWriters(ctx, r.Switch.SemiSync); err != nil {
			return opened, err
		}
		opened = time.Now()
	}
	k.o.Failpoint("switch-opened")
	if len(obs.Sources) > 0 {
		err = k.o.Server.ResetSource(ctx)
	}
	return opened, err
}

// ready has the server stand where the old primary stood, with replicas that acknowledge.
func (k *Keeper) ready(ctx context.Context, s *state.Switch, obs *state.Observation) error {
	// It had all that, unless its machine has crashed since.
	if err := k.o.Server.Await(ctx, s.Position, awaitLimit); err != nil {
		return fmt.Errorf("wait for all that %s had: %w; where that does not come, promote %[1]s by hand, and `resilver accept --role-only %[3]s`", s.From, err, quote.Shell(s.From))
	}
	if len(obs.Sources) > 0 {
		if err := k.o.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	k.o.Failpoint("switch-stopped")
	if s.SemiSync != nil {
		_ = retry.Until(ctx, attachLimit, lookPace, func() (bool, error) {
			now := k.o.Server.Observe(ctx)
			return !now.Reachable || now.SemiSync.Clients >= s.Wants(), nil
		})
	}
	return nil
}

// reopen opens a primary that was started closed; r is nil before the group has a record.
func (k *Keeper) reopen(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	defer k.hold()()
	if len(obs.Sources) > 0 { // it was left, and has started with the server
		if err := k.o.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	var semiSync map[string]string
	n := k.note
	if r.Stage() != "" && !n.Async {
		semiSync = r.Switch.SemiSync
	}
	if !obs.Writable() && !obs.Shut {
		n.Reopened = state.StampOf(obs.StartedAt)
		k.keep(n)
	}
	if err := k.o.Server.OpenToWriters(ctx, semiSync); err != nil {
		return err
	}
	k.o.Confirmed(obs.StartedAt)
	k.o.Logger.Info("opened the primary to writers")
	return nil
}

// errRival is that of every rivalError.
var errRival = errors.New("another server may have been promoted")

// rivalError names a node whose server somebody has opened.
type rivalError string

func (e rivalError) Error() string {
	c := state.Condition{ID: state.KeptClosed, Node: string(e)}
	return c.Words() + ": " + c.Cure()
}

func (rivalError) Unwrap() error { return errRival }

// askLimit is how long writers wait for a node that may be gone.
const askLimit = time.Second

// unrivalled asks the others whether a person or a tool has promoted one, of which the group does not
// know yet. One that was the primary before, and has just stayed open, is closed once this one serves.
func (k *Keeper) unrivalled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	v, group := k.o.View(), k.o.Group.State()
	others := v.Which(func(name string, n state.NodeView) bool { return name != k.o.Node && n.Alive })
	said := each(others, func(name string) (watchdog.PeerState, error) { return k.o.Peers.State(ctx, name) })
	for _, name := range others {
		obs, report := said[name].is.Observation, said[name].is.Report
		free := len(obs.Sources) == 0 || obs.Source() != nil && obs.Source().Halted()
		rival := free && (obs.Opened && (report.Promoted || !slices.Contains(group.Former, obs.ServerUUID)) || obs.Writable() && group.Primary == nil)
		if heard := v.Nodes[name]; rival || !obs.Reachable && heard.Writable && heard.Promoted {
			return rivalError(name)
		}
	}
	return nil
}

// Open opens this node's server as the primary on an operator's word, which may stand in for that
// of a majority.
func (k *Keeper) Open(ctx context.Context, noMajority bool) error {
	return k.inTurn(ctx, func(ctx context.Context) error {
		defer func() { k.acted = time.Now() }()
		unconfirmed := k.confirm(ctx)
		r, obs := k.record(), k.o.Server.Observe(ctx)
		no := func(format string, args ...any) error {
			return &watchdog.Refusal{Guard: "primary", Reason: fmt.Sprintf(format, args...)}
		}
		switch {
		case r != nil && r.Node != k.o.Node && unconfirmed != nil:
			return no("the primary was %s when a majority last agreed; where most nodes are lost for good, promote this one by hand (docs/failover.md), "+
				"and name them in `resilver node remove NODE... --majority-lost`", r.Node)
		case r != nil && r.Node != k.o.Node:
			return no("the primary is %s: `resilver switch %s` makes this node that", r.Node, quote.Shell(k.o.Node))
		case !obs.Reachable:
			return no("mysqld does not answer: start it")
		case len(obs.Sources) > 0 && !k.note.Sourced && !r.Switching():
			return no("this server has a source: where it is to be the primary, `STOP REPLICA; RESET REPLICA ALL` there")
		case unconfirmed != nil && !noMajority:
			return no("no majority of the sidecars says who the primary is: start those that are silent; where you know that no other node was promoted, `resilver open --no-majority`")
		case r.Stage() == state.StageClosing:
			return no("%s, and only a majority knows how that has ended: start the sidecars that are silent, or name those that are lost in `resilver node remove NODE... --majority-lost`", r.Switch.Condition().Words())
		}
		if err := k.unrivalled(ctx); err != nil {
			return no("%v", err)
		}
		if r.Stage() == state.StageOpening {
			k.o.Confirmed(obs.StartedAt)
			_, err := k.open(ctx, r, &obs)
			return err
		}
		return k.reopen(ctx, r, &obs)
	})
}

// follow has the server that was started then replicate from the primary that a switch has made.
func (k *Keeper) follow(ctx context.Context, r *state.PrimaryRecord, started time.Time) error {
	if slices.Contains(r.Switch.Acknowledge, k.o.Node) {
		if _, err := k.o.Server.Acknowledge(ctx); err != nil {
			return err
		}
	}
	k.o.Failpoint("switch-follows")
	if err := k.o.Follower.Follow(ctx, r.Node); err != nil {
		return fmt.Errorf("follow %s: %w", r.Node, err)
	}
	k.keep(Note{Followed: r.Switch.Begun, Acknowledges: state.StampOf(started)})
	// The loop would take a receiver that connects for a fault.
	return retry.Until(ctx, attachLimit, lookPace, func() (bool, error) {
		obs := k.o.Server.Observe(ctx)
		if src := obs.Source(); src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == r.Server {
			return true, nil
		}
		return !obs.Reachable, fmt.Errorf("it does not replicate from %s yet: `resilver status` says why", r.Node)
	})
}

// acknowledge gives a replica the side of semi-sync back that a switch has given it, whatever its
// option file says.
func (k *Keeper) acknowledge(ctx context.Context, obs *state.Observation) error {
	anew, err := k.o.Server.Acknowledge(ctx)
	if err == nil && anew && obs.Source().Receiver.Running != state.ThreadStopped {
		defer k.hold()()
		err = k.o.Server.Reconnect(ctx)
	}
	if n := k.note; err == nil {
		n.Acknowledges = state.StampOf(obs.StartedAt)
		k.keep(n)
	}
	return err
}

// answer is a node's.
type answer[T any] struct {
	is  T
	err error
}

// each asks nodes side by side.
func each[T any](nodes []string, ask func(node string) (T, error)) map[string]answer[T] {
	answers := make([]answer[T], len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() { answers[i].is, answers[i].err = ask(node) })
	}
	all.Wait()
	out := map[string]answer[T]{}
	for i, node := range nodes {
		out[node] = answers[i]
	}
	return out
}
