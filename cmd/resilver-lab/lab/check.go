package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"resilver/cmd/resilver-lab/ledger"
	"resilver/config/quote"
)

// CheckResult is what Check found.
type CheckResult struct {
	Nodes        int
	Tables       int
	Acknowledged int // rows looked for on every node
	Differences  []string
}

// OK says that all nodes are equal and no acknowledged row is missing.
func (r *CheckResult) OK() bool { return len(r.Differences) == 0 }

func (r *CheckResult) String() string {
	if r.OK() {
		return fmt.Sprintf("all %d nodes have identical data in %d tables; none of the %d acknowledged rows is missing",
			r.Nodes, r.Tables, r.Acknowledged)
	}
	return fmt.Sprintf("the nodes differ:\n  %s", strings.Join(r.Differences, "\n  "))
}

// Check waits for the replicas to catch up, stops writes at the primary for a
// moment, compares every table on every node with the primary's by checksum
// and definition, and looks for every acknowledged row on every node. A
// replica that does not catch up within the time is a difference.
func (c *Cluster) Check(ctx context.Context, within time.Duration) (_ *CheckResult, err error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}
	r := &CheckResult{Nodes: len(c.Nodes)}
	// Most of the way while the primary still takes writes.
	if r.Differences, err = c.waitForReplicas(ctx, primary, within); err != nil || !r.OK() {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	err = primary.Session(ctx, func(ctx context.Context, lock *sql.Conn) error {
		if err := execAll(ctx, lock, "FLUSH TABLES WITH READ LOCK"); err != nil {
			return err
		}
		return c.compareNodes(ctx, primary, within, r)
	})
	return r, err
}

// waitForReplicas waits until every replica has what the primary has now.
func (c *Cluster) waitForReplicas(ctx context.Context, primary *Node, within time.Duration) (behind []string, err error) {
	gtids, err := primary.Executed(ctx)
	if err != nil {
		return nil, err
	}
	waits := make([]error, len(c.Nodes))
	var group sync.WaitGroup
	for i, n := range c.Nodes {
		if n != primary {
			group.Go(func() { waits[i] = n.WaitExecuted(ctx, gtids, within) })
		}
	}
	group.Wait()
	for _, err := range waits {
		if err != nil {
			behind = append(behind, err.Error())
		}
	}
	return behind, context.Cause(ctx)
}

// compareNodes reads all nodes while the primary stands still.
func (c *Cluster) compareNodes(ctx context.Context, primary *Node, within time.Duration, r *CheckResult) (err error) {
	if r.Differences, err = c.waitForReplicas(ctx, primary, within); err != nil || !r.OK() {
		return err
	}
	rows, err := ledger.ReadFile(c.ledgerFile())
	if err != nil {
		return err
	}
	r.Acknowledged = len(rows)
	prints := make([]map[string]string, len(c.Nodes))
	missing := make([][]string, len(c.Nodes))
	group, gctx := errgroup.WithContext(ctx)
	for i, n := range c.Nodes {
		group.Go(func() (err error) {
			if prints[i], err = n.tableFingerprints(gctx); err != nil {
				return err
			}
			missing[i], err = n.describeLostRows(gctx, rows)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	want := prints[slices.Index(c.Nodes, primary)]
	r.Tables = len(want)
	for i, n := range c.Nodes {
		r.Differences = append(r.Differences, tableDifferences(n.Name, primary.Name, prints[i], want)...)
		r.Differences = append(r.Differences, missing[i]...)
	}
	return nil
}

// tableDifferences compares the tables of one node with those of the primary.
func tableDifferences(node, primary string, have, want map[string]string) []string {
	var out []string
	for table, print := range want {
		switch got, ok := have[table]; {
		case !ok:
			out = append(out, fmt.Sprintf("%s lacks table %s", node, table))
		case got != print:
			out = append(out, fmt.Sprintf("%s differs from %s in table %s", node, primary, table))
		}
	}
	for table := range have {
		if _, ok := want[table]; !ok {
			out = append(out, fmt.Sprintf("%s has table %s, which %s lacks", node, table, primary))
		}
	}
	slices.Sort(out)
	return out
}

// autoIncrementClause matches the part of a table definition that may differ between nodes. It is a counter in memory,
// not data.
var autoIncrementClause = regexp.MustCompile(` AUTO_INCREMENT=\d+`)

// dataDirectorySlash matches the trailing slash of a partition's directory, which MySQL 9.7 removes from the table
// definition when it restarts.
var dataDirectorySlash = regexp.MustCompile(`(DATA DIRECTORY = '[^']*)/'`)

// generatedColumn matches the definition of a generated column. With such a column, CHECKSUM TABLE differs for equal
// rows on MariaDB 10.11.18.
var generatedColumn = regexp.MustCompile(` GENERATED ALWAYS AS \(`)

// checksumStoredColumns is a checksum of what is stored of a table, whose name is quoted.
func checksumStoredColumns(ctx context.Context, conn *sql.Conn, table string) (string, error) {
	columns, err := queryAll(ctx, conn, "SHOW FULL COLUMNS FROM "+table)
	if err != nil {
		return "", err
	}
	var stored []string
	for _, c := range columns {
		if !strings.Contains(c["Extra"], "VIRTUAL") {
			// By its bytes: texts of different character sets cannot be put together.
			stored = append(stored, fmt.Sprintf("IF(%[1]s IS NULL, '-', HEX(CAST(%[1]s AS BINARY)))", quote.Identifier(c["Field"])))
		}
	}
	rows, err := queryAll(ctx, conn, "SELECT CONCAT(COUNT(*), '-', BIT_XOR(CRC32(CONCAT_WS(',', "+strings.Join(stored, ", ")+")))) AS s FROM "+table)
	if err != nil {
		return "", err
	}
	return rows[0]["s"], nil
}

// tableFingerprints are definition and checksum of every table; of schema mysql
// only of those that hold the accounts: the rest is each node's own.
func (n *Node) tableFingerprints(ctx context.Context) (map[string]string, error) {
	prints := map[string]string{}
	err := n.Session(ctx, func(ctx context.Context, conn *sql.Conn) error {
		rows, err := queryAll(ctx, conn, "SELECT table_schema AS s, table_name AS t FROM information_schema.tables WHERE table_type = 'BASE TABLE'"+
			" AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')")
		if err != nil {
			return err
		}
		tables := slices.Clone(n.cluster.engine.accountTables)
		for _, row := range rows {
			tables = append(tables, quote.Identifier(row["s"])+"."+quote.Identifier(row["t"]))
		}
		for _, table := range tables {
			sums, err := queryAll(ctx, conn, "CHECKSUM TABLE "+table+" EXTENDED")
			if err != nil {
				return err
			}
			made, err := queryAll(ctx, conn, "SHOW CREATE TABLE "+table)
			if err != nil {
				return err
			}
			definition := autoIncrementClause.ReplaceAllString(made[0]["Create Table"], "")
			sum := sums[0]["Checksum"]
			if generatedColumn.MatchString(definition) {
				if sum, err = checksumStoredColumns(ctx, conn, table); err != nil {
					return err
				}
			}
			prints[table] = sum + " " + dataDirectorySlash.ReplaceAllString(definition, "$1'")
		}
		return nil
	})
	return prints, err
}

// ForgetArchived takes the acknowledged rows off the record that the primary lacks and one of these
// archives has, and says how many they are. Check names those that are left.
func (c *Cluster) ForgetArchived(ctx context.Context, archives []string) (forgotten int, err error) {
	rows, err := ledger.ReadFile(c.ledgerFile())
	if err != nil {
		return 0, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return 0, err
	}
	archived := map[string]bool{}
	for _, archive := range archives {
		err = errors.Join(err, filepath.WalkDir(archive, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range loadRowPattern.FindAllSubmatch(text, -1) {
				archived[string(m[1])] = true
			}
			return err
		}))
	}

	present, queryErr := primary.LedgerRows(ctx, writesQuery)
	if queryErr != nil {
		return 0, errors.Join(err, queryErr)
	}

	forget := map[uint64]bool{}
	for _, row := range rows.Missing(present) {
		if archived[strconv.FormatUint(row.ID, 10)] {
			forget[row.ID] = true
		}
	}
	kept := slices.DeleteFunc(rows, func(row ledger.Commit) bool { return forget[row.ID] })
	return len(forget), errors.Join(err, ledger.WriteFile(c.ledgerFile(), kept))
}

// loadRowPattern matches a row that [Load] has written, as it appears in a binary log, and captures its id.
var loadRowPattern = regexp.MustCompile(`row (\d+) of the load, written at`)

// describeLostRows describes the acknowledged rows that are missing or differ on the node.
func (n *Node) describeLostRows(ctx context.Context, want ledger.Commits) (out []string, err error) {
	present, err := n.LedgerRows(ctx, writesQuery)
	if err != nil {
		return nil, err
	}

	for _, row := range want.Changed(present) {
		out = append(out, fmt.Sprintf("%s has different data in acknowledged row %d", n.Name, row.ID))
	}
	if missing := want.Missing(present); len(missing) > 0 {
		out = append(out, fmt.Sprintf("%s lacks %d of %d acknowledged rows", n.Name, len(missing), len(want)))
	}
	return out, nil
}
