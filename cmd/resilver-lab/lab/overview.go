package lab

import (
	"context"
	"fmt"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/table"
)

// Overview returns the table that `resilver-lab status` prints: each node's processes, its replication state and its
// sidecar's assessment. Any network partitions are listed below the table.
func (c *Cluster) Overview(ctx context.Context) string {
	nodes := table.Table{{"NODE", "ADDRESS", "MYSQLD", "SIDECAR", "WRITES", "REPLICATION", "SIDECAR STATUS"}}
	for _, n := range c.Nodes {
		address := fmt.Sprintf("%s:%d", n.Address, n.Port)
		cells := []string{n.Name, address, formatPID(n.PID(Mysqld)), formatPID(n.PID(Sidecar))}
		nodes.Add(append(cells, n.statusCells(ctx)...)...)
	}
	if arbiter := c.Arbiter; arbiter != nil {
		nodes.Add(arbiter.Name, arbiter.Address, "-", formatPID(arbiter.PID(Sidecar)), "-", "-", arbiter.arbiterSummary(ctx))
	}
	text := nodes.Text()

	partitions, err := c.listPartitions(ctx)
	if err != nil {
		text += fmt.Sprintln("cut: unknown:", err)
	} else if len(partitions) > 0 {
		text += fmt.Sprintln("cut:", strings.Join(partitions, ", "))
	}
	return text
}

// formatPID returns a process's cell in the status table. A pid of 0 means that it is not running.
func formatPID(pid int) string {
	if pid == 0 {
		return "off"
	}
	return fmt.Sprintf("pid %d", pid)
}

// statusCells returns the node's cells for the columns WRITES, REPLICATION and SIDECAR STATUS of the status table.
func (n *Node) statusCells(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	writable := "?"
	if readOnly, err := n.QueryValue(ctx, "SELECT @@global.read_only"); err == nil {
		writable = map[string]string{"0": "yes", "1": "no"}[readOnly]
	}
	return []string{writable, n.replicationCell(ctx), n.sidecarCell(ctx)}
}

// replicationCell describes the node's replication threads and their errors for the status table.
func (n *Node) replicationCell(ctx context.Context) string {
	status, err := n.ReplicaStatus(ctx)
	if err != nil {
		return "?"
	}
	if status == nil {
		return "no source"
	}

	text := fmt.Sprintf("I/O thread %s, SQL thread %s", status["Replica_IO_Running"], status["Replica_SQL_Running"])
	for _, errno := range []string{status["Last_IO_Errno"], status["Last_SQL_Errno"]} {
		if errno != "0" {
			text += ", error " + errno
		}
	}
	return text
}

// sidecarCell describes the node's role and health, as its own sidecar reports them, for the status table.
func (n *Node) sidecarCell(ctx context.Context) string {
	self, err := n.OwnStatus(ctx)
	if err != nil {
		return "-"
	}

	text := fmt.Sprintf("%s, %s", self.Role, self.Health)
	if self.Reason != "" {
		text += fmt.Sprintf(" (%s)", self.Reason)
	}
	if self.Rebuild != nil {
		text += fmt.Sprintf(", rebuild step %s", self.Rebuild.Step)
	}
	return text
}
