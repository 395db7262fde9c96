//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// This file has the faults that keep a replica from being up to date or eligible. They block until they are in effect.

// CutReplication drops the packets between this server and another one for d. The sidecars still reach each other.
func (n *Node) CutReplication(other *Node, d time.Duration) {
	n.Partition([]*Node{other}, Both, d, sqlPort)
}

// KeepSession runs statements as root, and then leaves the session idle for d, with its locks.
func (n *Node) KeepSession(d time.Duration, statements ...string) {
	n.c.note("a session on %s stays open for %s after %q", n, d, statements)
	ran := make(chan struct{})
	n.Spawn([]string{"mysql"}, func(ctx context.Context) int {
		db := openDatabase("unix", n.socket(), "root", "")
		defer db.Close()
		db.SetMaxOpenConns(1)
		for _, statement := range statements {
			_, err := db.ExecContext(ctx, statement)
			n.c.must(err)
		}
		close(ran)
		time.Sleep(d)
		return 0
	})
	<-ran
}

// LockForDump takes the global read lock for d.
func (n *Node) LockForDump(d time.Duration) { n.KeepSession(d, "FLUSH TABLES WITH READ LOCK") }

// StallAppliers makes the SQL threads of some replicas wait for a row lock for d. They fail after
// innodb_lock_wait_timeout.
func (c *Cluster) StallAppliers(d time.Duration, replicas ...*Node) {
	insert := c.newInsert()
	for _, n := range replicas {
		n.withoutSuperReadOnly(func() { n.KeepSession(d, "BEGIN", insert) })
	}
	c.must(c.Primary().SQL(insert))
}

// WriteErrant commits a row on a replica. On MariaDB it uses a GTID domain of its own, so that replication goes on.
func (n *Node) WriteErrant() {
	n.c.note("an administrator writes to %s", n)
	domain := n.c.byEngine("DO 0", fmt.Sprint("SET gtid_domain_id = ", slices.Index(n.c.Nodes, n)+1))
	n.withoutSuperReadOnly(func() { n.c.must(n.SQL(domain, n.c.newInsert())) })
}

func (n *Node) withoutSuperReadOnly(do func()) {
	if st, _ := n.Server(); st.SuperReadOnly {
		n.c.must(n.SQL("SET GLOBAL super_read_only = OFF"))
		defer func() { n.c.must(n.SQL("SET GLOBAL super_read_only = ON")) }()
	}
	do()
}

// newInsert returns a statement that inserts a row which no client writes.
func (c *Cluster) newInsert() string {
	c.clients.lastID++
	return fmt.Sprintf("INSERT INTO shop.t (id, v) VALUES (%d, 0)", c.clients.lastID)
}

// IdleClients stops the writes for d.
func (c *Cluster) IdleClients(d time.Duration) {
	c.note("the clients are idle for %s", d)
	c.clients.idleUntil = machine.Now().Add(d)
}
