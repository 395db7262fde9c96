//go:build proof

package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/sys/stall"
)

// proxied returns a store behind a proxy, with a short stall limit and idle timeout.
func proxied(t *testing.T, stallLimit time.Duration) (Store, *storetest.Proxy) {
	proxy := storetest.Start(t, storetest.Options{}).Proxy()
	s := open(t, proxy.Config("p")).(watched).Store.(*s3Store)
	s.retryLimit, s.transport.timeout = stallLimit, time.Second
	return watched{s, stallLimit}, proxy
}

func requireObject(ctx context.Context, t *testing.T, s Store, name string, want []byte) {
	t.Helper()
	if got, err := get(ctx, s, name); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("read %d of %d bytes of %s: %v", len(got), len(want), name, err)
	}
}

func TestS3OutlastsOutages(t *testing.T) {
	t.Parallel()
	data := random(8*minPartBytes+1, 0)
	for name, outage := range map[string]storetest.Outage{"503": storetest.SlowDown, "reset": storetest.Reset, "hang": storetest.Hang} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, proxy := proxied(t, time.Minute)
			ctx := OutlastOutages(t.Context())
			begin := func() {
				proxy.SetOutage(outage)
				time.AfterFunc(briefRetries+2*time.Second, func() { proxy.SetOutage(storetest.NoOutage) })
			}
			// outlast runs work, and begins an outage at its third request of the operation op.
			outlast := func(op string, work func()) {
				var requests atomic.Int32
				proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
					if r.Op == op && requests.Add(1) == 3 {
						begin()
						r.Reset()
						return
					}
					r.Forward(w)
				})
				began := time.Now()
				if work(); time.Since(began) < briefRetries {
					t.Errorf("the outage has missed %s", op)
				}
			}

			proxy.SetRate(20 << 20) // so that other bodies are under way
			outlast("UploadPart", func() { must(t, put(ctx, s, "a/b", data)) })
			outlast("GetObject", func() { requireObject(ctx, t, s, "a/b", data) })
			if counts := proxy.Counts(); counts["CreateMultipartUpload"].Requests != 1 || counts["GetObject"].ResponseBytes > int64(len(data))*3/2 {
				t.Errorf("a transfer began again: %v", counts)
			}

			begin()
			var small sync.WaitGroup
			for _, request := range []func() error{
				func() error { return put(ctx, s, "a/c", data[:10]) },
				func() error { _, err := s.Open(ctx, "a/b"); return err },
				func() error { _, err := s.List(ctx, Range{}); return err },
				func() error { _, err := s.Dirs(ctx); return err },
				func() error { return s.Delete(ctx, "a/d", "a/e") },
				func() error { return s.DeleteUnfinished(ctx, "a") },
			} {
				small.Go(func() {
					if err := request(); err != nil {
						t.Error(err)
					}
				})
			}
			small.Wait()
		})
	}
}

func TestS3GivesUpWithTheLastError(t *testing.T) {
	t.Parallel()
	s, proxy := proxied(t, 2*time.Second)
	ctx, data := OutlastOutages(t.Context()), random(8*minPartBytes, 0)
	must(t, put(ctx, s, "a/b", data))
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op == "UploadPart" || r.Op == "GetObject" && !strings.HasPrefix(r.Header.Get("Range"), "bytes=0-") {
			r.Refuse(w, http.StatusServiceUnavailable, "SlowDown")
		} else {
			r.Forward(w)
		}
	})

	began := time.Now()
	_, readErr := get(ctx, s, "a/b")
	for _, err := range []error{readErr, put(ctx, s, "a/c", data)} {
		if err == nil || !strings.Contains(err.Error(), "SlowDown") || time.Since(began) > 15*time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	}
	if proxy.Counts()["AbortMultipartUpload"].Requests != 1 {
		t.Errorf("the upload was not aborted: %v", proxy.Counts())
	}

	s, proxy = proxied(t, StallTimeout)
	proxy.SetOutage(storetest.Reset)
	began = time.Now()
	if _, err := s.List(t.Context(), Range{}); err == nil || time.Since(began) > 3*briefRetries {
		t.Errorf("without OutlastOutages, after %s: %v", time.Since(began), err)
	}
}

func TestS3RepeatsOnlyWhatCanPass(t *testing.T) {
	t.Parallel()
	s, proxy := proxied(t, time.Minute)
	for i, c := range []struct {
		status int
		code   string
		passes bool
	}{
		{500, "InternalError", true}, {502, "BadGateway", true}, {429, "TooManyRequests", true}, {400, "RequestTimeout", true},
		{409, "ConditionalRequestConflict", true}, {400, "ExpiredToken", true},
		{501, "NotImplemented", false}, {507, "XMinioStorageFull", false}, {403, "AccessDenied", false}, {404, "NoSuchBucket", false},
	} {
		proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
			if r.Header.Get("If-None-Match") == "" || c.status != http.StatusNotImplemented { // else it is tried without that
				proxy.SetHook(nil)
			}
			r.Refuse(w, c.status, c.code)
		})
		if err := put(OutlastOutages(t.Context()), s, fmt.Sprint("a/", i), nil); (err == nil) != c.passes {
			t.Errorf("%s: %v", c.code, err)
		}
	}
}

func TestS3RecognisesItsOwnWrite(t *testing.T) {
	t.Parallel()
	s, proxy := proxied(t, time.Minute)
	ctx := t.Context()
	for op, size := range map[string]int{"PutObject": 10, "CompleteMultipartUpload": minPartBytes + 1} {
		once := func(do storetest.Hook) {
			proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
				if r.Op != op {
					r.Forward(w)
					return
				}
				proxy.SetHook(nil)
				do(w, r)
			})
		}
		loseAnswer := func(_ http.ResponseWriter, r *storetest.Request) { r.LoseAnswer() }
		data := random(size, 0)
		once(loseAnswer)
		must(t, put(ctx, s, op, data))
		requireObject(ctx, t, s, op, data)

		once(loseAnswer)
		if err := put(ctx, s, op, data); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s onto another call's object: %v", op, err)
		}

		once(func(w http.ResponseWriter, r *storetest.Request) { r.Refuse(w, http.StatusOK, "InternalError") })
		if op == "CompleteMultipartUpload" {
			must(t, put(ctx, s, "late-error", data))
			requireObject(ctx, t, s, "late-error", data)
		}
	}
}

func TestS3ListingContinuesAfterAnError(t *testing.T) {
	t.Parallel()
	s, proxy := proxied(t, time.Minute)
	for i := range 5 {
		must(t, put(t.Context(), s, fmt.Sprint("a/", i), nil))
	}
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		query := r.URL.Query()
		if query.Has("continuation-token") {
			r.Refuse(w, http.StatusServiceUnavailable, "SlowDown")
			return
		}
		query.Set("max-keys", "2")
		r.URL.RawQuery = query.Encode()
		r.Forward(w)
	})
	if objects, err := s.List(t.Context(), Range{}); err != nil || len(objects) != 5 {
		t.Errorf("listed %v: %v", objects, err)
	}
}

func TestS3SlowPartsAreNoStall(t *testing.T) {
	t.Parallel()
	const limit = 4 * time.Second
	s, proxy := proxied(t, limit)
	s.(watched).Store.(*s3Store).transport.timeout = limit
	data := random(2*rangeBytes+1, 0)
	watch := func(work func(context.Context)) {
		began := time.Now()
		_, err := stall.Call(t.Context(), "the caller", limit, func(ctx context.Context, _ func()) (any, error) {
			work(ctx)
			return nil, ctx.Err()
		})
		if err != nil || time.Since(began) < limit {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	}

	proxy.SetRate(800 << 10)
	var writeErr, readErr error
	watch(func(ctx context.Context) { writeErr = put(ctx, s, "a/b", data) })
	proxy.SetRate(0)
	must(t, writeErr)

	// The reader waits for the second range, which takes longer than the limit.
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if strings.HasPrefix(r.Header.Get("Range"), fmt.Sprint("bytes=", rangeBytes)) {
			w = slowWriter{w}
		}
		r.Forward(w)
	})
	var got []byte
	watch(func(ctx context.Context) { got, readErr = get(ctx, s, "a/b") })
	if readErr != nil || !bytes.Equal(got, data) || proxy.Counts()["UploadPart"].Requests != 2 {
		t.Errorf("read %d bytes with %v: %v", len(got), proxy.Counts(), readErr)
	}
}

// slowWriter takes 1.5 seconds for a MiB.
type slowWriter struct{ http.ResponseWriter }

func (w slowWriter) Write(p []byte) (int, error) {
	time.Sleep(1500 * time.Millisecond * time.Duration(len(p)) >> 20)
	return w.ResponseWriter.Write(p)
}

func TestS3RequestsOfADownload(t *testing.T) {
	t.Parallel()
	s, proxy := proxied(t, time.Minute)
	ctx := t.Context()
	for size, want := range map[int]int{0: 1, 1: 1, rangeBytes: 1, rangeBytes + 1: 2, 10 * rangeBytes: 10} {
		name, data := fmt.Sprint("a/", size), random(size, 0)
		must(t, put(ctx, s, name, data))
		proxy.ResetCounts()
		requireObject(ctx, t, s, name, data)
		if proxy.Total() != (storetest.Count{Requests: want, ResponseBytes: int64(size)}) && (size > 0 || proxy.Total().Requests != want) {
			t.Errorf("%d bytes: %v", size, proxy.Counts())
		}
	}

	// A reader that pauses holds the streams back, and so limits their memory.
	name := fmt.Sprint("a/", 10*rangeBytes)
	proxy.ResetCounts()
	object, err := s.Open(ctx, name)
	must(t, err)
	defer object.Close()
	for _, step := range []struct{ bytes, requests int }{{1 << 10, 1}, {2 << 20, 1 + downloadStreams}} {
		_, err = io.CopyN(io.Discard, object, int64(step.bytes))
		if time.Sleep(time.Second); err != nil || proxy.Total().Requests != step.requests {
			t.Errorf("after %d bytes: %v, %v", step.bytes, proxy.Counts(), err)
		}
	}

	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		r.Header.Del("Range")
		r.Forward(w)
	})
	requireObject(ctx, t, s, name, random(10*rangeBytes, 0))
}
