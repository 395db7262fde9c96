package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// worker asks for the lease of one node, again and again, and does with it what
// a rebuild would.
type worker struct {
	cluster *testCluster
	checker *exclusionChecker
	history *callHistory
	name    string
}

// randomDuration draws a time of at most so many seconds.
func (w *worker) randomDuration(seconds int) time.Duration {
	return time.Duration(w.cluster.net.intn(seconds*1000)) * time.Millisecond
}

func (w *worker) run(ctx context.Context) {
	for i := 0; sleep(ctx, w.randomDuration(4)); i++ {
		if n := w.cluster.node(w.name); n != nil {
			w.rebuild(ctx, n, fmt.Sprint(w.name, "-", i))
		}
	}
}

func (w *worker) rebuild(ctx context.Context, n *Node, id string) {
	l := w.acquire(ctx, n, id)
	if l == nil {
		return
	}
	w.checker.addHolder(w.name, l)
	sleep(ctx, w.randomDuration(8))
	if w.cluster.net.intn(3) == 0 {
		// Its machine sleeps: nothing is renewed, nor noticed before it wakes.
		l.(*heldLease).stopLoops()
		sleep(ctx, w.randomDuration(15))
	}
	if w.cluster.net.intn(2) == 0 && w.enterCritical(ctx, l, id) {
		sleep(ctx, w.randomDuration(8))
	}
	w.checker.removeHolder(w.name)
	if w.cluster.net.intn(4) == 0 {
		// It dies without a word. Only its loops must end for the test.
		l.(*heldLease).stop(true)
		n.unregisterLease(l.(*heldLease))
		l = &heldLease{token: l.Token()} // of no node: the journal's word
		sleep(ctx, w.randomDuration(8))
	}
	w.releaseEventually(l, id)
}

// releaseEventually releases the lease, after a restart by its token alone.
func (w *worker) releaseEventually(l model.Lease, id string) {
	for range 1000 {
		if n := w.cluster.node(w.name); n != nil && w.release(n, l, id) { // else it is being restarted
			return
		}
		time.Sleep(time.Second)
	}
	w.cluster.t.Errorf("%s could never release", w.name)
}

func (w *worker) acquire(ctx context.Context, n *Node, id string) (l model.Lease) {
	req := leaseRequest(id)
	req.Donor = w.cluster.otherNode(w.name)
	req.Budget = model.Budget{NodePerDay: 1 << 20, ClusterPerHour: 1 << 20}
	req.Override = []string{"breaker"}
	w.history.record(leaseCall{opAcquire, id}, func() leaseReply {
		var err error
		var no *model.Refusal
		l, err = n.Acquire(ctx, *req)
		switch {
		case err == nil:
			return leaseReply{code: codeOK, token: l.Token()}
		case errors.As(err, &no):
			return w.parseRefusal(no)
		}
		return leaseReply{}
	})
	return l
}

// parseRefusal reads who has the lease out of the refusal's words.
func (w *worker) parseRefusal(no *model.Refusal) leaseReply {
	var node, id, donor, phase string
	if _, err := fmt.Sscanf(no.Reason, "held by %s for rebuild %s from %s %s", &node, &id, &donor, &phase); err != nil {
		w.cluster.t.Errorf("%s is refused by %s: %s", w.name, no.Guard, no.Reason)
	}
	return leaseReply{code: codeRefused, holder: id, phase: model.LeasePhase(phase)}
}

// enterCritical says whether the critical phase was entered. After any error it may
// have been: the answer can have come too late to count.
func (w *worker) enterCritical(ctx context.Context, l model.Lease, id string) bool {
	return w.history.record(leaseCall{opEnterCritical, id}, func() leaseReply {
		if l.EnterCritical(ctx) != nil {
			return leaseReply{}
		}
		return leaseReply{code: codeOK}
	}).code == codeOK
}

func (w *worker) release(n *Node, l model.Lease, id string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	end := l.Release
	if l.(*heldLease).node != n {
		end = func(ctx context.Context, rec model.Record) error { return n.ReleaseByToken(ctx, l.Token(), rec) }
	}
	return w.history.record(leaseCall{opRelease, id}, func() leaseReply {
		if end(ctx, model.Record{Outcome: model.Cancelled, NotAttempted: true}) != nil {
			return leaseReply{}
		}
		return leaseReply{code: codeOK}
	}).code == codeOK
}
