// Package ttlcache lets many callers share the result of one slow query for a few seconds.
package ttlcache

import (
	"context"
	"sync"
	"time"
)

const (
	// ttl is how long a Cache keeps its value.
	ttl = 5 * time.Second
	// loadTimeout limits one computation of the value.
	loadTimeout = 2 * time.Second
)

// Cache holds one value for ttl. It is for values that many callers may request every second, and whose
// computation queries mysqld or other nodes.
type Cache[T any] struct {
	mu       sync.Mutex
	loadedAt time.Time
	value    T
	key      string // the key for which value was loaded
}

// Get returns the cached value, and first calls load if the value has expired.
func (c *Cache[T]) Get(ctx context.Context, load func(context.Context) T) T {
	return c.GetForKey(ctx, "", load)
}

// GetForKey returns the cached value. It first calls load if the value has expired, or was loaded for a different key.
func (c *Cache[T]) GetForKey(ctx context.Context, key string, load func(context.Context) T) T {
	c.mu.Lock()
	defer c.mu.Unlock()

	if time.Since(c.loadedAt) >= ttl || key != c.key {
		// Other callers get this value too, so the load must go on if this caller disconnects.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), loadTimeout)
		defer cancel()

		c.value = load(ctx)
		c.loadedAt = time.Now()
		c.key = key
	}
	return c.value
}
