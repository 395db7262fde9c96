//go:build proof

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/sys/testtier"
)

// haproxyFiles are the directories under deploy that contain a haproxy.cfg.
var haproxyFiles = []string{"haproxy", "container"}

func shippedHAProxyConfig(t *testing.T, dir string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "deploy", dir, "haproxy.cfg"))
	must(t, err)
	return string(text)
}

// stubCluster is three stub nodes and a real HAProxy in a network namespace of their own. The nodes have the
// addresses of the shipped configuration.
type stubCluster struct {
	t             *testing.T
	host          *lab.Node
	configFile    string
	db1, db2, db3 *stubNode
}

// onStubClusters runs a test once for each shipped configuration. db1 is the primary, and HAProxy is not started yet.
func onStubClusters(t *testing.T, test func(*testing.T, *stubCluster)) {
	t.Helper()
	testtier.Integration(t)
	for _, dir := range haproxyFiles {
		t.Run(dir, func(t *testing.T) {
			t.Parallel()
			test(t, newStubCluster(t, dir))
		})
	}
}

func newStubCluster(t *testing.T, dir string) *stubCluster {
	t.Helper()
	c := &stubCluster{t: t, host: new(lab.Node), configFile: filepath.Join(t.TempDir(), "haproxy.cfg")}
	c.host.Namespace = newNetworkNamespace(t)
	c.run("ip", "link", "set", "lo", "up")

	config := shippedHAProxyConfig(t, dir)
	var nodes []*stubNode
	for i := range 3 {
		name, address := fmt.Sprint("db", i+1), fmt.Sprint("10.0.0.", 11+i)
		c.run("ip", "address", "add", address+"/32", "dev", "lo")
		nodes = append(nodes, c.startNode(name, address))
		config = strings.ReplaceAll(config, " "+name+":3306", " "+address+":3306")
	}
	c.db1, c.db2, c.db3 = nodes[0], nodes[1], nodes[2]
	c.db1.primary.Store(true)

	// The nodes have port 3306 on their addresses, so HAProxy cannot bind the wildcard address.
	config = strings.ReplaceAll(config, "bind :", "bind 127.0.0.1:")
	must(t, os.WriteFile(c.configFile, []byte(config), 0o600))
	t.Cleanup(func() {
		if t.Failed() {
			log, err := os.ReadFile(c.configFile + ".log")
			t.Logf("HAProxy's log (error: %v):\n%s", err, log)
		}
	})
	return c
}

// newNetworkNamespace returns the path of an unnamed namespace, which cannot outlive the test's processes.
func newNetworkNamespace(t *testing.T) string {
	t.Helper()
	var namespace *os.File
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			namespace, err = os.Open("/proc/thread-self/ns/net")
		}
		created <- err
	}()
	must(t, <-created)
	t.Cleanup(func() { _ = namespace.Close() })
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd())
}

// run runs a command in the cluster's network.
func (c *stubCluster) run(argv ...string) {
	c.t.Helper()
	args := append([]string{"--net=" + c.host.Namespace, "--"}, argv...)
	if out, err := exec.CommandContext(c.t.Context(), "nsenter", args...).CombinedOutput(); err != nil {
		c.t.Fatalf("%s: %v: %s", strings.Join(argv, " "), err, out)
	}
}

func (c *stubCluster) startHAProxy(args ...string) *lab.HAProxy {
	c.t.Helper()
	proxy, err := c.host.StartHAProxy(c.configFile, args...)
	must(c.t, err)
	c.t.Cleanup(proxy.Stop)
	return proxy
}

// loseNetwork silently drops all packets between HAProxy and the nodes for a while.
func (c *stubCluster) loseNetwork(duration time.Duration) {
	c.t.Helper()
	c.run("nft", `add table ip loss
		add chain ip loss input { type filter hook input priority 0; }
		add rule ip loss input ip daddr 10.0.0.0/24 drop`)
	time.Sleep(duration)
	c.run("nft", "delete table ip loss")
}

// stubNode stands in for a sidecar and its mysqld. The server sends the node's name, and then echoes.
type stubNode struct {
	name    string
	primary atomic.Bool
	hung    atomic.Bool // the sidecar's port accepts connections, but checks get no response

	sessions    atomic.Int64 // accepted so far
	writeChecks atomic.Int64 // requests for /primary so far
	state       atomic.Value // the last X-Haproxy-Server-State header
}

func (c *stubCluster) startNode(name, address string) *stubNode {
	c.t.Helper()
	n := &stubNode{name: name}
	n.state.Store("")

	sidecar := &http.Server{Handler: n, ReadHeaderTimeout: time.Minute}
	checks := c.listen(address + ":7375")
	go func() { _ = sidecar.Serve(checks) }()
	c.t.Cleanup(func() { _ = sidecar.Close() })

	server := c.listen(address + ":3306")
	go func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}
			n.sessions.Add(1)
			go func() {
				_, _ = fmt.Fprintln(conn, name)
				_, _ = io.Copy(conn, conn)
				_ = conn.Close()
			}()
		}
	}()
	return n
}

func (c *stubCluster) listen(address string) (listener net.Listener) {
	c.t.Helper()
	must(c.t, c.host.InNetworkNamespace(func() (err error) {
		listener, err = new(net.ListenConfig).Listen(c.t.Context(), "tcp", address)
		return err
	}))
	c.t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// ServeHTTP answers /primary and /replica.
func (n *stubNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for n.hung.Load() {
		if lab.Sleep(r.Context(), 10*time.Millisecond) != nil {
			panic(http.ErrAbortHandler)
		}
	}

	wantsPrimary := r.URL.Path == "/primary"
	if wantsPrimary {
		n.writeChecks.Add(1)
	}
	if state := r.Header.Get("X-Haproxy-Server-State"); state != "" {
		n.state.Store(state)
	}
	if wantsPrimary != n.primary.Load() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// awaitState waits until HAProxy reports this state to the node, such as "DOWN".
func (c *stubCluster) awaitState(n *stubNode, want string) {
	c.t.Helper()
	must(c.t, lab.Poll(c.t.Context(), 5*time.Second, time.Millisecond, n.name+" to be reported "+want, func(context.Context) (bool, string) {
		state := fmt.Sprint(n.state.Load())
		return strings.HasPrefix(state, want+";"), state
	}))
}

// stubSession is a client's connection to HAProxy's port for writes.
type stubSession struct {
	net.Conn
	node string
}

const stubSessionTimeout = 20 * time.Second

func (c *stubCluster) connect() (*stubSession, error) {
	s := new(stubSession)
	err := c.host.InNetworkNamespace(func() (err error) {
		s.Conn, err = new(net.Dialer).DialContext(c.t.Context(), "tcp", "127.0.0.1:3306")
		return err
	})
	if err != nil {
		return nil, err
	}

	_ = s.SetDeadline(time.Now().Add(stubSessionTimeout))
	name, err := bufio.NewReader(s).ReadString('\n')
	if err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("read the greeting: %w", err)
	}
	s.node = strings.TrimSpace(name)
	return s, nil
}

// awaitSession connects until a session reaches the node, and returns that session.
func (c *stubCluster) awaitSession(n *stubNode) (session *stubSession) {
	c.t.Helper()
	must(c.t, lab.Poll(c.t.Context(), 30*time.Second, 10*time.Millisecond, "a session on "+n.name, func(context.Context) (bool, string) {
		s, err := c.connect()
		if err != nil {
			return false, err.Error()
		}
		c.t.Cleanup(func() { _ = s.Close() })
		session = s
		return s.node == n.name, s.node
	}))
	return session
}

// startSettled starts HAProxy, and returns a session on db1 once the first checks are over.
func (c *stubCluster) startSettled() *stubSession {
	c.t.Helper()
	c.startHAProxy()
	time.Sleep(1500 * time.Millisecond)
	return c.awaitSession(c.db1)
}

func (s *stubSession) ping() error {
	_ = s.SetDeadline(time.Now().Add(stubSessionTimeout))
	if _, err := s.Write([]byte{0}); err != nil {
		return err
	}
	_, err := s.Read(make([]byte, 1))
	return err
}

// awaitEnd returns when the session is closed, or after stubSessionTimeout.
func (s *stubSession) awaitEnd() {
	_ = s.SetDeadline(time.Now().Add(stubSessionTimeout))
	_, _ = io.Copy(io.Discard, s)
}

// keepConnecting opens a short session every 10 ms. The returned function waits for them and returns their errors.
func (c *stubCluster) keepConnecting() (stop func() []error) {
	var (
		running sync.WaitGroup
		mu      sync.Mutex
		errs    []error
	)
	attempt := func() {
		s, err := c.connect()
		if err == nil {
			err = s.ping()
			_ = s.Close()
		}
		if err != nil {
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
		}
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	running.Go(func() {
		for lab.Sleep(ctx, 10*time.Millisecond) == nil {
			running.Go(attempt)
		}
	})
	return func() []error {
		cancel()
		running.Wait()
		return errs
	}
}
