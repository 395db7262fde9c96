package compare

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Responder is the other side of a comparison: it answers the checksum requests of other nodes from the local server.
type Responder struct {
	server *mysql.Server
	probes Probes
	lanes  checksumLanes
	cache  checksumCache
}

// Probes gives the latest probe of the local server.
type Probes interface{ Observation() state.Observation }

// NewResponder returns a Responder with an empty cache.
func NewResponder(server *mysql.Server, probes Probes) *Responder {
	return &Responder{server: server, probes: probes, lanes: newChecksumLanes()}
}

// Respond computes the checksums that req asks for, or lists the tables that can be compared. requestedAt is when the
// request arrived. The caller checks the request's lease token.
func (r *Responder) Respond(ctx context.Context, req model.ChecksumRequest, requestedAt time.Time) (model.Checksums, error) {
	if sums, ok := r.cachedChecksums(req, requestedAt); ok {
		return sums, nil
	}

	leave, err := r.lanes.enter(ctx, req)
	if err != nil {
		return model.Checksums{}, err
	}
	defer leave()

	if req.ListTables {
		tables, skipped, err := r.server.ComparableTables(ctx)
		return model.Checksums{Tables: tables, Skipped: skipped}, err
	}
	// The request that this one waited for may have computed the same checksums.
	if sums, ok := r.cachedChecksums(req, requestedAt); ok {
		return sums, nil
	}

	readStartedAt := time.Now()
	sums, err := r.server.Checksums(ctx, req)
	if err == nil {
		r.cache.put(req, readStartedAt, sums)
	}
	return sums, err
}

// cachedChecksums looks in the cache for the checksums that req asks for, which another replica may have requested
// earlier. It ignores the cache if req requires the primary and the local server is not writable.
func (r *Responder) cachedChecksums(req model.ChecksumRequest, requestedAt time.Time) (model.Checksums, bool) {
	sums, found := r.cache.find(req, requestedAt)
	obs := r.probes.Observation()
	if !found || req.RequirePrimary && !obs.Writable() {
		return model.Checksums{}, false
	}
	return sums, true
}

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
