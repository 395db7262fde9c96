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
	group   *group
	referee *referee
	history *history
	name    string
}

// upTo draws a time of at most so many seconds.
func (w *worker) upTo(seconds int) time.Duration {
	return time.Duration(w.group.net.intn(seconds*1000)) * time.Millisecond
}

func (w *worker) run(ctx context.Context) {
	for i := 0; sleep(ctx, w.upTo(4)); i++ {
		if n := w.group.node(w.name); n != nil {
			w.rebuild(ctx, n, fmt.Sprint(w.name, "-", i))
		}
	}
}

func (w *worker) rebuild(ctx context.Context, n *Node, id string) {
	l := w.acquire(ctx, n, id)
	if l == nil {
		return
	}
	w.referee.granted(w.name, l)
	sleep(ctx, w.upTo(8))
	if w.group.net.intn(3) == 0 {
		// Its machine sleeps: nothing is renewed, nor noticed before it wakes.
		l.(*heldLease).stopLoops()
		sleep(ctx, w.upTo(15))
	}
	if w.group.net.intn(2) == 0 && w.enter(ctx, l, id) {
		sleep(ctx, w.upTo(8))
	}
	w.referee.ended(w.name)
	if w.group.net.intn(4) == 0 {
		// It dies without a word. Only its loops must end for the test.
		l.(*heldLease).end(true)
		n.forget(l.(*heldLease))
		l = &heldLease{token: l.Token()} // of no node: the journal's word
		sleep(ctx, w.upTo(8))
	}
	w.finish(l, id)
}

// finish releases the lease, after a restart by its token alone.
func (w *worker) finish(l model.Lease, id string) {
	for range 1000 {
		if n := w.group.node(w.name); n != nil && w.release(n, l, id) { // else it is being restarted
			return
		}
		time.Sleep(time.Second)
	}
	w.group.t.Errorf("%s could never release", w.name)
}

func (w *worker) acquire(ctx context.Context, n *Node, id string) (l model.Lease) {
	req := request(id)
	req.Donor = w.group.other(w.name)
	req.Budget = model.Budget{NodePerDay: 1 << 20, ClusterPerHour: 1 << 20}
	req.Override = []string{"breaker"}
	w.history.note(asked{opAcquire, id}, func() told {
		var err error
		var no *model.Refusal
		l, err = n.Acquire(ctx, *req)
		switch {
		case err == nil:
			return told{code: codeOK, token: l.Token()}
		case errors.As(err, &no):
			return w.refused(no)
		}
		return told{}
	})
	return l
}

// refused reads who has the lease out of the refusal's words.
func (w *worker) refused(no *model.Refusal) told {
	var node, id, donor, phase string
	if _, err := fmt.Sscanf(no.Reason, "held by %s for rebuild %s from %s %s", &node, &id, &donor, &phase); err != nil {
		w.group.t.Errorf("%s is refused by %s: %s", w.name, no.Guard, no.Reason)
	}
	return told{code: codeRefused, holder: id, phase: model.LeasePhase(phase)}
}

// enter says whether the critical phase was entered. After any error it may
// have been: the answer can have come too late to count.
func (w *worker) enter(ctx context.Context, l model.Lease, id string) bool {
	return w.history.note(asked{opEnter, id}, func() told {
		if l.EnterCritical(ctx) != nil {
			return told{}
		}
		return told{code: codeOK}
	}).code == codeOK
}

func (w *worker) release(n *Node, l model.Lease, id string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	end := l.Release
	if l.(*heldLease).node != n {
		end = func(ctx context.Context, rec model.Record) error { return n.ReleaseByToken(ctx, l.Token(), rec) }
	}
	return w.history.note(asked{opRelease, id}, func() told {
		if end(ctx, model.Record{Outcome: model.Cancelled, NotAttempted: true}) != nil {
			return told{}
		}
		return told{code: codeOK}
	}).code == codeOK
}
