//go:build simulation

package simulation

import (
	"path/filepath"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// Step is a moment at which a sidecar changes something: it sends a statement or has its result, replaces or removes a
// file, writes to its log, or reaches a failpoint.
type Step struct {
	Node *Node
	// Name is the same for all steps of a kind, such as "sends STOP REPLICA IO_THREAD".
	Name string
	// ChangedServer is true after a statement that has changed the server's threads, source, semi-sync or read_only.
	ChangedServer bool
	// CanFail is true for a statement. If OnStep then sets Err, the statement fails with it, or its reply is lost.
	CanFail bool
	Err     error
}

// step lets the test inject faults. If they stop the calling process, it goes no further.
func (c *Cluster) step(s *Step) {
	if c.OnStep != nil {
		machine.Outside(func() { c.OnStep(s) })
		machine.Yield()
	}
}

// AtStep calls do once, at the next step of the node's sidecar whose name begins with prefix. That step waits for it. The
// returned function waits until do has returned.
func (n *Node) AtStep(prefix string, do func(*Step)) (await func()) {
	c, earlier := n.c, n.c.OnStep
	var began, ended bool
	c.OnStep = func(s *Step) {
		if earlier != nil {
			earlier(s)
		}
		if !began && s.Node == n && strings.HasPrefix(s.Name, prefix) {
			began = true
			c.note("at the step: %s %s", n, s.Name)
			do(s)
			ended = true
		}
	}
	return func() {
		c.Await(n.Name+" "+prefix, 2*time.Minute, func() string {
			if !ended {
				return "it has not"
			}
			return ""
		})
	}
}

func (c *Cluster) beforeWrite(p *machine.Process, operation, path string) {
	if n := c.nodeOf(p); n != nil && p == n.Sidecar && operation != "syncs" {
		c.step(&Step{Node: n, Name: operation + " " + strings.Trim(filepath.Base(path), "0123456789")})
	}
}

// between returns a random duration.
func (c *Cluster) between(least, most time.Duration) time.Duration {
	return least + time.Duration(c.rand.Int64N(int64(most-least)+1))
}
