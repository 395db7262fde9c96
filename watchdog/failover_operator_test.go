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

// step is a failure or an operator's action on one server.
type step struct {
	action string // dies, returns, promoted, detached, moved; silent and heard stop and start only the sidecar
	node   string
	to     string // the new source, for "moved"
}

func (e step) String() string { return strings.TrimSpace(e.node + " " + e.action + " " + e.to) }

// apply carries out a step. It returns false if the step is impossible in the current state.
func (s *failoverCluster) apply(e step) bool {
	n := s.node(e.node)
	if n.down != (e.action == "returns") {
		return false
	}
	switch e.action {
	case "dies":
		if n.down = true; s.hostsFail {
			n.sidecarDownSince = time.Now()
		}
	case "returns":
		n.down, n.writable, n.madeWritable, n.started = false, n.startsWritable, false, time.Now()
		n.threadsRunning = n.threadsRunning || n.aheadOfSource
		if !n.sidecarDownSince.IsZero() {
			n.sidecarDownSince, n.bootTime = time.Time{}, time.Now()
			n.startSidecar()
		}
		if n.writable && n.source == "" { // clients that bypass the load balancer
			n.write()
		}
	case "silent":
		if !n.sidecarDownSince.IsZero() {
			return false
		}
		n.sidecarDownSince = time.Now()
	case "heard":
		if n.sidecarDownSince.IsZero() {
			return false
		}
		n.sidecarDownSince = time.Time{}
		n.startSidecar()
	case "promoted":
		if n.writable || n.source == "" {
			return false
		}
		n.source, n.writable, n.madeWritable = "", true, true
	case "detached":
		if n.writable || n.source == "" {
			return false
		}
		n.source = ""
	case "moved":
		if to := s.node(e.to); n.writable || to.down || e.to == n.node(e.to).source || n.source == e.to || n.source == "" || to.source == n.name {
			return false
		}
		n.source, n.threadsRunning, n.aheadOfSource = e.to, true, false
	}
	return true
}

// isConverged reports whether the recorded primary is the only writable server, and all others replicate from it.
func (s *failoverCluster) isConverged() bool {
	if s.record == nil || !s.quorum() {
		return false
	}
	for _, n := range s.nodes {
		if n.name == s.record.Node {
			if n.down || !n.writable || n.uuid != s.record.ServerUUID || n.source != "" {
				return false
			}
			continue
		}
		if n.down || n.writable || !n.threadsRunning || n.aheadOfSource || !s.reachesPrimary(n) {
			return false
		}
	}
	return true
}

// reachesPrimary reports whether n's chain of sources ends at the recorded primary.
func (s *failoverCluster) reachesPrimary(n *failoverNode) bool {
	for range s.nodes {
		if n = s.node(n.source); n == nil {
			return false
		} else if n.name == s.record.Node {
			return true
		}
	}
	return false
}

// lostTransactions returns the client transactions that are neither on the primary nor in an archive.
func (s *failoverCluster) lostTransactions() string {
	var out []string
	for id, last := range s.written {
		if has := max(s.node(s.record.Node).executed[id], s.archived[id]); has < last {
			out = append(out, fmt.Sprintf("%s:%d-%d", id, has+1, last))
		}
	}
	return strings.Join(out, ",")
}

var commandPattern = regexp.MustCompile("(?:run on db[0-9]: |`)([^`;]+)`?(?: on (db[0-9]))?|start (db[0-9])|(promote) a replica manually")

// statusHint is a hint from `resilver status`, and the node that it is about.
type statusHint struct{ text, node string }

// statusHints returns the hints that `resilver status` shows now.
func (s *failoverCluster) statusHints() (out []statusHint) {
	for _, n := range s.nodes {
		if !n.sidecarDownSince.IsZero() {
			continue
		}
		if w := state.WritesOf(n.View(), n.State().ClusterRecord(n.name), failoverClusterPolicy.MaxReportAge); len(out) == 0 && w.Hint != "" {
			out = append(out, statusHint{w.Hint, strings.Fields(w.Reason)[0]})
		}
	}
	for _, n := range s.nodes {
		if r := n.reports[n.name]; n.sidecarDownSince.IsZero() && r.Describe().Hint != "" {
			out = append(out, statusHint{r.Describe().Hint, n.name})
		}
	}
	return out
}

// followHint runs the first command in a hint that has an effect, and returns it. It returns "" if there is none.
func (s *failoverCluster) followHint(c statusHint) string {
	for _, m := range commandPattern.FindAllStringSubmatch(c.text, -1) {
		there := c.node
		if m[2] != "" {
			there = m[2]
		}
		if m[3] != "" {
			if n := s.node(m[3]); n != nil && n.down {
				s.apply(step{action: "returns", node: n.name})
				return "start " + n.name
			}
			continue
		}
		if m[4] != "" {
			return s.failover()
		}
		did, instead := s.runCommand(m[1], s.node(there))
		if did {
			return strings.TrimSuffix(m[1]+" on "+there, " on the")
		}
		if instead != "" { // the refusal's own hint
			return s.followHint(statusHint{instead, there})
		}
	}
	return ""
}

// runCommand simulates an operator's command on n. If the command is refused, instead is the refusal's hint.
func (s *failoverCluster) runCommand(command string, n *failoverNode) (did bool, instead string) {
	words := strings.Fields(command)
	switch {
	case n == nil && !strings.Contains(command, "accept") || n != nil && n.down:
		return false, ""
	case strings.HasSuffix(command, "read_only=ON"):
		n.writable, n.madeWritable = false, false
	case strings.HasSuffix(command, "read_only=OFF"), command == "resilver open":
		n.writable, n.madeWritable = true, true
	case strings.HasPrefix(command, "STOP REPLICA"), strings.HasPrefix(command, "RESET REPLICA ALL"):
		n.source = ""
	case strings.HasPrefix(command, "resilver accept --role-only"):
		named := s.node(strings.Trim(words[3], ","))
		v := s.view(s.nodes[0].name)
		if named == nil || state.CheckAcceptable(v, named.name, failoverClusterPolicy.MaxReportAge) != nil {
			return false, ""
		}
		s.recordPrimary(&state.PrimaryRecord{Node: named.name, ServerUUID: named.uuid, By: "ann"}, v.OtherWriterUUIDs(named.name, failoverClusterPolicy.MaxReportAge))
	case command == "resilver rejoin":
		return n.rejoin()
	default:
		return false, ""
	}
	return true, ""
}

// rejoin simulates `resilver rejoin`.
func (n *failoverNode) rejoin() (did bool, instead string) {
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

// failover simulates an external tool that promotes the most advanced replica and repoints the others.
func (s *failoverCluster) failover() string {
	var next *failoverNode
	for _, n := range s.nodes {
		if !n.down && !n.writable && (next == nil || len(n.missingOn(next)) > len(next.missingOn(n))) {
			next = n
		}
	}
	if next == nil {
		return ""
	}
	next.source, next.writable, next.madeWritable = "", true, true
	for _, n := range s.nodes {
		if n != next && !n.down && !n.writable && n.source != "" {
			n.source, n.threadsRunning, n.aheadOfSource = next.name, true, false
		}
	}
	return "failover to " + next.name
}
