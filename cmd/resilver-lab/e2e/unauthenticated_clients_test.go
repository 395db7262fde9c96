//go:build proof

package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	bin "encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// unauthenticatedClient has no key, and reconnects as soon as it is disconnected.
type unauthenticatedClient struct {
	name, network, port string
	payload             []byte
	repeats             bool // it sends the payload repeatedly without reading, instead of waiting
}

// unauthenticatedClients returns the most expensive known clients for each port.
func unauthenticatedClients() (all []unauthenticatedClient) {
	label := []byte("\xf4\x03lab")
	encrypted := func(announced, sent int) []byte {
		return append(bin.BigEndian.AppendUint32(append(slices.Clone(label), 10), uint32(announced)), bytes.Repeat([]byte{1}, sent)...)
	}
	header := "GET /replica HTTP/1.1\r\nHost: localhost\r\n"
	for i := 0; len(header) < 16<<10; i++ {
		header += fmt.Sprintf("%x:\n", i)
	}
	get := func(path string) []byte {
		return []byte("GET " + path + " HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n")
	}
	for _, port := range []string{"7373", "7374", "7375"} {
		all = append(all, unauthenticatedClient{"silent", "tcp", port, nil, false})
	}
	return append(all,
		unauthenticatedClient{"18 MB", "tcp", "7373", encrypted(18<<20, 18<<20-1), false},
		unauthenticatedClient{"nearly all that may wait", "tcp", "7373", encrypted(1e6, 1e6-1), false},
		unauthenticatedClient{"whole messages", "tcp", "7373", encrypted(1e6, 1e6), true},
		unauthenticatedClient{"packets", "udp", "7373", append(slices.Clone(label), bytes.Repeat([]byte{1}, 60000)...), true},
		unauthenticatedClient{"a hello", "tcp", "7374", tlsClientHello(1), true},
		unauthenticatedClient{"a hello of many words", "tcp", "7374", tlsClientHello(30000), false},
		unauthenticatedClient{"a header of many lines", "tcp", "7375", []byte(header), false},
		unauthenticatedClient{"whole such headers", "tcp", "7375", []byte(header + "\r\n"), true},
		unauthenticatedClient{"metrics", "tcp", "7375", get("/metrics"), true},
		unauthenticatedClient{"the status", "tcp", "7375", get("/status.json"), true})
}

// tlsClientHello returns a ClientHello that offers this many protocols besides the peers' own.
func tlsClientHello(protocols int) []byte {
	here, there := net.Pipe()
	go func() {
		_ = here.SetReadDeadline(time.Now()) // nobody answers
		_ = tls.Client(here, &tls.Config{ServerName: "db2", NextProtos: append(slices.Repeat([]string{"a"}, protocols), "resilver-peer/1")}).HandshakeContext(context.Background())
		_ = here.Close()
	}()
	said, _ := io.ReadAll(there)
	return said
}

// unverifiedTLS is the TLS configuration of the unauthenticated clients.
var unverifiedTLS = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // the lab's own

// run reconnects until ctx is cancelled.
func (s unauthenticatedClient) run(ctx context.Context, host, scheme string) {
	for ctx.Err() == nil {
		conn, err := (&net.Dialer{}).DialContext(ctx, s.network, net.JoinHostPort(host, s.port))
		if err != nil {
			continue
		}
		raw := conn
		stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
		if s.port == "7375" && scheme == "https" {
			conn = tls.Client(conn, unverifiedTLS)
		}
		for _, err = conn.Write(s.payload); err == nil && s.repeats; _, err = conn.Write(s.payload) {
			time.Sleep(time.Millisecond) // the lab's servers need the machine, too
		}
		_, _ = io.Copy(io.Discard, conn)
		stop()
		_ = raw.Close()
	}
}

// maxFloodGrowthMB is the resident memory that unauthenticated clients may add to an idle sidecar's. The total is not
// limited, because most of it is the mapped program file.
const maxFloodGrowthMB = 35

// TestUnauthenticatedClientsCostLittle opens 40 connections of each kind, and then of all kinds at once. An idle
// sidecar must grow little and log little. A member on the same host, a load balancer and a metrics collector must
// still be served.
func TestUnauthenticatedClientsCostLittle(t *testing.T) { // not beside others, whose machine it would take
	// As it is given to users: the race detector has memory of its own.
	plain := filepath.Join(filepath.Dir(binary), "resilver-plain")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-o", plain, "resilver/cmd/resilver") //nolint:gosec // of this repository
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c := upWith(t, lab.Options{Engine: lab.MariaDB, DataMB: 1, Binary: plain, SidecarConfig: map[string]string{"log.level": "info"}})
	n := c.Node(2)
	floodNode(t, c, n, "http", unauthenticatedClients())

	web, cert := filepath.Join(c.Dir, "web.yaml"), filepath.Join(c.Dir, "certs", n.Name)
	must(t, os.WriteFile(web, fmt.Appendf(nil, "tls_server_config: {cert_file: %[1]s.crt, key_file: %[1]s.key}\n", cert), 0o600))
	must(t, n.SetConfig(map[string]string{"http.web_config": web}))
	restartWithFailpoint(t, n, "")
	floodNode(t, c, n, "https", slices.DeleteFunc(unauthenticatedClients(), func(s unauthenticatedClient) bool { return s.port != "7375" }))

	log, err := os.ReadFile(n.SidecarLog())
	must(t, err)
	if lines := bytes.Count(log, []byte("\n")); lines > 200 {
		t.Errorf("the log has %d lines", lines)
	}
}

// floodNode connects 40 clients of each kind to a node, and then 40 of all kinds.
func floodNode(t *testing.T, c *lab.Cluster, n *lab.Node, scheme string, all []unauthenticatedClient) {
	t.Helper()
	pid := n.PID(lab.Sidecar)
	idle := peakResidentMB(t, pid)
	t.Logf("%5.1f MB  before, with %s", idle, scheme)

	for _, kinds := range append(slices.Collect(slices.Chunk(all, 1)), all) {
		name := kinds[0].port + ": " + kinds[0].name
		if len(kinds) > 1 {
			name = "all kinds"
		}
		ctx, cancel := context.WithCancel(t.Context())
		var crowd sync.WaitGroup
		for i := range 40 {
			crowd.Go(func() { kinds[i%len(kinds)].run(ctx, n.Address, scheme) })
		}
		time.Sleep(2 * time.Second)
		requireStillServed(t, name, scheme, c.Node(3), n)
		cancel()
		crowd.Wait()

		peak := peakResidentMB(t, pid)
		t.Logf("%5.1f MB  %s", peak, name)
		if peak-idle > maxFloodGrowthMB {
			t.Errorf("%s: the sidecar grew by %.1f MB, want at most %d MB", name, peak-idle, maxFloodGrowthMB)
		}
	}
}

// requireStillServed sends a node each kind of request that a member, a load balancer and a metrics collector send.
func requireStillServed(t *testing.T, name, scheme string, member, n *lab.Node) {
	t.Helper()
	var said admin.Doctor
	must(t, member.RunResilverJSON(t.Context(), &said, "doctor"))
	if !slices.ContainsFunc(said.Findings, func(f admin.Finding) bool {
		return f.ID == "ports" && f.Node == n.Name && f.Verdict == model.Pass
	}) {
		t.Errorf("%s: %s finds %+v", name, member.Name, said.Findings)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: unverifiedTLS}}
	for _, path := range []string{"/replica", "/metrics"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, scheme+"://"+n.HTTPAddress()+path, nil)
		must(t, err)
		resp, err := client.Do(req)
		must(t, err)
		must(t, resp.Body.Close())
		if resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s is answered with %s", name, path, resp.Status)
		}
	}
}

// peakResidentMB returns the peak resident memory of a process since the last call.
func peakResidentMB(t *testing.T, pid int) float64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kiB float64
	_, err = fmt.Sscan(rest, &kiB)
	must(t, err)
	must(t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o600))
	return kiB * 1024 / 1e6
}
