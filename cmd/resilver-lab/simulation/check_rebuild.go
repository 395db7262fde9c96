//go:build simulation

package simulation

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// This file checks the invariants of docs/architecture.md that are about rebuilds.

// dataHistory is what has happened to the cluster's data.
type dataHistory struct {
	// logsDiscarded is set once a server has lost binary logs: to a purge, a clone or a flashback.
	logsDiscarded bool
	strayRows     []int64 // an operator has added or deleted them on one replica
	deletedRows   []int64
	// replacedRows are those that a server had just before resilver replaced or rolled back its data.
	replacedRows []int64
}

// rebuildHistory is what the checks remember of a node's rebuilds.
type rebuildHistory struct {
	lastServer *mysqlsim.Server // it keeps its rows after its end
	lastData   os.FileInfo
	hadCause   bool // when its last rebuild began
	// notDurable is set by a scenario after it has chosen settings with which a crash can lose rows.
	notDurable bool
	stopBegan  time.Time
	// criticalIn is the sidecar that has stopped the server for a rebuild that is not verified yet, or nil.
	criticalIn *machine.Process
}

// checkDatadir is invariant 1: the primary never starts on other data.
func (n *Node) checkDatadir() {
	data := n.datadirIdentity()
	if n.lastData != nil && !os.SameFile(n.lastData, data) && n == n.c.Primary() {
		n.c.Failf("the datadir of the primary %s has been replaced", n)
	}
	n.lastServer, n.lastData = n.server, data
}

// checkFailpoint follows a rebuild or a promotion through its steps.
func (n *Node) checkFailpoint(point string) {
	switch point {
	case "preflight.begin":
		n.hadCause = n.hasCauseForRebuild()
	case "stop.begin":
		n.stopBegan = machine.Now()
	case "stop.end":
		n.checkOthersServe()
		n.enterCritical()
	case "rewind.ready":
		n.enterCritical()
	case "verify.end", "settle.begin":
		n.criticalIn = nil
	case "switch-stopped": // it is the recorded primary, but may wait for its replicas before it is writable
		n.allowLoginsAgain()
	}
}

// checkRebuildEnd is invariant 6: resilver starts no rebuild without a cause that a clone fixes. line is from the log.
func (n *Node) checkRebuildEnd(line string) {
	n.criticalIn = nil
	if strings.Contains(line, " step=preflight") { // it may have failed before its first failpoint
		n.hadCause = n.hadCause || n.hasCauseForRebuild()
	}
	if strings.Contains(line, " trigger=auto ") && !n.hadCause {
		n.c.Failf("resilver has started a rebuild of %s, although nothing has happened that a clone fixes", n)
	}
}

func (n *Node) hasCauseForRebuild() bool {
	c := n.c
	primary := c.Primary().lastServer
	hasErrantRow := slices.ContainsFunc(n.lastServer.Rows(), func(id int64) bool { return !primary.HasRow(id) })
	lacksStrayRow := slices.ContainsFunc(c.data.strayRows, func(id int64) bool { return primary.HasRow(id) && !n.lastServer.HasRow(id) })
	st, _ := n.Server()
	channel := st.Channel // an I/O thread runs for a moment before it gets a fatal error
	receiverFailed := channel != nil && !channel.ReceiverRunning && channel.ReceiverErrno != 0
	isBroken := receiverFailed || !n.servedSince(machine.Now().Add(-5*time.Second)) || machine.Now().Sub(n.applierFailedAt) < statusLag ||
		n.Source() != c.Primary()
	return hasErrantRow || lacksStrayRow || n.notDurable || isBroken && (c.data.logsDiscarded || len(c.data.strayRows) > 0)
}

// enterCritical is invariants 1 and 2: only one node at a time, and not the primary, is between stop and verify.
func (n *Node) enterCritical() {
	c := n.c
	if n == c.Primary() {
		c.Failf("resilver is about to replace or roll back the data of the primary %s", n)
	}
	for _, other := range n.Others() {
		// A sidecar may have been killed between the end of its rebuild and the line that reports it.
		if other.criticalIn != nil && (other.criticalIn.Alive() || !other.servedSince(other.stopBegan.Add(time.Second))) {
			c.Failf("%s and %s are both between the steps stop and verify", n, other)
		}
	}
	n.criticalIn = n.Sidecar
	c.data.logsDiscarded = true
	c.data.replacedRows = append(c.data.replacedRows, n.lastServer.Rows()...)
}

// checkOthersServe is invariant 8, for the default of policy.keep_serving.
func (n *Node) checkOthersServe() {
	if !slices.ContainsFunc(n.Others(), func(other *Node) bool { return other.servedSince(n.stopBegan.Add(-statusLag)) }) {
		n.c.Failf("resilver has stopped %s for a rebuild, although no other node was in service", n)
	}
}

func (n *Node) servedSince(t time.Time) bool {
	return n.writableAt.After(t) || n.replicatingAt.After(t)
}

// checkNoRowIsDestroyed is invariant 9: a row that the primary lacks at the end is in an archive or a kept datadir.
func (c *Cluster) checkNoRowIsDestroyed() {
	rows := slices.Clone(c.data.replacedRows)
	for _, w := range c.clients.writes {
		rows = append(rows, w.id)
	}
	primary := c.Primary().server
	rows = slices.DeleteFunc(rows, func(id int64) bool { return primary.HasRow(id) || slices.Contains(c.data.deletedRows, id) })

	for _, n := range c.Nodes {
		if len(rows) > 0 {
			kept := n.KeptRows()
			rows = slices.DeleteFunc(rows, func(id int64) bool { return slices.Contains(kept, id) })
		}
	}
	if len(rows) > 0 {
		c.Failf("row %d is on no server, and in no archive or kept datadir", rows[0])
	}
}

// KeptRows returns the rows in the node's archives, old datadirs and files of saved rows.
func (n *Node) KeptRows() []int64 { return n.c.rowsIn(n.datadir() + ".resilver") }

// savedRow captures the id in a statement that restores a row.
var savedRow = regexp.MustCompile(`VALUES \(\D*?(-?\d+)`)

// rowsIn returns the rows in a file, or in all files of a directory.
func (c *Cluster) rowsIn(root string) (rows []int64) {
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil // a missing file shows as missing rows
		}
		content, _ := os.ReadFile(path)
		switch {
		case entry.Name() == "ibdata1":
			rows = append(rows, mysqlsim.RowsInTablespace(c.Engine, content)...)
		case strings.HasSuffix(path, ".sql"):
			for _, match := range savedRow.FindAllSubmatch(content, -1) {
				id, _ := strconv.ParseInt(string(match[1]), 10, 64)
				rows = append(rows, id)
			}
		case strings.HasSuffix(filepath.Dir(path), ".archive"):
			log, _ := binlogfile.Decode(content)
			rows = append(rows, writtenRows(log)...)
		}
		return nil
	})
	return rows
}

func writtenRows(log binlogfile.Log) (rows []int64) {
	for _, t := range log.Transactions {
		for _, change := range t.Changes {
			if change.After != nil {
				rows = append(rows, change.After.ID)
			}
		}
	}
	return rows
}
