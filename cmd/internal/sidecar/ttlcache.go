package sidecar

import (
	"context"
	"sync"
	"time"
)

const (
	// cacheTTL is how long a ttlCache keeps its value.
	cacheTTL = 5 * time.Second
	// cacheLoadTimeout limits one computation of the value.
	cacheLoadTimeout = 2 * time.Second
)

// ttlCache holds one value for cacheTTL. It is for values that many callers may request every second, and whose
// computation queries mysqld or other nodes.
type ttlCache[T any] struct {
	mu       sync.Mutex
	loadedAt time.Time
	value    T
	key      string // the key for which value was loaded
}

// get returns the cached value, and first calls load if the value has expired.
func (c *ttlCache[T]) get(ctx context.Context, load func(context.Context) T) T {
	return c.getForKey(ctx, "", load)
}

// getForKey returns the cached value. It first calls load if the value has expired, or was loaded for a different key.
func (c *ttlCache[T]) getForKey(ctx context.Context, key string, load func(context.Context) T) T {
	c.mu.Lock()
	defer c.mu.Unlock()

	if time.Since(c.loadedAt) >= cacheTTL || key != c.key {
		// Other callers get this value too, so the load must go on if this caller disconnects.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cacheLoadTimeout)
		defer cancel()

		c.value = load(ctx)
		c.loadedAt = time.Now()
		c.key = key
	}
	return c.value
}
