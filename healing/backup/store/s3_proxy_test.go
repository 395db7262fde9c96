//go:build proof

package store

import (
	"bytes"
	"net/http"
	"testing"
	"time"

	"resilver/healing/backup/store/storetest"
)

// The other tests rely on what this one shows.
func TestProxyAltersLimitsAndCounts(t *testing.T) {
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	ctx, s, data := t.Context(), open(t, proxy.Config("p")), random(1<<20, 0)
	must(t, put(ctx, s, "a/b", nil))

	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		r.Header.Del("If-None-Match")
		r.Forward(w)
	})
	proxy.SetLatency(100 * time.Millisecond)
	proxy.SetRate(5 << 20)
	proxy.ResetCounts()
	began := time.Now()
	must(t, put(ctx, s, "a/b", data))
	if got, err := get(ctx, s, "a/b"); err != nil || !bytes.Equal(got, data) || time.Since(began) < 550*time.Millisecond {
		t.Errorf("read %d bytes after %s: %v", len(got), time.Since(began), err)
	}
	if counts := proxy.Counts(); counts["PutObject"].Requests != 1 || proxy.Total() != (storetest.Count{Requests: 2, ResponseBytes: 1 << 20}) {
		t.Errorf("counted %v", counts)
	}
}
