package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// A backup's stream is asked for by the tool's name and a number, under the
// lease, and refused like a tunnel.
func TestBackupStreamCarriesRequestAndChecksToken(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.Backup = func(_ context.Context, req BackupRequest) (Serve, error) {
		switch req.Token {
		case 41:
			return nil, fmt.Errorf("look: %w", model.ErrTokenStale)
		case 43:
			return nil, fmt.Errorf("look: %w", model.ErrTokenAhead)
		}
		return func(_ context.Context, conn net.Conn) error {
			fmt.Fprintf(conn, "%s %s %d %s %d", req.Caller, req.ClusterID, req.Token, req.Tool, req.Parallel)
			_ = conn.(interface{ CloseWrite() error }).CloseWrite()
			_, err := io.Copy(io.Discard, conn)
			return err
		}, nil
	}
	setHandlers(t, b, h)
	conn, err := a.Client().Backup(testContext(t), "db2", "c1", 42, "mariabackup", 2)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	if got, err := io.ReadAll(conn); err != nil || string(got) != "db1 c1 42 mariabackup 2" {
		t.Errorf("%q, %v", got, err)
	}
	for token, want := range map[uint64]error{41: model.ErrTokenStale, 43: model.ErrTokenAhead} {
		if _, err := a.Client().Backup(testContext(t), "db2", "c1", token, "mariabackup", 0); !errors.Is(err, want) {
			t.Errorf("token %d: %v", token, err)
		}
	}
}

// What a request could smuggle into a command line is refused at the port.
func TestBackupRequestCarriesNamesAndNumbersOnly(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	h := refusingHandlers()
	h.Backup = func(context.Context, BackupRequest) (Serve, error) {
		t.Error("a bad request was handed on")
		return nil, errors.New("no")
	}
	setHandlers(t, b, h)
	for _, bad := range []struct {
		tool     string
		parallel int
	}{{"", 1}, {"--x", 1}, {"/bin/sh", 1}, {"a b", 1}, {"..", 1}, {"mariabackup", -1}, {"mariabackup", maxParallel + 1}} {
		_, err := a.Client().Backup(testContext(t), "db2", "c1", 1, bad.tool, bad.parallel)
		var remote *RemoteError
		if !errors.As(err, &remote) || remote.Status != http.StatusBadRequest {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}
