package sidecar

import (
	"context"
	"sync"
	"time"
)

// Many may ask each second what other nodes, or the server, have to be asked for: the
// answer stands for a while.
const (
	cacheTTL         = 5 * time.Second
	cacheLoadTimeout = 2 * time.Second
)

// ttlCache is the last answer to such a question.
type ttlCache[T any] struct {
	mu       sync.Mutex
	loadedAt time.Time
	value    T
	key      string // for which it holds
}

func (l *ttlCache[T]) get(ctx context.Context, ask func(context.Context) T) T {
	return l.getForKey(ctx, "", ask)
}

// getForKey also asks again as soon as the situation differs from that of the last answer.
func (l *ttlCache[T]) getForKey(ctx context.Context, situation string, ask func(context.Context) T) T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.loadedAt) >= cacheTTL || situation != l.key {
		// Others get this answer, too, also where who asked first has hung up.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cacheLoadTimeout)
		defer cancel()
		l.value, l.loadedAt, l.key = ask(ctx), time.Now(), situation
	}
	return l.value
}

// IneligibleReason says why the promotion planner refuses this replica; empty if it does not.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.promotionAdviceCache.getForKey(ctx, d.rankingKey(), d.role.Advise).RefusalReason(maxLag)
}
