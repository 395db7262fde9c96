package admin

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/config/secret"
)

func TestInvariant13LentIdentityIsSealedForOneRequest(t *testing.T) {
	const key = "AGE-SECRET-KEY-1EXAMPLE"
	dir, d := tempDir(t), &fakeDaemon{}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	startServer(t, Options{Socket: filepath.Join(dir, "s"), Daemon: d, Logger: slog.New(slog.NewTextHandler(log, nil))})
	c := dialServer(t, filepath.Join(dir, "s"))

	request := RestoreRequest{LentIdentity: LentIdentity{Identity: secret.New(key)}}
	if err := c.seal(t.Context(), &request.LentIdentity); err != nil {
		t.Fatal(err)
	}
	for i, wantError := range []bool{false, true} {
		if err := c.post(t.Context(), "restore", request, nil); (err != nil) != wantError {
			t.Errorf("request %d: %v", i+1, err)
		}
	}

	if len(d.asked) != 1 || !strings.Contains(d.asked[0], key) {
		t.Errorf("the daemon was asked %q", d.asked)
	}
	// The log has the request as it was on the socket.
	if logged, err := os.ReadFile(log.Name()); err != nil || !strings.Contains(string(logged), "sealed_identity") || strings.Contains(string(logged), key) {
		t.Errorf("the log has %s, %v", logged, err)
	}
}
