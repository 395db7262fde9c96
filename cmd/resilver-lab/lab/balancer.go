package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"resilver/deploy"
)

// StartBalancer runs HAProxy before a lab of three nodes, by the file that is offered to users. It
// returns where that takes writes, and what ends it.
func (c *Cluster) StartBalancer(ctx context.Context) (writes string, stop func(), err error) {
	text, err := deploy.Files.ReadFile("haproxy/haproxy.cfg")
	if err != nil {
		return "", nil, err
	}
	host := fmt.Sprintf("127.0.%d.100", c.setup.Subnet)
	places := []string{"127.0.0.1:", host + ":"}
	for i, address := range c.Addresses() {
		places = append(places, fmt.Sprintf("10.0.0.%d:3306", 11+i), address)
	}
	file := filepath.Join(c.Dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(strings.NewReplacer(places...).Replace(string(text))), 0o600); err != nil {
		return "", nil, err
	}
	cmd := exec.Command("haproxy", "-db", "-f", file)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return "", nil, fmt.Errorf("start HAProxy, of the package haproxy: %w", err)
	}
	writes, stop = host+":3306", func() { _ = errors.Join(cmd.Process.Kill(), cmd.Wait()) }
	err = WaitFor(ctx, showDeadline, "HAProxy to listen", func(ctx context.Context) (bool, string) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", writes)
		return err == nil && conn.Close() == nil, fmt.Sprint(err)
	})
	if err != nil {
		stop()
		return "", nil, err
	}
	return writes, stop, nil
}
