package notify

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

const (
	observeEvery = time.Second
	// startDelay lets gossip find the nodes that have delivered messages while this one was down.
	startDelay = 10 * time.Second
	// The other nodes' ledgers are read before each request, and at these intervals. syncBusy is well below resolveAfter.
	syncBusy    = 5 * time.Second
	syncIdle    = time.Minute
	syncTimeout = 3 * time.Second

	maxAttempts  = 10 // per message and node
	firstBackoff = 2 * time.Second
	maxBackoff   = 5 * time.Minute // also bounds Retry-After
)

// Result is the outcome of a request or a message, for metrics.
type Result string

// The values of Result.
const (
	Delivered Result = "delivered" // the receiver accepted a request
	Failed    Result = "failed"    // a request failed
	Dropped   Result = "dropped"   // this node gave up on a message
)

// Options of a Notifier. All are required.
type Options struct {
	Cluster, Node string
	Files         *statedir.Dir
	Observe       func() Snapshot
	// Peers returns the ledgers of the other nodes that respond before ctx ends.
	Peers func(ctx context.Context) []model.NotificationLedger
	// Send makes one request; see [Webhook.Send]. Its errors are logged.
	Send   func(ctx context.Context, m Message) error
	Count  func(Result)
	Logger *slog.Logger
}

// Notifier watches the cluster and sends its messages.
type Notifier struct {
	opts Options
	file *statedir.File[outbox] // never contains the URL

	mu             sync.Mutex // never held during I/O
	outbox         outbox
	claim          string    // the id of the message that this node is about to send, or is sending
	retryAt        time.Time // the end of this node's backoff
	throttledUntil time.Time // the end of a Retry-After that this node has received
	failure        Failure
}

// Failure is the time and the error of this node's last webhook request.
type Failure struct {
	At  time.Time
	Err error // nil if the last request succeeded, or none was made
}

// New returns a Notifier with the queued messages that an earlier process has saved. It sends nothing until
// [Notifier.Run] is called.
func New(o Options) (*Notifier, error) {
	if o.Cluster == "" || o.Node == "" || o.Files == nil || o.Observe == nil || o.Peers == nil || o.Send == nil || o.Count == nil || o.Logger == nil {
		return nil, errors.New("notify: an option is missing")
	}

	file := statedir.Open[outbox](o.Files, statedir.OutboxFile)
	n := &Notifier{opts: o, file: file, outbox: file.Get()}
	n.outbox.prepare(o.Cluster, o.Node, time.Now())
	return n, nil
}

// Run observes the cluster and sends messages until ctx is done, which also cancels a running request. It always
// returns nil: failed webhook requests and failed writes of the state file are only logged.
func (n *Notifier) Run(ctx context.Context) error {
	var sender sync.WaitGroup
	sender.Go(func() { n.sendLoop(ctx) })

	var synced time.Time
	for retry.Wait(ctx, retry.UntilNextTick(observeEvery)) == nil {
		idle := n.observe()
		if since := time.Since(synced); since >= syncIdle || !idle && since >= syncBusy {
			n.readLedgers(ctx)
			synced = time.Now()
		}
		n.save()
	}

	sender.Wait()
	n.save()
	_ = n.file.Flush(statedir.NoTimeout)
	return nil
}

// observe takes a snapshot of the cluster, and queues messages for new events and for problems that have begun or
// ended. If the queue overflows, it logs the dropped messages. idle is true if no message is queued, and no problem is
// present or waiting to be reported as resolved.
func (n *Notifier) observe() (idle bool) {
	snapshot := n.opts.Observe()

	n.mu.Lock()
	dropped := n.outbox.observe(snapshot, time.Now())
	idle = n.outbox.idle()
	n.mu.Unlock()

	for _, q := range dropped {
		n.reportDropped(q, errors.New("the queue is full"))
	}
	return idle
}

// save writes the message queue and the record of sent messages (the outbox) to disk in the background, if they have
// changed.
func (n *Notifier) save() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.outbox.changed {
		n.outbox.changed = false
		n.file.Set(n.outbox)
	}
}

// Ledger returns what the other nodes need to know to avoid sending duplicate webhook messages. Delivered records the
// messages that have been delivered. Problems lists the problems that this node sees. Claim is the ID of the message
// that this node is sending. ThrottledFor is the rest of the wait that the receiver has asked for with a Retry-After
// header.
func (n *Notifier) Ledger() model.NotificationLedger {
	n.mu.Lock()
	defer n.mu.Unlock()
	return model.NotificationLedger{
		Delivered:    maps.Clone(n.outbox.Delivered),
		Problems:     slices.Sorted(maps.Keys(n.outbox.present)),
		Claim:        n.claim,
		ThrottledFor: max(0, time.Until(n.throttledUntil)),
	}
}

// readLedgers asks the other nodes for their ledgers, which say what each has delivered, is sending and sees as a
// problem. It removes the delivered messages from this node's queue, and returns the ledgers.
func (n *Notifier) readLedgers(ctx context.Context) []model.NotificationLedger {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	ledgers := n.opts.Peers(ctx)

	n.mu.Lock()
	defer n.mu.Unlock()
	for _, ledger := range ledgers {
		n.outbox.merge(ledger, time.Now())
	}
	return ledgers
}

// sendLoop sends the queued messages one at a time, with a pause between attempts, until ctx is done.
func (n *Notifier) sendLoop(ctx context.Context) {
	for wait := startDelay; retry.Wait(ctx, wait) == nil; {
		n.sendNext(ctx)
		// The jitter separates nodes that have claimed a message at the same time. Chat services accept about one
		// message a second.
		wait = observeEvery/2 + rand.N(observeEvery) //nolint:gosec // no secret
	}
}

// sendNext makes one attempt to deliver the oldest queued message. It sends nothing if another node is sending that
// message or has delivered it, or during a backoff. After a failure it schedules a retry, or drops the message.
func (n *Notifier) sendNext(ctx context.Context) {
	next, ok := n.claimNext()
	if !ok {
		return
	}
	defer n.releaseClaim()

	// All nodes normally post to the same receiver, so this node also obeys a Retry-After that another has received.
	// But the receivers may differ, so a message that is older than maxBackoff no longer waits for that reason.
	mustWait := slices.ContainsFunc(n.readLedgers(ctx), func(other model.NotificationLedger) bool {
		return other.Claim == next.Message.ID || other.ThrottledFor > 0 && time.Since(next.Mark.At.Time) < maxBackoff
	})
	if mustWait || !n.isQueued(next) || ctx.Err() != nil {
		return
	}

	err := n.sendOnce(ctx, next.Message)
	switch {
	case err == nil:
		n.mu.Lock()
		n.outbox.markDelivered(next.Topic, next.Mark)
		n.mu.Unlock()
	case ctx.Err() == nil && !n.scheduleRetry(next, err):
		n.reportDropped(next, err)
	}
	n.save()
}

// claimNext returns the oldest queued message, and records that this node is about to send it, so that the other nodes
// do not. It returns false if the queue is empty, or during a backoff.
func (n *Notifier) claimNext() (queued, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.outbox.Queue) == 0 || time.Now().Before(n.retryAt) {
		return queued{}, false
	}
	next := n.outbox.Queue[0]
	n.claim = next.Message.ID
	return next, true
}

// releaseClaim records that this node is no longer sending a message, so that another node may send it.
func (n *Notifier) releaseClaim() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.claim = ""
}

func (n *Notifier) isQueued(q queued) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.outbox.index(q.Message.ID) >= 0
}

// scheduleRetry counts a failed attempt to send the message q, and sets the time of the next attempt. It gives up after
// maxAttempts, or if err is a permanent HTTP error. Giving up removes the message from the queue. The result is false
// if scheduleRetry has given up, and true in every other case.
func (n *Notifier) scheduleRetry(q queued, err error) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	refusal, refused := errors.AsType[*StatusError](err)
	if refused && refusal.RetryAfter > 0 {
		n.throttledUntil = time.Now().Add(min(refusal.RetryAfter, maxBackoff))
		n.retryAt = n.throttledUntil
	}

	i := n.outbox.index(q.Message.ID)
	if i < 0 {
		return true
	}
	n.outbox.changed = true
	n.outbox.Queue[i].Attempts++
	if refused && !refusal.Temporary() || n.outbox.Queue[i].Attempts >= maxAttempts {
		n.outbox.Queue = slices.Delete(n.outbox.Queue, i, i+1)
		return false
	}

	if backoff := min(firstBackoff<<max(q.Attempts, 0), maxBackoff); time.Until(n.retryAt) < backoff {
		n.retryAt = time.Now().Add(backoff)
	}
	return true
}

// sendOnce makes one attempt to send m to the webhook. It logs and counts the outcome, and stores it for
// [Notifier.LastFailure]. A failure after ctx was cancelled is only returned.
func (n *Notifier) sendOnce(ctx context.Context, m Message) error {
	err := n.opts.Send(ctx, m)
	if err != nil && ctx.Err() != nil {
		return err
	}

	n.mu.Lock()
	n.failure = Failure{At: time.Now(), Err: err}
	n.mu.Unlock()

	if err != nil {
		n.opts.Count(Failed)
		n.opts.Logger.Warn("webhook request failed", "id", m.ID, "error", err)
		return err
	}
	n.opts.Count(Delivered)
	n.opts.Logger.Info("webhook message delivered", "id", m.ID)
	return nil
}

// reportDropped logs that the message q was dropped without being delivered, and counts it as dropped.
func (n *Notifier) reportDropped(q queued, cause error) {
	n.opts.Count(Dropped)
	n.opts.Logger.Error("webhook message dropped", "id", q.Message.ID, "text", q.Message.Text, "error", cause)
}

// LastFailure returns the time and the error of this node's last webhook request. Err is nil if that request succeeded,
// or none was made.
func (n *Notifier) LastFailure() Failure {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failure
}

// SendTest makes one attempt to send a test message from this node, bypassing the queue. It returns the message's ID.
// by is the user who asked for the test.
func (n *Notifier) SendTest(ctx context.Context, by string) (string, error) {
	now := time.Now()
	m := Message{
		ID:       string(KindTest) + ":" + model.NewID(now),
		Kind:     KindTest,
		Status:   StatusEvent,
		Severity: Info,
		Node:     n.opts.Node,
		Text:     "Test message from " + n.opts.Node + ", requested by " + by + ".",
	}.withEnvelope(n.opts.Cluster, n.opts.Node, now)
	return m.ID, n.sendOnce(ctx, m)
}
