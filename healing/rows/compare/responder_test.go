package compare

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
)

func TestUrgentChecksumsDoNotWaitForRoutineOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lanes := newChecksumLanes()
		if _, err := lanes.enter(t.Context(), model.ChecksumRequest{}); err != nil {
			t.Fatal(err)
		}

		for _, urgent := range []model.ChecksumRequest{{Urgent: true}, {Token: 7}} {
			leave, err := lanes.enter(t.Context(), urgent)
			if err != nil {
				t.Fatalf("%+v: %v", urgent, err)
			}
			leave()
		}
		if _, err := lanes.enter(t.Context(), model.ChecksumRequest{}); !errors.Is(err, errLaneBusy) {
			t.Errorf("a second routine request got %v, want %v", err, errLaneBusy)
		}
	})
}

// TestChecksumCacheServesOtherReplicas checks that cached checksums serve a request for the same ranges or their later
// part, unless they were read before the requester's comparison began.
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
	asked := at.Add(10 * time.Second) // MaxAgeSeconds is how long before this the replica's comparison began
	for what, c := range map[string]struct {
		order model.ChecksumRequest
		want  int // chunks
	}{
		"same start":                      {order(key(0), 11), 4},
		"later start":                     {order(key(3), 11), 1},
		"start beyond the cached chunks":  {order(key(4), 11), 0},
		"comparison began after the read": {order(key(0), 9), 0},
		"request forbids caching":         {order(key(0), 0), 0},
	} {
		if got, found := a.find(c.order, asked); len(got.Chunks) != c.want || found != (c.want > 0) || found && got.Bytes != int64(25*c.want) {
			t.Errorf("%s: %+v", what, got)
		}
	}
	other := order(key(0), 11)
	other.MaxRows = 10
	if _, found := a.find(other, asked); !found {
		t.Error("replicas with different chunk sizes do not share checksums")
	}
	other.WithRows = true
	if _, found := a.find(other, asked); found {
		t.Error("checksums without rows were returned for a request for rows")
	}
}
