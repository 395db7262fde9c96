package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"

	"resilver/deploy"
)

var (
	// shippedServers matches the three server lines of a backend in a shipped HAProxy configuration.
	shippedServers = regexp.MustCompile(`server db1 .*\n.*\n.*`)
	// shippedBind matches a bind line up to its port.
	shippedBind = regexp.MustCompile(`bind [\d.]*:`)
)

// HAProxy is a running HAProxy process.
type HAProxy struct {
	process *os.Process
	exited  chan struct{}
}

// StartHAProxy runs the haproxy on the PATH in the node's network. Its messages go to a file next to the
// configuration, with the suffix ".log". It does not wait for HAProxy to listen.
func (n *Node) StartHAProxy(configFile string, args ...string) (*HAProxy, error) {
	log, err := os.OpenFile(configFile+".log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("create HAProxy's log: %w", err)
	}
	defer log.Close()

	argv := n.wrapInNetwork(append([]string{"haproxy", "-db", "-f", configFile}, args...))
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

	started := make(chan error)
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		// Pdeathsig fires when the parent thread exits, so keep InNetworkNamespace from taking this thread and ending it.
		runtime.LockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // Stop kills it
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start HAProxy (package haproxy): %w", err)
	}
	return &HAProxy{process: cmd.Process, exited: exited}, nil
}

// PID returns the process ID, which a reload passes to the next process with -sf.
func (h *HAProxy) PID() int { return h.process.Pid }

// Stop kills HAProxy and waits for it to exit. It may be called twice.
func (h *HAProxy) Stop() {
	_ = h.process.Kill() // it may have exited already
	<-h.exited
}

// StartBalancer runs HAProxy in front of the cluster with deploy/haproxy/haproxy.cfg. It returns the address for
// writes, and a function that stops HAProxy.
func (c *Cluster) StartBalancer(ctx context.Context) (writeAddress string, stop func(), err error) {
	config, err := deploy.Files.ReadFile("haproxy/haproxy.cfg")
	if err != nil {
		return "", nil, err
	}
	return c.StartBalancerWithConfig(ctx, string(config))
}

// StartBalancerWithConfig is like StartBalancer, but takes the text of either shipped configuration. It replaces only
// the addresses.
func (c *Cluster) StartBalancerWithConfig(ctx context.Context, config string) (writeAddress string, stop func(), err error) {
	host := c.clientHost()
	var servers []string
	for i, address := range c.Addresses() {
		servers = append(servers, "server "+c.Nodes[i].Name+" "+address)
	}
	config = shippedServers.ReplaceAllString(config, strings.Join(servers, "\n    "))
	config = shippedBind.ReplaceAllString(config, "bind "+host.Address+":")

	file := filepath.Join(c.Dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return "", nil, err
	}
	proxy, err := host.StartHAProxy(file)
	if err != nil {
		return "", nil, err
	}

	writeAddress = host.Address + ":3306"
	err = WaitFor(ctx, settleTimeout, "HAProxy to listen", func(ctx context.Context) (bool, string) {
		conn, err := c.dial(ctx, "tcp", writeAddress)
		return err == nil && conn.Close() == nil, fmt.Sprint(err)
	})
	if err != nil {
		proxy.Stop()
		return "", nil, err
	}
	return writeAddress, proxy.Stop, nil
}
