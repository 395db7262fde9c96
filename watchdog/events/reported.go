package events

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Known is what was told last, so that only changes are told. It is kept from one
// process to the next.
type Known struct {
	Nodes    map[string]*Track `json:"nodes"`
	Primary  Track             `json:"primary"`
	Touch    Track             `json:"touch"` // of this node with its group
	Cluster  string            `json:"cluster"`
	Applied  uint64            `json:"applied"` // of raft's log, when it was last told of
	Breaker  model.Breaker     `json:"breaker"`
	Pauses   []model.Pause     `json:"pauses"`
	Accepted *model.Accepted   `json:"accepted,omitempty"`
	Restarts Restarts          `json:"restarts"`
	// Switched is the last switch that was told, and Programs when each node's own has run last.
	Switched uint64                 `json:"switched,omitempty"`
	Programs map[string]state.Stamp `json:"programs,omitempty"`
}

// Restarts are those of this sidecar in the last while, so that one that dies again
// and again does not fill the story.
type Restarts struct {
	Since state.Stamp `json:"since"`
	Times int         `json:"times"`
}

// Restarted returns the line of a start after a gap, in which this node saw nothing.
func (k *Known) Restarted(node string, gap time.Duration, now time.Time) []model.Event {
	r := &k.Restarts
	if now.Sub(r.Since.Time) >= reminder {
		*r = Restarts{Since: state.StampOf(now)}
	}
	r.Times++
	e := model.Event{Time: state.StampOf(now), Node: node, Kind: model.EventSidecar,
		Text: "sidecar restarted; events may be missing for up to " + state.Took(gap.Round(time.Second))}
	switch {
	case r.Times > tooMany:
		return nil
	case r.Times == tooMany:
		e.Text = "sidecar keeps restarting: check its log"
	}
	return []model.Event{e}
}

// Seen is the cluster as this node sees it now.
type Seen struct {
	View  state.View
	Lease model.LeaseState
	Fresh time.Duration // how old a report may be
}

// Compare returns what has changed since it was last asked, by node. It reads no
// clock and asks nobody.
func (k *Known) Compare(s Seen, now time.Time) []model.Event {
	var out []model.Event
	if k.Nodes == nil {
		k.Nodes = map[string]*Track{}
	}
	for name := range s.View.Nodes {
		if k.Nodes[name] == nil {
			k.Nodes[name] = &Track{}
		}
	}
	for name, t := range k.Nodes {
		if e, ok := t.node(name, s, now); ok {
			out = append(out, e)
		}
		if t.Is == "" && t.seen.is == "" && !s.has(name) {
			delete(k.Nodes, name) // it was gone before anything was known of it
		}
	}
	out = append(out, k.switched(s.Lease.Primary, now)...)
	out = append(out, k.programs(s.View, now)...)
	out = append(out, k.primary(s, now)...)
	out = append(out, k.touch(s, now)...)
	out = append(out, k.raft(s.Lease, now)...)
	slices.SortStableFunc(out, func(a, b model.Event) int { return strings.Compare(a.Node, b.Node) })
	return out
}

func (s *Seen) has(name string) bool { _, ok := s.View.Nodes[name]; return ok }

// nobody stands for a primary that is not known.
const nobody = "-"

// primary tells which node is the primary.
func (k *Known) primary(s Seen, now time.Time) []model.Event {
	who, why := primaryOf(s)
	hold := holds
	if who == nobody {
		hold = holdsSilent
	}
	c, tell := k.Primary.look(now, fact{is: who, interim: who == nobody}, hold)
	if !tell {
		return nil
	}
	e := model.Event{Time: state.StampOf(c.at), Kind: model.EventPrimary}
	switch {
	case c.now.is == unsteady:
		e.Text = "the primary keeps changing: " + c.often()
	case who == nobody:
		e.Text = "the primary is unknown, so rebuilds are suspended: " + why
	case slices.Contains([]string{"", nobody, unsteady}, c.was.Is):
		e.Node, e.Text = who, "is the primary"
	default:
		e.Node, e.Text = who, "is the primary now, replacing "+c.was.Is
	}
	return []model.Event{e}
}

// switched tells what a switch has come to, in the place of the change that the roles show.
func (k *Known) switched(r *state.PrimaryRecord, now time.Time) []model.Event {
	if r.Stage() != state.StageDone || r.Switch.Begun == k.Switched {
		return nil
	}
	k.Switched = r.Switch.Begun
	k.Primary.tell(now, r.Node, "", "")
	k.Primary.take(now, fact{is: r.Node})
	if r.FailedOver() != nil && r.Switch.GivenUp == "" { // the history tells it, also where this sidecar was away
		return nil
	}
	return []model.Event{{Time: state.StampOf(now), Node: r.Node, Kind: model.EventPrimary, Text: r.Switch.Outcome()}}
}

// programs tells what came of those of node.on_role.
func (k *Known) programs(v state.View, now time.Time) (out []model.Event) {
	for name, n := range v.Nodes {
		told := n.Told()
		c := cmp.Or(told.Get(state.OnRoleFailed), told.Get(state.OnRoleRan))
		if c.At.IsZero() || c.At.Equal(k.Programs[name].Time) {
			continue
		}
		if k.Programs == nil {
			k.Programs = map[string]state.Stamp{}
		}
		k.Programs[name] = c.At
		out = append(out, model.Event{Time: state.StampOf(now), Node: name, Kind: model.EventOnRole, Text: c.Detail(), Cure: c.CureOn(name)})
	}
	return out
}

// primaryOf is the primary that this node or another is judged by, or why there is none.
func primaryOf(s Seen) (who, why string) {
	own := state.RoleOf(s.View, s.View.Self, s.Fresh)
	if own.Primary != "" {
		return own.Primary, ""
	}
	for _, name := range slices.Sorted(maps.Keys(s.View.Nodes)) {
		if p := state.RoleOf(s.View, name, s.Fresh).Primary; p != "" {
			return p, ""
		}
	}
	return nobody, own.Why
}

// The states of this node's touch with its group.
const (
	inTouch = "in-touch"
	cutOff  = "cut-off"
)

func (k *Known) touch(s Seen, now time.Time) []model.Event {
	f, cut := fact{is: inTouch}, model.CutOffOf(s.View, s.Lease, now)
	if cut != nil {
		f.is = cutOff
	}
	c, tell := k.Touch.look(now, f, holds)
	if !tell || c.was.Is == "" && cut == nil {
		return nil
	}
	e := model.Event{Time: state.StampOf(c.at), Node: s.View.Self, Kind: model.EventQuorum}
	switch {
	case c.now.is == unsteady:
		e.Text = "its connection to the cluster is flapping: " + c.often()
	case cut != nil:
		e.Text = cut.String()
	default:
		e.Text = "reconnected to the cluster after " + state.Took(c.at.Sub(c.was.Since.Time))
	}
	return []model.Event{e}
}
