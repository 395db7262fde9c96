package gossip

import (
	"encoding/json"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate is what memberlist calls. Members' events and conflicts come under
// its lock: nothing here may call memberlist back, or wait.
type delegate struct{ g *Gossip }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
)

// NodeMeta was measured in New.
func (d delegate) NodeMeta(limit int) []byte {
	if len(d.g.meta) > limit {
		return nil
	}
	return d.g.meta
}

// NotifyMsg takes a broadcast report and passes it on if it is news.
func (d delegate) NotifyMsg(b []byte) {
	var s reportMessage
	if err := json.Unmarshal(b, &s); err != nil { // copies what it keeps
		d.g.metrics.reports.WithLabelValues("malformed").Inc()
		return
	}
	if d.g.mergeReport(s, time.Now()) != reportAccepted {
		return
	}
	if again, err := s.encode(); err == nil {
		d.g.queueBroadcast(s.Report.Node, again)
	}
}

// GetBroadcasts hands memberlist what fits into its next packet.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

// LocalState is every report known here.
func (d delegate) LocalState(bool) []byte {
	b, err := d.g.reports.encodeAll(time.Now())
	if err != nil {
		d.g.log.Error("cannot encode health reports", "err", err)
		return nil
	}
	return b
}

// MergeRemoteState takes every report known there.
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	if len(b) == 0 {
		return
	}
	var all []reportMessage
	if err := json.Unmarshal(b, &all); err != nil {
		d.g.metrics.reports.WithLabelValues("malformed").Inc()
		return
	}
	now := time.Now()
	for _, s := range all {
		d.g.mergeReport(s, now)
	}
}

func (d delegate) NotifyJoin(n *memberlist.Node)   { d.g.updateMember(n, true) }
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.updateMember(n, true) }
func (d delegate) NotifyLeave(n *memberlist.Node)  { d.g.updateMember(n, false) }

// NotifyConflict hears of two members of one name.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	if existing.Name == d.g.opts.Name {
		d.g.recordNameConflict(other.Address())
	}
}

// reportBroadcast is a report in memberlist's queue: one of a node replaces the one
// before it.
type reportBroadcast struct {
	node string
	msg  []byte
}

var _ memberlist.NamedBroadcast = (*reportBroadcast)(nil)

func (b *reportBroadcast) Name() string    { return b.node }
func (b *reportBroadcast) Message() []byte { return b.msg }
func (b *reportBroadcast) Finished()       {}
func (b *reportBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*reportBroadcast)
	return ok && o.node == b.node
}
