package notify

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	maxQueued = 100
	// maxAge is how late an event is still sent, as by a node that was down.
	maxAge = 24 * time.Hour
	// keepEvents is how long a sent event is remembered. It exceeds maxAge by more than any clock skew.
	keepEvents = 2 * maxAge

	resolveAfter = 30 * time.Second
	// A problem is flapping once it has returned flapRepeats times, each within flapWindow of its resolution. It is
	// then resolved only after flapResolveAfter.
	flapRepeats      = 2
	flapWindow       = time.Hour
	flapResolveAfter = 30 * time.Minute
)

// outbox decides which messages are due, and holds them until they are delivered. It reads no clock and does no I/O.
// Its exported fields are saved, so that a restart neither repeats nor loses a message.
type outbox struct {
	// Since is when this node first had a webhook. Earlier events are not sent.
	Since state.Stamp `json:"since"`
	// Raised has the last message of each topic that was queued here or delivered anywhere.
	Raised map[string]model.NotificationMark `json:"raised"`
	// Delivered has the last message of each topic that some node has delivered.
	Delivered map[string]model.NotificationMark `json:"delivered"`
	Queue     []queued                          `json:"queue"`

	cluster, node string
	present       map[string]presence  // the problems that this node sees
	absentSince   map[string]time.Time // of reported problems that no node sees
	changed       bool                 // since it was saved
}

// queued is a message that no node is known to have delivered.
type queued struct {
	Topic    string                 `json:"topic"`
	Mark     model.NotificationMark `json:"mark"`
	Message  Message                `json:"message"`
	Attempts int                    `json:"attempts"`
}

// presence is how long a problem has lasted.
type presence struct {
	since time.Time
	// sameSince is when [Problem.After] last changed, so that the restart of a lagging replica is not reported at once.
	sameSince time.Time
	after     time.Duration
}

// prepare initializes an outbox that is new or was loaded from disk. It drops queued messages that are older than
// maxAge.
func (o *outbox) prepare(cluster, node string, now time.Time) {
	o.cluster, o.node = cluster, node
	o.present, o.absentSince = map[string]presence{}, map[string]time.Time{}
	if o.Since.IsZero() {
		o.Since = state.StampOf(now)
		o.changed = true
	}
	if o.Raised == nil {
		o.Raised = map[string]model.NotificationMark{}
	}
	if o.Delivered == nil {
		o.Delivered = map[string]model.NotificationMark{}
	}

	// The other nodes may no longer remember that they have delivered these.
	o.Queue = slices.DeleteFunc(o.Queue, func(q queued) bool { return now.Sub(q.Mark.At.Time) > maxAge })
}

// observe queues a message for each new event in the snapshot s. It also queues one for each problem that has lasted
// long enough, and for each reported problem that has been gone long enough. If the queue then exceeds maxQueued, it
// drops the oldest messages and returns them.
func (o *outbox) observe(s Snapshot, now time.Time) (dropped []queued) {
	if s.Status.Quorum { // otherwise the copy of the Raft state may be incomplete
		o.queueEvents(eventsOf(s.Raft), now)
	}

	problems := Problems(s)
	o.queueProblems(problems, now)
	o.queueResolutions(problems, s.Status.Quorum, now)

	if excess := len(o.Queue) - maxQueued; excess > 0 {
		dropped = slices.Clone(o.Queue[:excess])
		o.Queue = slices.Delete(o.Queue, 0, excess)
	}
	return dropped
}

// queueEvents queues a message for each event that has not been queued or delivered before. It skips events that are
// older than maxAge, or from before this node had a webhook. It also removes old events from o.Raised and o.Delivered,
// which remember what has been queued and delivered.
func (o *outbox) queueEvents(events []event, now time.Time) {
	for _, e := range events {
		_, known := o.Raised[e.key]
		if known || e.at.Before(o.Since.Time) || now.Sub(e.at) > maxAge {
			continue
		}
		m := Message{ID: e.key, Kind: e.kind, Status: StatusEvent, Severity: e.severity, Node: e.node, Text: e.text}
		o.add(e.key, model.NotificationMark{Sequence: 1, At: state.StampOf(e.at)}, m)
	}

	isExpired := func(topic string, mark model.NotificationMark) bool { return isMarkExpired(topic, mark, now) }
	maps.DeleteFunc(o.Raised, isExpired)
	maps.DeleteFunc(o.Delivered, isExpired)
}

// isMarkExpired reports whether mark, the record of the last message about a topic, is old enough to be forgotten. A
// topic is a one-time event or a lasting problem. Only the marks of events expire. The mark of a problem is kept,
// because the ID of the next message about it continues the mark's sequence number.
func isMarkExpired(topic string, mark model.NotificationMark, now time.Time) bool {
	_, isProblem := problemOf(topic)
	return !isProblem && now.Sub(mark.At.Time) > keepEvents
}

// problemOf parses a topic of the form "kind" or "kind:node" into the problem that it names; see [Problem.topic]. ok is
// false for the topic of an event, and for a kind of problem that only a newer release knows.
func problemOf(topic string) (p Problem, ok bool) {
	kind, node, _ := strings.Cut(topic, ":")
	_, ok = problemKinds[Kind(kind)]
	return Problem{Kind: Kind(kind), Node: node}, ok
}

// queueProblems queues a message for each problem that has lasted for the delay in its After field. It tracks the
// durations in o.present. If a problem's delay changes, the wait starts again. The total wait is still limited to the
// delay or afterTransient, whichever is longer. A problem is reported only once until it is resolved.
func (o *outbox) queueProblems(problems []Problem, now time.Time) {
	before := o.present
	o.present = map[string]presence{}
	for _, p := range problems {
		if p.Undecided {
			continue
		}

		seen, lasting := before[p.topic()]
		if !lasting {
			seen.since = now
		}
		if !lasting || seen.after != p.After {
			seen.sameSince, seen.after = now, p.After
		}
		o.present[p.topic()] = seen

		due := now.Sub(seen.sameSince) >= p.After || now.Sub(seen.since) >= max(p.After, afterTransient)
		if due && !o.Raised[p.topic()].Firing() {
			o.queueFiring(p, now)
		}
	}
}

// queueFiring queues the message that reports a problem, and notes in it if the problem is flapping.
func (o *outbox) queueFiring(p Problem, now time.Time) {
	last := o.Raised[p.topic()]
	mark := model.NotificationMark{Sequence: last.Sequence + 1, At: state.StampOf(now)}
	if last.Sequence > 0 && now.Sub(last.At.Time) < flapWindow {
		mark.Repeats = last.Repeats + 1
	}
	if mark.Repeats >= flapRepeats {
		p.Text += " This problem is flapping, and counts as resolved only after " + state.FormatDuration(flapResolveAfter) + " without it."
	}

	o.add(p.topic(), mark, Message{
		ID:       problemID(p.topic(), mark),
		Kind:     p.Kind,
		Status:   StatusFiring,
		Severity: problemKinds[p.Kind].severity,
		Node:     p.Node,
		Text:     p.Text,
	})
}

// queueResolutions queues a "resolved" message for each reported problem that has been absent for long enough. Nothing
// is resolved without quorum.
func (o *outbox) queueResolutions(problems []Problem, quorum bool, now time.Time) {
	for _, topic := range slices.Sorted(maps.Keys(o.Raised)) {
		last := o.Raised[topic]
		p, isProblem := problemOf(topic)
		remains := slices.ContainsFunc(problems, func(p Problem) bool { return p.topic() == topic })
		if !isProblem || !last.Firing() || remains || !quorum {
			delete(o.absentSince, topic)
			continue
		}

		if o.absentSince[topic].IsZero() {
			o.absentSince[topic] = now
		}
		wait := resolveAfter
		if last.Repeats >= flapRepeats {
			wait = flapResolveAfter
		}
		if now.Sub(o.absentSince[topic]) < wait {
			continue
		}

		mark := model.NotificationMark{Sequence: last.Sequence + 1, At: state.StampOf(now), Repeats: last.Repeats}
		o.add(topic, mark, Message{
			ID:       problemID(topic, mark),
			Resolves: problemID(topic, last),
			Kind:     p.Kind,
			Status:   StatusResolved,
			Severity: Info,
			Node:     p.Node,
			Text:     strings.TrimSpace(p.Node + " " + problemKinds[p.Kind].resolved),
		})
	}
}

// problemID returns the ID of a message about a problem: the problem's topic (its kind and node), followed by the
// message's sequence number.
func problemID(topic string, mark model.NotificationMark) string {
	return fmt.Sprintf("%s:%d", topic, mark.Sequence)
}

// add appends the message m to the queue. topic names the event or problem that m is about. mark holds the time of m
// and its sequence number within that topic. The mark is also stored in o.Raised, which remembers the latest message of
// each topic.
func (o *outbox) add(topic string, mark model.NotificationMark, m Message) {
	o.Raised[topic] = mark
	o.Queue = append(o.Queue, queued{Topic: topic, Mark: mark, Message: m.withEnvelope(o.cluster, o.node, mark.At.Time)})
	o.changed = true
}

// merge updates the outbox from another node's ledger, which lists the messages that were delivered and the problems
// that the node sees. It removes the delivered messages from the queue. For each listed problem, it restarts the wait
// before that problem counts as resolved.
func (o *outbox) merge(other model.NotificationLedger, now time.Time) {
	for topic, mark := range other.Delivered {
		if !isMarkExpired(topic, mark, now) {
			o.markDelivered(topic, mark)
		}
	}

	// A problem that the other node still sees must not count as absent. If this node reported it as resolved, the
	// other node would report it again, over and over.
	for _, topic := range other.Problems {
		delete(o.absentSince, topic)
	}
}

// markDelivered records that some node has delivered a message. The message is identified by its topic (the event or
// problem that it is about) and by mark.Sequence. That message and earlier ones of the topic are removed from the
// queue.
func (o *outbox) markDelivered(topic string, mark model.NotificationMark) {
	if mark.Sequence <= o.Delivered[topic].Sequence {
		return
	}

	o.Delivered[topic] = mark
	if mark.Sequence > o.Raised[topic].Sequence {
		o.Raised[topic] = mark
		delete(o.absentSince, topic)
	}
	o.Queue = slices.DeleteFunc(o.Queue, func(q queued) bool { return q.Topic == topic && q.Mark.Sequence <= mark.Sequence })
	o.changed = true
}

// index returns the position of a message in the queue, or -1.
func (o *outbox) index(id string) int {
	return slices.IndexFunc(o.Queue, func(q queued) bool { return q.Message.ID == id })
}

// idle reports whether no message is queued, and no problem is present or waiting to be reported as resolved.
func (o *outbox) idle() bool { return len(o.Queue)+len(o.present)+len(o.absentSince) == 0 }
