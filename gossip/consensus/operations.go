package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// operations are what a command can ask for; serial is its number.
var operations = map[op]func(s *ledger, serial uint64, c command) answer{
	opInit: (*ledger).init, opAcquire: (*ledger).acquire, opRenew: (*ledger).renew, opEnter: (*ledger).enter,
	opRelease: (*ledger).release, opExpire: (*ledger).expire, opOverdue: (*ledger).overdue,
	opPause: (*ledger).pause, opResume: (*ledger).resume, opAck: (*ledger).ack, opAccept: (*ledger).accept, opRemove: (*ledger).remove,
	opPrimary: (*ledger).appoint, opSwitch: (*ledger).advance, opLose: (*ledger).lose, opConfigure: (*ledger).configure, opTick: (*ledger).tick,
	opCountLoss: (*ledger).countLoss, opAckLoss: (*ledger).ackLoss,
}

func (s *ledger) renew(serial uint64, c command) answer {
	if !s.holds(c) {
		return answer{Code: codeStale}
	}
	s.Lease.Renewed = serial
	return s.granted()
}

func (s *ledger) enter(serial uint64, c command) answer {
	if !s.holds(c) || state.Drill(s.Lease.Trigger) { // a drill never gets that far
		return answer{Code: codeStale}
	}
	if s.Lease.Phase != model.PhaseCritical {
		s.Lease.Phase, s.Lease.Renewed = model.PhaseCritical, serial
	}
	return s.granted()
}

// release ends the lease with its record. A late release, of a lease that
// expired or that an ack ended, completes the record that was made of it,
// and changes nothing else.
func (s *ledger) release(_ uint64, c command) answer {
	if c.Record == nil {
		return invalid("release without a record")
	}
	if !s.holds(c) {
		s.complete(c)
		return answer{Code: codeStale}
	}
	node, critical, trigger := s.Lease.Holder, s.Lease.Phase == model.PhaseCritical, s.Lease.Trigger
	well := c.Record.Outcome == model.Healed || c.Record.Untouched // the old server is open again
	if s.Lease.Overdue && well && s.OpenFor == s.Lease.work() {
		s.Breaker, s.OpenFor = model.Breaker{}, work{}
	}
	s.end(*c.Record)
	rec := c.Record
	if state.Drill(trigger) {
		return answer{Code: codeOK}
	}
	switch {
	case trigger == state.TriggerRollback && rec.Outcome == model.RolledBack:
		// Else the next rebuild would undo the rollback at once.
		s.open(fmt.Sprintf("%s was rolled back by an operator: %s", node, cut(rec.Error)))
	case trigger == state.TriggerRollback && rec.Outcome == model.Failed && critical:
		s.open(fmt.Sprintf("the rollback of %s failed: %s", node, cut(rec.Error)))
	case rec.Outcome == model.RolledBack:
		s.open(fmt.Sprintf("the rebuild of %s was rolled back: %s", node, cut(rec.Error)))
	case rec.Outcome == model.Failed && critical && !rec.Untouched:
		s.open(fmt.Sprintf("%s is unhealthy after its rebuild: %s", node, cut(rec.Error)))
	}
	s.openAfterFailures(node)
	return answer{Code: codeOK}
}

// complete has the holder of a lease that ended without it tell how its rebuild
// went, and that of a copy which waited why it was given up.
func (s *ledger) complete(c command) {
	unheard := func(r model.Record) bool {
		return r.Token == c.Token && r.Node == c.Node &&
			(r.CopyWaits || len(r.Steps) == 0 && (r.Outcome == model.Failed || r.Expired))
	}
	if c.Token == 0 || !slices.ContainsFunc(s.History, unheard) {
		return
	}
	rec := s.amend(c.Token, *c.Record)
	if rec.Outcome == model.Healed {
		s.Count(rec, s.Clock)
	}
	s.GiveBack(rec)
}

func (s *ledger) openAfterFailures(node string) {
	if n := s.Nodes[node].Fails; n >= failuresInRow && s.lastFailed(node) {
		s.open(fmt.Sprintf("%d rebuilds of %s failed in a row", n, node))
	}
}

// lastFailed says that the newest ended record of the node is a failure.
func (s *ledger) lastFailed(node string) bool {
	for _, r := range s.History {
		if r.Node == node && r.Outcome != "" && r.Attempt() {
			return r.Outcome == model.Failed || r.Outcome == model.RolledBack
		}
	}
	return false
}

// lost is said of a rebuild whose lease expired, until its holder is back.
const lost = "its lease expired: the node, or its network, was away"

// expire ends a lease that was not renewed since the leader saw Renewed; without a token,
// those that were granted before the group was formed anew.
func (s *ledger) expire(_ uint64, c command) answer {
	return s.lapse(c, model.Record{Outcome: model.Cancelled, Error: lost, Expired: true})
}

func (s *ledger) lapse(c command, rec model.Record) answer {
	g := s.Lease
	if c.Token == 0 && s.Founded != 0 && s.Founded == c.Renewed {
		s.Founded = 0
		return answer{Code: codeOK}
	}
	if g == nil || g.Token != c.Token || g.Renewed != c.Renewed || g.Phase != model.PhaseCopying {
		return answer{Code: codeStale}
	}
	s.end(rec)
	if !state.Drill(g.Trigger) {
		s.openAfterFailures(g.Holder)
	}
	return answer{Code: codeOK}
}

// overdue opens the breaker over a lease that is critical for too long. The
// lease stays until an operator has looked at the node.
func (s *ledger) overdue(_ uint64, c command) answer {
	g := s.Lease
	if g == nil || g.Token != c.Token || g.Renewed != c.Renewed || g.Phase != model.PhaseCritical {
		return answer{Code: codeStale}
	}
	if g.Overdue = true; !s.Breaker.Open {
		s.OpenFor = g.work()
	}
	s.open(g.work().overdue())
	return answer{Code: codeOK}
}

func (w work) overdue() string {
	return fmt.Sprintf("%s has not left its critical phase: rebuild %s", w.Node, w.ID)
}

func (s *ledger) pause(_ uint64, c command) answer {
	if c.Pause == nil {
		return invalid("pause request is empty")
	}
	p := *c.Pause
	p.By, p.Reason, p.Node = cut(p.By), cut(p.Reason), cut(p.Node)
	if c.TTL != 0 { // the asker's clock need not be the leader's
		p.Until = shifted(s.stamp(), c.TTL.Milliseconds())
	}
	if i := slices.IndexFunc(s.Pauses, p.Same); i >= 0 {
		p = slices.MinFunc([]model.Pause{p, s.Pauses[i]}, longestFirst)
	}
	s.Pauses = slices.DeleteFunc(s.Pauses, func(old model.Pause) bool { return p.Same(old) || ended(old, s.Clock) })
	if len(s.Pauses) >= maxPauses {
		return refused("paused", fmt.Sprintf("there are %d pauses already", len(s.Pauses)))
	}
	s.Pauses = append(s.Pauses, p)
	return answer{Code: codeOK}
}

func ended(p model.Pause, now int64) bool { return !p.Until.IsZero() && p.Until.UnixMilli() <= now }

// longestFirst orders pauses by their ends.
func longestFirst(a, b model.Pause) int {
	end := func(p model.Pause) int64 {
		if p.Until.IsZero() {
			return math.MaxInt64
		}
		return p.Until.UnixMilli()
	}
	return cmp.Compare(end(b), end(a))
}

func (s *ledger) resume(_ uint64, c command) answer {
	s.Pauses = slices.DeleteFunc(s.Pauses, func(p model.Pause) bool { return p.Node == cut(c.ID) })
	return answer{Code: codeOK}
}

// ack closes the breaker, forgets which errors came back, and ends a critical
// lease that is overdue. One that is not overdue may have a living holder
// between stop and verify: it stays.
func (s *ledger) ack(_ uint64, c command) answer {
	s.Breaker, s.OpenFor = model.Breaker{}, work{}
	for name, l := range s.Nodes {
		l.Healed = nil
		s.Nodes[name] = l
	}
	if g := s.Lease; g != nil && g.Phase == model.PhaseCritical && g.Overdue {
		s.end(model.Record{Outcome: model.Failed, Error: "ended by the ack of " + cut(c.Reason)})
	}
	return answer{Code: codeOK}
}

// accept keeps the operator's decision whose data count.
func (s *ledger) accept(_ uint64, c command) answer {
	if c.ID == "" {
		return invalid("accept without a node")
	}
	s.Accepted = &model.Accepted{Node: cut(c.ID), By: cut(c.Reason), At: s.stamp()}
	return answer{Code: codeOK}
}
