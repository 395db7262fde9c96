package sidecar

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"resilver/healing/clone/donor"
	"resilver/watchdog/model"
)

// errLaneBusy means that an earlier checksum request did not finish within laneTimeout.
var errLaneBusy = errors.New("an earlier checksum request is still running")

const laneTimeout = 10 * time.Second

// checksumLanes let a server answer one routine and one urgent checksum request at a time. More would load it, and
// take the sessions that the probe and fencing need.
type checksumLanes struct{ routine, urgent chan struct{} }

func newChecksumLanes() checksumLanes {
	return checksumLanes{routine: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// enter waits for this checksum request's turn, and fails with errLaneBusy after laneTimeout. There are two queues,
// called lanes, and each runs one request at a time. One lane is for urgent requests and for those of the holder of the
// rebuild lease (Token is set). The other is for all remaining requests. The caller must call leave when it is done.
func (l checksumLanes) enter(ctx context.Context, request model.ChecksumRequest) (leave func(), err error) {
	lane := l.routine
	if request.Urgent || request.Token != 0 {
		lane = l.urgent
	}
	select {
	case lane <- struct{}{}:
		return func() { <-lane }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(laneTimeout):
		return nil, errLaneBusy
	}
}

// handleChecksums computes checksums of this node's tables for a peer, or lists the tables that can be compared. It
// refuses a request whose rebuild lease token is stale.
func (s *Sidecar) handleChecksums(ctx context.Context, caller string, req model.ChecksumRequest) (model.Checksums, error) {
	requestedAt := time.Now()
	if req.Token != 0 {
		checkToken := func() error { return s.raft.CheckHolder(req.ClusterID, req.Token, caller) }
		if err := donor.AwaitToken(ctx, checkToken); err != nil {
			return model.Checksums{}, err
		}
	}
	if sums, ok := s.cachedChecksums(req, requestedAt); ok {
		return sums, nil
	}

	leave, err := s.checksumLanes.enter(ctx, req)
	if err != nil {
		return model.Checksums{}, err
	}
	defer leave()

	if req.ListTables {
		tables, skipped, err := s.server.ComparableTables(ctx)
		return model.Checksums{Tables: tables, Skipped: skipped}, err
	}
	// The request that this one waited for may have computed the same checksums.
	if sums, ok := s.cachedChecksums(req, requestedAt); ok {
		return sums, nil
	}

	readStartedAt := time.Now()
	sums, err := s.server.Checksums(ctx, req)
	if err == nil {
		s.checksumCache.put(req, readStartedAt, sums)
	}
	return sums, err
}

// cachedChecksums looks in the cache for the checksums that req asks for, which another replica may have requested
// earlier. It ignores the cache if req requires the primary and the local server is not writable.
func (s *Sidecar) cachedChecksums(req model.ChecksumRequest, requestedAt time.Time) (model.Checksums, bool) {
	sums, found := s.checksumCache.find(req, requestedAt)
	obs := s.lastObservation()
	if !found || req.RequirePrimary && !obs.Writable() {
		return model.Checksums{}, false
	}
	return sums, true
}

// maxCachedChecksums limits the entries of checksumCache. A small cache suffices, because replicas that compare all
// their tables start at about the same time and request the ranges in the same order.
const maxCachedChecksums = 64

// checksumCache keeps the checksums that were computed for one replica for the other replicas, so that this node reads
// its tables only once for all of them.
type checksumCache struct {
	mu      sync.Mutex
	entries []checksumCacheEntry // oldest first
}

type checksumCacheEntry struct {
	key           string
	readStartedAt time.Time // before they were read
	sums          model.Checksums
}

// find returns cached checksums for the row ranges that req asks for. A cache entry may begin at an earlier row of the
// first table than req does. In that case find leaves out the entry's leading chunks, and reduces the reported duration
// and size in proportion. It ignores entries that were already req.MaxAgeSeconds old at requestedAt.
func (c *checksumCache) find(req model.ChecksumRequest, requestedAt time.Time) (sums model.Checksums, found bool) {
	if req.MaxAgeSeconds <= 0 || len(req.Ranges) == 0 {
		return model.Checksums{}, false
	}
	key := checksumCacheKey(req)
	firstRange := req.Ranges[0]

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, entry := range slices.Backward(c.entries) {
		if requestedAt.Sub(entry.readStartedAt).Seconds() >= req.MaxAgeSeconds {
			break
		}
		start := slices.IndexFunc(entry.sums.Chunks, func(chunk model.Chunk) bool {
			return chunk.TableName == firstRange.TableName && slices.Equal(chunk.After, firstRange.After)
		})
		if entry.key != key || start < 0 {
			continue
		}

		sums = entry.sums
		fraction := float64(len(sums.Chunks)-start) / float64(len(sums.Chunks))
		sums.Chunks = sums.Chunks[start:]
		sums.Seconds *= fraction
		sums.Bytes = int64(float64(sums.Bytes) * fraction)
		return sums, true
	}
	return model.Checksums{}, false
}

// put caches the result of a request that allows caching, and evicts the oldest entry if the cache is full.
func (c *checksumCache) put(req model.ChecksumRequest, readStartedAt time.Time, sums model.Checksums) {
	if req.MaxAgeSeconds <= 0 || len(req.Ranges) == 0 {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.entries = append(c.entries, checksumCacheEntry{
		key:           checksumCacheKey(req),
		readStartedAt: readStartedAt,
		sums:          sums,
	})
	if excess := len(c.entries) - maxCachedChecksums; excess > 0 {
		c.entries = append([]checksumCacheEntry(nil), c.entries[excess:]...)
	}
}

// checksumCacheKey returns the cache key of a request that has at least one range. The key leaves out the lease (Token,
// ClusterID), the time limits and the urgency. It also leaves out the chunk size (MaxRows) and the row at which the
// first range starts (After). Each replica adapts its own chunk size, so replicas would otherwise never share an entry.
func checksumCacheKey(req model.ChecksumRequest) string {
	req.Token = 0
	req.ClusterID = ""
	req.MaxAgeSeconds = 0
	req.MaxSeconds = 0
	req.MaxRows = 0
	req.Urgent = false
	req.Ranges = slices.Clone(req.Ranges)
	req.Ranges[0].After = nil

	text, _ := json.Marshal(req) // every field of a request can be encoded
	return string(text)
}
