//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

// This file has the faults that keep a replica from being up to date or eligible. They block until they are in effect.

// CutReplication drops the packets between this server and another one for d. The sidecars still reach each other.
func (n *Node) CutReplication(other *Node, d time.Duration) {
	n.Partition([]*Node{other}, Both, d, sqlPort)
}

// LoseAcknowledgements lets a semi-sync replica receive transactions for d without acknowledging any.
func (n *Node) LoseAcknowledgements(d time.Duration) {
	n.c.note("the acknowledgements of %s are lost for %s", n, d)
	n.losesAcksUntil = machine.Now().Add(d)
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

// MakeWritableByMistake turns read_only off on a replica. Until its sidecar has undone that, no client writes to it,
// and the checks do not take it for a primary.
func (n *Node) MakeWritableByMistake() {
	n.c.note("an administrator makes %s writable", n)
	n.writableByMistake = true
	n.c.must(n.SQL("SET GLOBAL read_only = OFF"))
}

// FailStatements makes those statements of the sidecar fail for d that contain the text.
func (n *Node) FailStatements(text string, d time.Duration) {
	n.c.note("on %s, statements with %q fail for %s", n, text, d)
	n.failingText, n.failingUntil = text, machine.Now().Add(d)
}

// statementFaults is the state of FailStatements.
type statementFaults struct {
	failingText      string
	failingUntil     time.Time
	failedStatements int
}

func (f *statementFaults) errorFor(s mysqlsim.Statement) error {
	if s.User != sidecarAccount || !machine.Now().Before(f.failingUntil) || !strings.Contains(s.Text, f.failingText) {
		return nil
	}
	f.failedStatements++
	return &mysqlsim.Error{Number: 1317, Message: "Query execution was interrupted"}
}
