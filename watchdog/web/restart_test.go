package web

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// TestNoRequestIsLostAcrossRestart covers a service manager that holds the port while one process replaces another. One
// of the two must answer each request.
func TestNoRequestIsLostAcrossRestart(t *testing.T) {
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = port.Close() }()
	serve := func() (end func()) {
		file, err := port.(*net.TCPListener).File()
		if err != nil {
			t.Fatal(err)
		}
		w, err := Listen(Options{Listen: "kept", Open: func(string) (net.Listener, error) { return net.FileListener(file) },
			Gatherer: prometheus.NewRegistry(), Node: &fakeNode{}, Logger: slog.New(slog.DiscardHandler)})
		if err := file.Close(); err != nil {
			t.Fatal(err)
		}
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- w.Serve(ctx) }()
		return func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}
	clients, enough := sync.WaitGroup{}, make(chan struct{})
	for range 8 {
		clients.Go(func() {
			for {
				select {
				case <-enough:
					return
				default:
				}
				if said, err := getHealthy(port.Addr().String()); len(said) < 20 {
					t.Errorf("somebody was told %q, %v", said, err)
				}
			}
		})
	}
	end := serve()
	for range 100 {
		time.Sleep(5 * time.Millisecond)
		end()
		end = serve()
	}
	close(enough)
	clients.Wait()
	end()
}

// getHealthy requests /-/healthy on a new connection, as a simple load balancer does.
func getHealthy(address string) (string, error) {
	conn, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := io.WriteString(conn, "GET /-/healthy HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	said, err := io.ReadAll(conn)
	return string(said), err
}
