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

// shippedServers are the three of each backend in that file.
var shippedServers = regexp.MustCompile(`server db1 .*\n.*\n.*`)

// StartBalancer runs HAProxy before the lab, by the file that is offered to users. It
// returns where that takes writes, and what ends it.
func (c *Cluster) StartBalancer(ctx context.Context) (writes string, stop func(), err error) {
	text, err := deploy.Files.ReadFile("haproxy/haproxy.cfg")
	if err != nil {
		return "", nil, err
	}
	host := c.clients().Address
	var servers []string
	for i, address := range c.Addresses() {
		servers = append(servers, "server "+c.Nodes[i].Name+" "+address)
	}
	text = shippedServers.ReplaceAll(text, []byte(strings.Join(servers, "\n    ")))
	file := filepath.Join(c.Dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(string(text), "127.0.0.1:", host+":")), 0o600); err != nil {
		return "", nil, err
	}
	argv := c.clients().onHost([]string{"haproxy", "-db", "-f", file})
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started, ended := make(chan error), make(chan struct{})
	go func() { // it is killed with the thread that has started it, and those of OnHost end
		defer close(ended)
		runtime.LockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // it is killed
		}
	}()
	if err := <-started; err != nil {
		return "", nil, fmt.Errorf("start HAProxy (package haproxy): %w", err)
	}
	writes, stop = host+":3306", func() { _ = cmd.Process.Kill(); <-ended }
	err = WaitFor(ctx, showDeadline, "HAProxy to listen", func(ctx context.Context) (bool, string) {
		conn, err := c.dial(ctx, "tcp", writes)
		return err == nil && conn.Close() == nil, fmt.Sprint(err)
	})
	if err != nil {
		stop()
		return "", nil, err
	}
	return writes, stop, nil
}
