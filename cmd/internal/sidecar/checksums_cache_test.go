package sidecar

import (
	"strconv"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// TestChecksumCacheServesOtherReplicas: what was read for one replica does for another that asks for the same
// ranges, or for the later ones of them, and never where it was read before that began.
func TestChecksumCacheServesOtherReplicas(t *testing.T) {
	name := model.TableName{Schema: "s", Table: "t"}
	order := func(after model.Key, age float64) model.ChecksumRequest {
		return model.ChecksumRequest{Ranges: []model.TableRange{{TableName: name, After: after}, {TableName: model.TableName{Schema: "s", Table: "u"}}}, MaxAgeSeconds: age}
	}
	key := func(n int) model.Key { return model.Key{strconv.Itoa(n)} }
	read := model.Checksums{Position: "p", Seconds: 1, Bytes: 100}
	for n := range 4 {
		read.Chunks = append(read.Chunks, model.Chunk{TableName: name, After: key(n), Upto: key(n + 1)})
	}
	var a checksumCache
	at := time.Now()
	a.put(order(key(0), 1), at, read)
	asked := at.Add(10 * time.Second) // by a replica whose comparison had begun so many seconds before
	for what, c := range map[string]struct {
		order model.ChecksumRequest
		want  int // chunks
	}{
		"the same":          {order(key(0), 11), 4},
		"the rest":          {order(key(3), 11), 1},
		"beyond":            {order(key(4), 11), 0},
		"begun after it":    {order(key(0), 9), 0},
		"for oneself alone": {order(key(0), 0), 0},
	} {
		if got, there := a.find(c.order, asked); len(got.Chunks) != c.want || there != (c.want > 0) || there && got.Bytes != int64(25*c.want) {
			t.Errorf("%s: %+v", what, got)
		}
	}
	other := order(key(0), 11)
	other.MaxRows = 10
	if _, there := a.find(other, asked); !there {
		t.Error("replicas with different chunk sizes do not share checksums")
	}
	other.WithRows = true
	if _, there := a.find(other, asked); there {
		t.Error("checksums without rows were returned for a request for rows")
	}
}
