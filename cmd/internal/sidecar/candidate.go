package sidecar

import (
	"context"
	"sync"
	"time"
)

// Many may ask each second what other nodes, or the server, have to be asked for: the
// answer stands for a while.
const (
	lastingFor    = 5 * time.Second
	lastingWithin = 2 * time.Second
)

// ttlCache is the last answer to such a question.
type ttlCache[T any] struct {
	mu        sync.Mutex
	at        time.Time
	is        T
	situation string // for which it holds
}

func (l *ttlCache[T]) get(ctx context.Context, ask func(context.Context) T) T {
	return l.getForKey(ctx, "", ask)
}

// getForKey also asks again as soon as the situation differs from that of the last answer.
func (l *ttlCache[T]) getForKey(ctx context.Context, situation string, ask func(context.Context) T) T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.at) >= lastingFor || situation != l.situation {
		// Others get this answer, too, also where who asked first has hung up.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastingWithin)
		defer cancel()
		l.is, l.at, l.situation = ask(ctx), time.Now(), situation
	}
	return l.is
}

// IneligibleReason says why the promotion planner refuses this replica; empty if it does not.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.candidate.getForKey(ctx, d.rankingKey(), d.role.Advise).RefusalReason(maxLag)
}
