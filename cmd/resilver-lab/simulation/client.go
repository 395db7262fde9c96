//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

const (
	clientAccount = "app"
	// clientTimeout is how long a client waits for a commit before it drops the connection.
	clientTimeout = 20 * time.Second
)

// clients write to every server all the time, so any server that is writable gets writes. No partition affects them.
type clients struct {
	lastID  int64
	writes  []write // the acknowledged ones
	stopped bool
	// idleUntil is the end of a period without writes.
	idleUntil time.Time
}

// write is a row for which a client has received an OK.
type write struct {
	id int64
	on *Node
	at time.Time
	// mayBeLost names the documented exception that applies to it, if any.
	mayBeLost string
}

func (c *Cluster) startClients() {
	host := c.m.AddHost("clients")
	for _, n := range c.Nodes {
		for range 2 {
			host.Spawn([]string{"client"}, func(ctx context.Context) int {
				c.runClient(ctx, n)
				return 0
			})
		}
	}
}

// runClient inserts rows on one server. It skips attempts that can only be refused, which would just cost time.
func (c *Cluster) runClient(ctx context.Context, n *Node) {
	db := openDatabase("tcp", fmt.Sprintf("%s:%d", n.Addr, sqlPort), clientAccount, clientAccount)
	for !c.clients.stopped {
		time.Sleep(c.between(20*time.Millisecond, 700*time.Millisecond))
		if st, _ := n.Server(); !st.Writable || n.writableByMistake || machine.Now().Before(c.clients.idleUntil) || c.clients.stopped {
			continue
		}

		c.clients.lastID++
		id := c.clients.lastID
		attempt, cancel := context.WithTimeout(ctx, clientTimeout)
		_, err := db.ExecContext(attempt, fmt.Sprintf("INSERT INTO shop.t (id, v) VALUES (%d, %d)", id, id))
		cancel()
		if err == nil {
			c.acknowledged(n, id)
		}
	}
}

// applyLoad implements Setup.BusyReplicas. A replica then needs about four fifths of the time between two commits.
func (n *Node) applyLoad() {
	if n.c.BusyReplicas {
		n.DataDisk.SyncTime = 2 * time.Millisecond
		if st, _ := n.Server(); st.Channel != nil && st.Channel.Unapplied < 20 {
			n.DataDisk.SyncTime = 280 * time.Millisecond
		}
	}
}
