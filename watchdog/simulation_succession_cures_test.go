package watchdog

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// step is what somebody does to a server, or what happens to it.
type step struct {
	what string // dies | returns | promoted | detached | moved | silent | heard: its sidecar alone
	node string
	to   string // whom it follows then
}

func (e step) String() string { return strings.TrimSpace(e.node + " " + e.what + " " + e.to) }

// do says whether it could be.
func (s *succession) do(e step) bool {
	n := s.node(e.node)
	if n.down != (e.what == "returns") {
		return false
	}
	switch e.what {
	case "dies":
		if n.down = true; s.machines {
			n.gone = time.Now()
		}
	case "returns":
		n.down, n.open, n.opened, n.started = false, n.starts, false, time.Now()
		n.runs = n.runs || n.ahead
		if !n.gone.IsZero() {
			n.gone, n.began = time.Time{}, time.Now()
			n.sidecar()
		}
		if n.open && n.source == "" { // by clients that go by no load balancer
			n.write()
		}
	case "silent":
		if !n.gone.IsZero() {
			return false
		}
		n.gone = time.Now()
	case "heard":
		if n.gone.IsZero() {
			return false
		}
		n.gone = time.Time{}
		n.sidecar()
	case "promoted":
		if n.open || n.source == "" {
			return false
		}
		n.source, n.open, n.opened = "", true, true
	case "detached":
		if n.open || n.source == "" {
			return false
		}
		n.source = ""
	case "moved":
		if to := s.node(e.to); n.open || to.down || e.to == n.node(e.to).source || n.source == e.to || n.source == "" || to.source == n.name {
			return false
		}
		n.source, n.runs, n.ahead = e.to, true, false
	}
	return true
}

// whole: one open primary, which is on record, and which all others follow.
func (s *succession) whole() bool {
	if s.record == nil || !s.quorum() {
		return false
	}
	for _, n := range s.nodes {
		if n.name == s.record.Node {
			if n.down || !n.open || n.id != s.record.ServerUUID || n.source != "" {
				return false
			}
			continue
		}
		if n.down || n.open || !n.runs || n.ahead || !s.leads(n) {
			return false
		}
	}
	return true
}

// leads says that n's sources end at the primary on record.
func (s *succession) leads(n *heirServer) bool {
	for range s.nodes {
		if n = s.node(n.source); n == nil {
			return false
		} else if n.name == s.record.Node {
			return true
		}
	}
	return false
}

// lost are transactions of clients that were sent to the primary, and that nobody has any more.
func (s *succession) lost() string {
	var out []string
	for id, last := range s.written {
		if has := max(s.node(s.record.Node).set[id], s.archived[id]); has < last {
			out = append(out, fmt.Sprintf("%s:%d-%d", id, has+1, last))
		}
	}
	return strings.Join(out, ",")
}

var commandIn = regexp.MustCompile("(?:run on db[0-9]: |`)([^`;]+)`?(?: on (db[0-9]))?|start (db[0-9])|(promote) a replica manually")

// sentence is one that status shows, and the node that "there" means.
type sentence struct{ text, there string }

// sentences are what ends the present state, by what status shows.
func (s *succession) sentences() (out []sentence) {
	for _, n := range s.nodes {
		if !n.gone.IsZero() {
			continue
		}
		if w := state.WritesOf(n.View(), n.State().ClusterRecord(n.name), successionPolicy.MaxReportAge); len(out) == 0 && w.Hint != "" {
			out = append(out, sentence{w.Hint, strings.Fields(w.Reason)[0]})
		}
	}
	for _, n := range s.nodes {
		if r := n.reports[n.name]; n.gone.IsZero() && r.Describe().Hint != "" {
			out = append(out, sentence{r.Describe().Hint, n.name})
		}
	}
	return out
}

// obey runs the first command of a sentence that does something, and says which.
func (s *succession) obey(c sentence) string {
	for _, m := range commandIn.FindAllStringSubmatch(c.text, -1) {
		there := c.there
		if m[2] != "" {
			there = m[2]
		}
		if m[3] != "" {
			if n := s.node(m[3]); n != nil && n.down {
				s.do(step{what: "returns", node: n.name})
				return "start " + n.name
			}
			continue
		}
		if m[4] != "" {
			return s.failover()
		}
		did, instead := s.run(m[1], s.node(there))
		if did {
			return strings.TrimSuffix(m[1]+" on "+there, " on the")
		}
		if instead != "" { // what the refusal names
			return s.obey(sentence{instead, there})
		}
	}
	return ""
}

// run is a command that an operator types; instead is what ends its refusal.
func (s *succession) run(command string, n *heirServer) (did bool, instead string) {
	words := strings.Fields(command)
	switch {
	case n == nil && !strings.Contains(command, "accept") || n != nil && n.down:
		return false, ""
	case strings.HasSuffix(command, "read_only=ON"):
		n.open, n.opened = false, false
	case strings.HasSuffix(command, "read_only=OFF"), command == "resilver open":
		n.open, n.opened = true, true
	case strings.HasPrefix(command, "STOP REPLICA"), strings.HasPrefix(command, "RESET REPLICA ALL"):
		n.source = ""
	case strings.HasPrefix(command, "resilver accept --role-only"):
		named := s.node(strings.Trim(words[3], ","))
		v := s.view(s.nodes[0].name)
		if named == nil || state.CheckAcceptable(v, named.name, successionPolicy.MaxReportAge) != nil {
			return false, ""
		}
		s.appoint(&state.PrimaryRecord{Node: named.name, ServerUUID: named.id, By: "ann"}, v.OtherWriterUUIDs(named.name, successionPolicy.MaxReportAge))
	case command == "resilver rejoin":
		return n.rejoin()
	default:
		return false, ""
	}
	return true, ""
}

// rejoin is what its sidecar does for `resilver rejoin`.
func (n *heirServer) rejoin() (did bool, instead string) {
	d, order := n.loop.Evaluate(n.t.Context(), policy.RebuildRequest{Manual: true, Rejoin: true, Archive: true})
	if !d.WouldAct {
		return false, model.Failing(d.Guards)[0].Hint
	}
	if d.Remedy == state.RemedyRepoint {
		return n.loop.Repoint(n.t.Context(), order) == nil, ""
	}
	_, err := n.Begin(n.t.Context(), order)
	return err == nil, ""
}

// failover is what a tool does: it promotes the fullest replica, and moves the others.
func (s *succession) failover() string {
	var next *heirServer
	for _, n := range s.nodes {
		if !n.down && !n.open && (next == nil || len(n.own(next)) > len(next.own(n))) {
			next = n
		}
	}
	if next == nil {
		return ""
	}
	next.source, next.open, next.opened = "", true, true
	for _, n := range s.nodes {
		if n != next && !n.down && !n.open && n.source != "" {
			n.source, n.runs, n.ahead = next.name, true, false
		}
	}
	return "failover to " + next.name
}
