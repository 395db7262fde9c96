package unixhttp

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// TestRequestOverSocket checks that the server learns the client's credentials, that the client gets the status and
// body, and that only the socket is left on disk.
func TestRequestOverSocket(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "s")
	if err := os.WriteFile(path, nil, 0o600); err != nil { // it is replaced
		t.Fatal(err)
	}
	l, err := Listen(path, 0o640)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o640 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("left in the directory: %v, %v", entries, err)
	}
	h := &http.Server{ConnContext: WithPeer, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/nan" {
			WriteJSON(w, http.StatusOK, math.NaN())
			return
		}
		peer, known := PeerOf(r.Context())
		WriteJSON(w, http.StatusAccepted, known && int(peer.Pid) == os.Getpid() && int(peer.Uid) == os.Geteuid())
	})}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- ServeUntil(ctx, h, func() error { return h.Serve(l) }, func() {}) }()

	if status, body, err := Request(t.Context(), path, http.MethodGet, "/", nil); err != nil || status != http.StatusAccepted || string(body) != "true\n" {
		t.Errorf("status %d, %q, %v", status, body, err)
	}
	if status, body, err := Request(t.Context(), path, http.MethodPost, "/nan", 1); err != nil || status != http.StatusInternalServerError || !strings.Contains(string(body), "failed") {
		t.Errorf("no JSON: status %d, %q, %v", status, body, err)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if _, _, err := Request(t.Context(), path, http.MethodGet, "/", nil); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("after the end: %v", err)
	}
}
