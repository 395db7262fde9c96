//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// This file has the faults that change a server's data, and call for healing. They block while their statements run.

// PurgeBinaryLogs deletes all of the server's binary logs, whether or not its replicas have read them.
func (n *Node) PurgeBinaryLogs() error {
	n.c.note("an operator purges the binary logs of %s", n)
	n.c.data.logsDiscarded = true
	if err := n.SQL("FLUSH LOCAL BINARY LOGS"); err != nil {
		return err
	}
	time.Sleep(1100 * time.Millisecond) // BEFORE compares whole seconds
	return n.SQL("PURGE BINARY LOGS BEFORE NOW()")
}

// DeleteRow deletes a row on this server only, and leaves no GTID.
func (n *Node) DeleteRow(id int64) error {
	n.c.note("an operator deletes row %d on %s only", id, n)
	n.c.data.strayRows = append(n.c.data.strayRows, id)
	n.c.data.deletedRows = append(n.c.data.deletedRows, id)
	return n.changeLocally(fmt.Sprint("DELETE FROM shop.t WHERE id = ", id))
}

// InsertRow inserts a row on this server only, and leaves no GTID. Its value differs from what a client would write.
func (n *Node) InsertRow(id int64) error {
	n.c.note("an operator inserts row %d on %s only", id, n)
	n.c.data.strayRows = append(n.c.data.strayRows, id)
	return n.changeLocally(insertStatement(id, -1))
}

// CommitErrant inserts a row on a replica, with a GTID.
func (n *Node) CommitErrant(id int64) error {
	n.c.note("an operator commits row %d on the replica %s", id, n)
	return n.despiteReadOnly(insertStatement(id, -1))
}

func insertStatement(id, value int64) string {
	return fmt.Sprintf("INSERT INTO shop.t (id, v) VALUES (%d, %d)", id, value)
}

// History returns the cluster's history as this node's sidecar has it, newest first, or nil if that does not answer.
func (n *Node) History() (records []model.Record) {
	if !n.Sidecar.Running() {
		return nil
	}
	n.Spawn([]string{"history"}, func(ctx context.Context) int {
		if client, err := admin.Dial(n.adminSocket()); err == nil {
			records, _ = client.RebuildHistory(ctx)
		}
		return 0
	}).Wait()
	return records
}

// AwaitRecord waits until an operation of the node with that trigger has ended, and returns the newest such record.
func (n *Node) AwaitRecord(trigger string, timeout time.Duration) (found model.Record) {
	n.c.Await(fmt.Sprintf("an operation of %s with the trigger %s has ended", n, trigger), timeout, func() string {
		for _, found = range n.History() {
			if found.Node == n.Name && found.Trigger == trigger && found.Outcome != "" {
				return ""
			}
		}
		return "the history has none"
	})
	return found
}

// datadirIdentity tells one datadir of the node from another. It is nil in the middle of a swap.
func (n *Node) datadirIdentity() os.FileInfo {
	info, _ := os.Stat(filepath.Join(n.datadir(), "ibdata1"))
	return info
}
