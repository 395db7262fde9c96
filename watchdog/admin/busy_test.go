package admin

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

func TestTooManyRequestsAreRefused(t *testing.T) {
	d := &fakeDaemon{block: make(chan struct{})}
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: d})
	c := dialServer(t, socket)
	var wg sync.WaitGroup
	busy := make(chan struct{}, 2*maxRequests)
	for range 2 * maxRequests {
		wg.Go(func() {
			_, err := c.Status(t.Context())
			var e *Error
			if errors.As(err, &e) && e.Code == CodeBusy {
				busy <- struct{}{}
			} else if err != nil {
				t.Errorf("status: %v", err)
			}
		})
	}
	for range maxRequests {
		select {
		case <-busy:
		case <-time.After(10 * time.Second):
			t.Fatal("no request was turned away")
		}
	}
	close(d.block)
	wg.Wait()
}

// The end of the server does not wait for ever for one who asks.
func TestServeReturnsDespiteHangingRequest(t *testing.T) {
	d := &fakeDaemon{block: make(chan struct{})}
	socket := filepath.Join(tempDir(t), "s")
	stop := startServer(t, Options{Socket: socket, Daemon: d})
	c := dialServer(t, socket)
	ended := make(chan error, 1)
	go func() { _, err := c.Status(context.Background()); ended <- err }()
	time.AfterFunc(200*time.Millisecond, func() { close(d.block) })
	stop()
	if err := <-ended; err != nil {
		var u *UnreachableError
		if !errors.As(err, &u) {
			t.Errorf("status: %v", err)
		}
	}
}

// TestUnfinishedRequestsDoNotBlockOthers matters because every member of the socket's group can open connections.
func TestUnfinishedRequestsDoNotBlockOthers(t *testing.T) {
	socket := filepath.Join(tempDir(t), "s")
	startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}})
	for range 2 * maxConns {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		_, _ = io.WriteString(conn, "POST /v1/pause HTTP/1.1\r\nHost: db1\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n")
		if _, err := conn.Read(make([]byte, 100)); err != nil { // it waits for the body
			t.Fatal(err)
		}
	}
	if _, err := dialServer(t, socket).Status(t.Context()); err != nil {
		t.Error(err)
	}
}
