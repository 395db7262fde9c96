package container

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"testing"
)

// TestStatusPageTunnelAdmitsOnlyTheHost matters because other containers on the network can reach the same port.
func TestStatusPageTunnelAdmitsOnlyTheHost(t *testing.T) {
	const host, neighbour = "127.0.0.2", "127.0.0.3"
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Host) }))
	defer page.Close()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var runs sync.WaitGroup
	defer runs.Wait() // the tunnel must return although the host keeps its connection open
	defer cancel()
	runs.Go(func() {
		tunnel(ctx, l, page.Listener.Addr().String(), func() []netip.Addr { return []netip.Addr{netip.MustParseAddr(host)} })
	})
	// The sidecar relies on the Host header, so the tunnel must pass it on unchanged.
	for from, want := range map[string]string{host: l.Addr().String(), neighbour: ""} {
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+l.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		var got []byte
		resp, err := (&http.Client{Transport: &http.Transport{DialContext: dialer.DialContext}}).Do(req)
		if err == nil {
			got, err = io.ReadAll(resp.Body)
			_ = resp.Body.Close()
		}
		if string(got) != want {
			t.Errorf("%s is answered %q, %v; want %q", from, got, err, want)
		}
	}
}
