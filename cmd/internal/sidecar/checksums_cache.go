package sidecar

import (
	"encoding/json"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
)

// maxCachedChecksums bounds what is kept: replicas that compare all of their tables begin at about the
// same time, and go along the same ranges.
const maxCachedChecksums = 64

// checksumCache are sums that were read for one replica, and do for another: this node reads its
// tables once for all of them.
type checksumCache struct {
	mu      sync.Mutex
	entries []checksumCacheEntry // oldest first
}

type checksumCacheEntry struct {
	key           string
	readStartedAt time.Time // before they were read
	sums          model.Checksums
}

// find is the answer to the same question, or the rest of one to a question about more, where
// that was no older than it may be when it was asked.
func (a *checksumCache) find(order model.ChecksumRequest, asked time.Time) (sums model.Checksums, there bool) {
	if order.MaxAgeSeconds <= 0 || len(order.Ranges) == 0 {
		return sums, false
	}
	question, first := checksumCacheKey(order), order.Ranges[0]
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := len(a.entries) - 1; i >= 0 && asked.Sub(a.entries[i].readStartedAt).Seconds() < order.MaxAgeSeconds; i-- {
		sums = a.entries[i].sums
		at := slices.IndexFunc(sums.Chunks, func(c model.Chunk) bool {
			return c.TableName == first.TableName && slices.Equal(c.After, first.After)
		})
		if a.entries[i].key == question && at >= 0 {
			part := float64(len(sums.Chunks)-at) / float64(len(sums.Chunks))
			sums.Chunks, sums.Seconds, sums.Bytes = sums.Chunks[at:], sums.Seconds*part, int64(float64(sums.Bytes)*part)
			return sums, true
		}
	}
	return model.Checksums{}, false
}

func (a *checksumCache) put(order model.ChecksumRequest, at time.Time, sums model.Checksums) {
	if order.MaxAgeSeconds <= 0 || len(order.Ranges) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.entries = append(a.entries, checksumCacheEntry{checksumCacheKey(order), at, sums})
	if n := len(a.entries) - maxCachedChecksums; n > 0 {
		a.entries = append([]checksumCacheEntry(nil), a.entries[n:]...)
	}
}

// checksumCacheKey identifies a request apart from where it starts in its first table and how it wants the ranges
// divided. Replicas adapt their chunk sizes separately, and would otherwise never ask for the same chunks.
func checksumCacheKey(order model.ChecksumRequest) string {
	order.Token, order.ClusterID, order.MaxAgeSeconds, order.MaxSeconds = 0, "", 0, 0
	order.MaxRows, order.Urgent = 0, false
	order.Ranges = slices.Clone(order.Ranges)
	order.Ranges[0].After = nil
	text, _ := json.Marshal(order) // which has no value that JSON does not know
	return string(text)
}
