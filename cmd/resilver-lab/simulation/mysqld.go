//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

const (
	sidecarAccount     = "resilver"
	replicationAccount = "repl"
)

// checksumTime is how long a checksum query takes. A scan repeats one without a pause while it waits for the primary's.
const checksumTime = time.Millisecond

func (n *Node) initializeServer() {
	n.Spawn([]string{"initialize"}, func(context.Context) int {
		n.c.must(mysqlsim.Initialize(n.c.Engine, n.datadir()))
		return 0
	}).Wait()
}

// runMysqld is the binary mysqld.
func (c *Cluster) runMysqld(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	self := machine.Current()
	n := c.nodeOf(self)
	if self.Parent() != n.Supervisor {
		return n.runTemporaryMysqld(ctx, args, stdout, stderr)
	}

	n.Mysqld, n.server = self, nil
	if err := lockDatadir(n.datadir()); err != nil {
		c.trace.add(n.Name, "mysqld cannot start: %v", err)
		return 1
	}
	time.Sleep(max(n.serverDownUntil.Sub(machine.Now()), c.between(100*time.Millisecond, time.Second)))
	server, err := mysqlsim.Start(c.Engine, args[1:], n.hooks())
	if err != nil {
		c.trace.add(n.Name, "mysqld cannot start: %v", err)
		return 1
	}
	n.server = server
	n.serverStarted()
	return serve(ctx, server)
}

// serve returns the exit status of a server, which it shuts down when ctx is cancelled.
func serve(ctx context.Context, server *mysqlsim.Server) int {
	select {
	case <-ctx.Done():
		server.Shutdown()
	case <-server.Done():
	}
	return 0
}

// lockDatadir takes InnoDB's lock until the process ends.
func lockDatadir(datadir string) error {
	file, err := os.OpenFile(filepath.Join(datadir, "ibdata1"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
}

// hooks connect the live server to the trace, the faults and the checks.
func (n *Node) hooks() mysqlsim.Hooks {
	c := n.c
	return mysqlsim.Hooks{
		Before: func(s mysqlsim.Statement) error {
			n.checkNoBusyLoop(s)
			if err := n.errorFor(s); err != nil {
				time.Sleep(time.Millisecond)
				return err
			}
			if strings.Contains(s.Text, "CRC32(") {
				time.Sleep(checksumTime)
			}
			if s.User != sidecarAccount || !changesServer(s) {
				return nil
			}
			time.Sleep(c.between(0, 3*time.Millisecond))
			step := &Step{Node: n, Name: "sends " + shapeOf(s.Text), CanFail: true}
			c.step(step)
			if step.Err != nil {
				c.trace.add(n.Name, "> %s: %v", oneLine(s.Text), step.Err)
			}
			n.beforeSidecarStatement()
			return step.Err
		},
		After: func(s mysqlsim.Statement, err error) error {
			if !changesServer(s) || s.User == clientAccount {
				return nil
			}
			n.traceStatement(s, err)
			n.checkServer()
			if s.User != sidecarAccount {
				return nil
			}
			changed := n.afterSidecarStatement()
			step := &Step{Node: n, Name: "has run " + shapeOf(s.Text), ChangedServer: changed, CanFail: true}
			if c.step(step); step.Err != nil {
				c.trace.add(n.Name, "the reply is lost")
				return mysqlsim.ErrDisconnect
			}
			return nil
		},
		Login: func(user, from string, replica bool, err error) {
			if user == replicationAccount {
				n.checkLogin(c.nodeAt(from), replica, err)
			}
		},
		LosesAck: func() bool { return machine.Now().Before(n.losesAcksUntil) },
		Unknown:  func(text string, err error) { c.Failf("the simulated mysqld does not know %q: %v", text, err) },
		Log:      func(message string) { c.trace.add(n.Name, "mysqld: %s", message) },
	}
}

// changesServer is false also for the statements with which the sidecar only looks for locks.
func changesServer(s mysqlsim.Statement) bool {
	return s.Changes && !strings.Contains(s.Text, "mysql.event") && !strings.Contains(s.Text, "mysql.help_relation") && s.Text != "XA RECOVER"
}

func (n *Node) traceStatement(s mysqlsim.Statement, err error) {
	line := "> " + oneLine(s.Text)
	if s.User != sidecarAccount {
		line = s.User + line
	}
	if err != nil {
		line += fmt.Sprint(": ", err)
	}
	n.c.trace.add(n.Name, "%s", line)
}

// shapeOf returns the leading keywords of a statement, which name its kind.
func shapeOf(statement string) string {
	words := strings.Fields(statement)
	if end := slices.IndexFunc(words, func(word string) bool { return strings.ContainsAny(word, "'`(0123456789") }); end >= 0 {
		words = words[:end]
	}
	return strings.Join(words[:min(len(words), 4)], " ")
}
