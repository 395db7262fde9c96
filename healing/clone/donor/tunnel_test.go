package donor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"resilver/healing/clone/transfer"
	"resilver/watchdog/model"
)

// serveTunnel serves one tunnel, and returns the server's end, the recipient's end and a channel for the result.
func serveTunnel(t *testing.T, change func(*Options)) (mysqld, tunnel net.Conn, result chan error) {
	t.Helper()
	near, mysqld := tcpPair(t)
	d := newDonor(t, &fakeServer{dial: func(context.Context) (net.Conn, error) { return near, nil }}, change)
	d.tokenCheckInterval = 30 * time.Millisecond
	serve, err := d.Tunnel(t.Context(), Lease{})
	if err != nil {
		t.Fatal(err)
	}
	conn, tunnel := tcpPair(t)
	result = make(chan error, 1)
	go func() { result <- serve(t.Context(), conn) }()
	return mysqld, tunnel, result
}

func TestTunnelSupportsHalfClose(t *testing.T) {
	var counted atomic.Int64
	mysqld, tunnel, result := serveTunnel(t, func(o *Options) { o.OnBytesSent = func(n int64) { counted.Add(n) } })
	data := make([]byte, 3<<20+17)
	rng := rand.NewChaCha8([32]byte{})
	_, _ = rng.Read(data)
	go func() {
		_, _ = mysqld.Write(data)
		_ = mysqld.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(tunnel)
	if err != nil || sha256.Sum256(got) != sha256.Sum256(data) {
		t.Fatalf("%d bytes of %d, %v", len(got), len(data), err)
	}
	if _, err := io.WriteString(tunnel, "still here"); err != nil {
		t.Fatal(err)
	}
	if err := tunnel.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(mysqld); err != nil || string(got) != "still here" {
		t.Errorf("the other way: %q, %v", got, err)
	}
	if err := awaitResult(t, result); err != nil {
		t.Errorf("ended with %v", err)
	}
	if counted.Load() != int64(len(data)) {
		t.Errorf("counted %d of %d bytes", counted.Load(), len(data))
	}
}

// TestInvariant3StaleTokenCutsStream covers both a busy and an idle stream.
func TestInvariant3StaleTokenCutsStream(t *testing.T) {
	for name, busy := range map[string]bool{"busy": true, "idle": false} {
		t.Run(name, func(t *testing.T) {
			var stale atomic.Bool
			mysqld, tunnel, result := serveTunnel(t, func(o *Options) {
				o.CheckToken = func(string, uint64, string) error {
					if stale.Load() {
						return model.ErrTokenStale
					}
					return nil
				}
			})
			if busy {
				go func() {
					for {
						if _, err := mysqld.Write(make([]byte, 64<<10)); err != nil {
							return
						}
					}
				}()
				if _, err := io.CopyN(io.Discard, tunnel, 4<<20); err != nil {
					t.Fatal(err)
				}
			}
			stale.Store(true)
			if _, err := io.Copy(io.Discard, tunnel); err != nil && !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the recipient's end: %v", err)
			}
			if err := awaitResult(t, result); !errors.Is(err, model.ErrTokenStale) {
				t.Errorf("ended with %v", err)
			}
		})
	}
}

// TestOverdueTokenCheckPrecedesWrite checks that a donor that was frozen does not rely on an old check until its next
// periodic one.
func TestOverdueTokenCheckPrecedesWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		d := &streamGate{check: func() error { calls++; return nil }, checkInterval: 5 * time.Second}
		for range 3 {
			if err := d.pace(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(6 * time.Second)
		if err := d.pace(t.Context(), 1); err != nil || calls != 2 {
			t.Errorf("%d checks, %v", calls, err)
		}
	})
}

// A donor without a Raft leader sends nothing, but keeps the stream until it knows what became of the lease.
func TestInvariant3StreamPausesWhileTokenIsUnknown(t *testing.T) {
	const maxPause = 5 * time.Minute
	for name, c := range map[string]struct {
		unknownFor time.Duration
		then, want error
	}{
		"lease still held":     {unknownFor: time.Minute},
		"lease ended":          {unknownFor: time.Minute, then: model.ErrTokenStale, want: model.ErrTokenStale},
		"leader never returns": {unknownFor: time.Hour, want: model.ErrTokenAhead},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gate := &streamGate{check: func() error { return nil }, checkInterval: tokenCheckInterval, maxPause: maxPause}
				if err := gate.pace(t.Context(), 1); err != nil {
					t.Fatal(err)
				}

				began := time.Now()
				gate.check = func() error {
					if time.Since(began) < c.unknownFor {
						return model.ErrTokenAhead
					}
					return c.then
				}
				_ = gate.verify(0) // as the watcher does; the earlier success must no longer count

				err := gate.pace(t.Context(), 1)
				paused := time.Since(began).Round(time.Second)
				if !errors.Is(err, c.want) || paused != min(c.unknownFor, maxPause) {
					t.Errorf("the write returned %v after %s, want %v", err, paused, c.want)
				}
			})
		})
	}
}

func TestDonorWaitsLimitedTimeForUnknownToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, after := time.Now(), model.ErrTokenAhead
		check := func() error {
			if time.Since(began) < 3*time.Second {
				return model.ErrTokenAhead
			}
			return after
		}
		after = nil
		if err := AwaitToken(t.Context(), check); err != nil {
			t.Errorf("after 3 s: %v", err)
		}
		began, after = time.Now(), model.ErrTokenAhead
		if err := AwaitToken(t.Context(), check); !errors.Is(err, model.ErrTokenAhead) {
			t.Errorf("never applied: %v", err)
		}
		if d := time.Since(began); d < unknownTokenTimeout || d > unknownTokenTimeout+time.Second {
			t.Errorf("waited %s", d)
		}
		began = time.Now()
		if err := AwaitToken(t.Context(), func() error { return model.ErrTokenStale }); !errors.Is(err, model.ErrTokenStale) || time.Since(began) > 0 {
			t.Errorf("stale: %v after %s", err, time.Since(began))
		}
	})
}

// TestTunnelIsRefused checks that mysqld is not dialled if the token is invalid or node.donor is false.
func TestTunnelIsRefused(t *testing.T) {
	dialled := &fakeServer{dial: func(context.Context) (net.Conn, error) { t.Error("dialled"); return nil, errors.New("no") }}
	stale := newDonor(t, dialled, func(o *Options) { o.CheckToken = func(string, uint64, string) error { return model.ErrTokenStale } })
	if _, err := stale.Tunnel(t.Context(), Lease{}); !errors.Is(err, model.ErrTokenStale) {
		t.Errorf("stale: %v", err)
	}
	off := newDonor(t, dialled, func(o *Options) { o.Disabled = true })
	if _, err := off.Tunnel(t.Context(), Lease{}); err == nil || !strings.Contains(err.Error(), "node.donor is false") {
		t.Errorf("no donor: %v", err)
	}
}

func TestThrottledTunnelFlowsWithoutLongPauses(t *testing.T) {
	limit := rate.NewLimiter(4<<20, 64<<10)
	mysqld, tunnel, result := serveTunnel(t, func(o *Options) { o.Limit = limit })
	data := bytes.Repeat([]byte("x"), 2<<20)
	began := time.Now()
	go func() {
		_, _ = mysqld.Write(data)
		_ = mysqld.Close()
	}()
	n, err := io.Copy(io.Discard, tunnel)
	took := time.Since(began)
	if err != nil || n != int64(len(data)) || took < 400*time.Millisecond {
		t.Errorf("%d bytes in %s, %v", n, took, err)
	}
	_ = tunnel.Close()
	if err := awaitResult(t, result); err != nil {
		t.Errorf("ended with %v", err)
	}
	for bytesPerSecond, want := range map[rate.Limit]int{10: 4 << 10, 1 << 20: 104857, 1 << 30: 107374182, rate.Inf: 0} {
		if got := chunkSizeFor(rate.NewLimiter(bytesPerSecond, 1)); got != want {
			t.Errorf("%v bytes a second: chunks of %d, want %d", bytesPerSecond, got, want)
		}
	}
}

func TestInvariant3StaleTokenFailsNextOverdueWrite(t *testing.T) {
	var stale atomic.Bool
	fence := &streamGate{checkInterval: time.Nanosecond, check: func() error {
		if stale.Load() {
			return model.ErrTokenStale
		}
		return nil
	}}
	var out bytes.Buffer
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = zeros.Close() }()
	sentBytes := 0
	err = transfer.Send(t.Context(), &out, transfer.SendOptions{From: zeros, Finish: func() error { return nil }, Throttle: fence.pace, OnBytes: func(n int64) {
		if sentBytes += int(n); sentBytes > 1<<20 {
			stale.Store(true)
		}
	}})
	if !errors.Is(err, model.ErrTokenStale) {
		t.Errorf("send: %v", err)
	}
	var donor *transfer.DonorError
	if _, err := transfer.Receive(t.Context(), &out, transfer.ReceiveOptions{To: io.Discard}); !errors.As(err, &donor) {
		t.Errorf("receive: %v", err)
	}
}
