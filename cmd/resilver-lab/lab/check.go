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

// CheckResult is the outcome of [Cluster.CheckData].
type CheckResult struct {
	Nodes        int
	Tables       int
	Acknowledged int // the number of acknowledged rows that every node must have
	Differences  []string
}

// OK reports whether all nodes have equal data and no acknowledged row is missing.
func (r *CheckResult) OK() bool { return len(r.Differences) == 0 }

// String summarises the result for the user, and lists the differences if there are any.
func (r *CheckResult) String() string {
	if r.OK() {
		return fmt.Sprintf("all %d nodes have identical data in %d tables; none of the %d acknowledged rows is missing",
			r.Nodes, r.Tables, r.Acknowledged)
	}
	return fmt.Sprintf("the nodes differ:\n  %s", strings.Join(r.Differences, "\n  "))
}

// CheckData verifies that all nodes have the primary's data. It waits for the replicas to catch up, briefly blocks writes
// on the primary, compares the checksum and definition of every table, and looks up every acknowledged row on every
// node. A replica that does not catch up in time is reported as a difference.
func (c *Cluster) CheckData(ctx context.Context, within time.Duration) (*CheckResult, error) {
	primary, err := c.Primary(ctx)
	if err != nil {
		return nil, err
	}

	// Let the replicas do most of their catching up while the primary still accepts writes.
	result := &CheckResult{Nodes: len(c.Nodes)}
	result.Differences, err = c.waitForReplicas(ctx, primary, within)
	if err != nil || !result.OK() {
		return result, err
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	err = primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		if err := execAll(ctx, conn, "FLUSH TABLES WITH READ LOCK"); err != nil {
			return err
		}
		return c.compareNodes(ctx, primary, within, result)
	})
	return result, err
}

// waitForReplicas waits until every replica has executed what the primary has executed so far. It returns one message
// for each replica that is still behind when the time is up.
func (c *Cluster) waitForReplicas(ctx context.Context, primary *Node, within time.Duration) (behind []string, err error) {
	gtids, err := primary.ExecutedGTIDs(ctx)
	if err != nil {
		return nil, err
	}

	waitErrs := make([]error, len(c.Nodes))
	var group sync.WaitGroup
	for i, n := range c.Nodes {
		if n != primary {
			group.Go(func() { waitErrs[i] = n.WaitExecuted(ctx, gtids, within) })
		}
	}
	group.Wait()

	for _, err := range waitErrs {
		if err != nil {
			behind = append(behind, err.Error())
		}
	}
	return behind, context.Cause(ctx)
}

// compareNodes compares every node with the primary and with the list of acknowledged rows, and fills in result.
// The caller must have blocked writes on the primary.
func (c *Cluster) compareNodes(ctx context.Context, primary *Node, within time.Duration, result *CheckResult) (err error) {
	result.Differences, err = c.waitForReplicas(ctx, primary, within)
	if err != nil || !result.OK() {
		return err
	}

	acknowledged, err := ledger.ReadFile(c.ledgerFile())
	if err != nil {
		return err
	}
	result.Acknowledged = len(acknowledged)

	fingerprints := make([]map[string]string, len(c.Nodes))
	lostRows := make([][]string, len(c.Nodes))
	group, groupCtx := errgroup.WithContext(ctx)
	for i, n := range c.Nodes {
		group.Go(func() (err error) {
			if fingerprints[i], err = n.tableFingerprints(groupCtx); err != nil {
				return err
			}
			lostRows[i], err = n.describeLostRows(groupCtx, acknowledged)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}

	want := fingerprints[slices.Index(c.Nodes, primary)]
	result.Tables = len(want)
	for i, n := range c.Nodes {
		result.Differences = append(result.Differences, tableDifferences(n.Name, primary.Name, fingerprints[i], want)...)
		result.Differences = append(result.Differences, lostRows[i]...)
	}
	return nil
}

// tableDifferences compares a node's table fingerprints (have) with the primary's (want). It returns one message for
// each table that is missing, extra or different, in sorted order.
func tableDifferences(node, primary string, have, want map[string]string) []string {
	var messages []string
	for table, wantFingerprint := range want {
		fingerprint, ok := have[table]
		switch {
		case !ok:
			messages = append(messages, fmt.Sprintf("%s lacks table %s", node, table))
		case fingerprint != wantFingerprint:
			messages = append(messages, fmt.Sprintf("%s differs from %s in table %s", node, primary, table))
		}
	}

	for table := range have {
		if _, ok := want[table]; !ok {
			messages = append(messages, fmt.Sprintf("%s has table %s, which %s lacks", node, table, primary))
		}
	}

	slices.Sort(messages)
	return messages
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

// checksumStoredColumns returns a checksum of a table that leaves out its virtual columns. The table name must already
// be quoted.
func checksumStoredColumns(ctx context.Context, conn *sql.Conn, table string) (string, error) {
	columns, err := queryAll(ctx, conn, "SHOW FULL COLUMNS FROM "+table)
	if err != nil {
		return "", err
	}

	var expressions []string
	for _, column := range columns {
		if !strings.Contains(column["Extra"], "VIRTUAL") {
			// Use the raw bytes, because strings in different character sets cannot be concatenated.
			name := quote.Identifier(column["Field"])
			expressions = append(expressions, fmt.Sprintf("IF(%[1]s IS NULL, '-', HEX(CAST(%[1]s AS BINARY)))", name))
		}
	}

	query := "SELECT CONCAT(COUNT(*), '-', BIT_XOR(CRC32(CONCAT_WS(',', " + strings.Join(expressions, ", ") +
		")))) AS s FROM " + table
	rows, err := queryAll(ctx, conn, query)
	if err != nil {
		return "", err
	}
	return rows[0]["s"], nil
}

// tableFingerprints returns the checksum and definition of every user table, by table name. Of the mysql schema it
// includes only the account tables, because the others legitimately differ between nodes.
func (n *Node) tableFingerprints(ctx context.Context) (map[string]string, error) {
	fingerprints := map[string]string{}
	err := n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		rows, err := queryAll(ctx, conn,
			"SELECT table_schema AS s, table_name AS t FROM information_schema.tables WHERE table_type = 'BASE TABLE'"+
				" AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')")
		if err != nil {
			return err
		}
		tables := slices.Clone(n.cluster.engine.accountTables)
		for _, row := range rows {
			tables = append(tables, quote.Identifier(row["s"])+"."+quote.Identifier(row["t"]))
		}

		for _, table := range tables {
			fingerprint, err := tableFingerprint(ctx, conn, table)
			if err != nil {
				return err
			}
			fingerprints[table] = fingerprint
		}
		return nil
	})
	return fingerprints, err
}

// tableFingerprint returns a table's checksum followed by its definition, without the parts that may differ between
// nodes with equal data. The table name must already be quoted.
func tableFingerprint(ctx context.Context, conn *sql.Conn, table string) (string, error) {
	checksumRows, err := queryAll(ctx, conn, "CHECKSUM TABLE "+table+" EXTENDED")
	if err != nil {
		return "", err
	}
	createRows, err := queryAll(ctx, conn, "SHOW CREATE TABLE "+table)
	if err != nil {
		return "", err
	}

	definition := autoIncrementClause.ReplaceAllString(createRows[0]["Create Table"], "")
	checksum := checksumRows[0]["Checksum"]
	if generatedColumn.MatchString(definition) {
		if checksum, err = checksumStoredColumns(ctx, conn, table); err != nil {
			return "", err
		}
	}
	return checksum + " " + dataDirectorySlash.ReplaceAllString(definition, "$1'"), nil
}

// ForgetArchivedRows removes from the list of acknowledged rows those that the primary lacks but that are saved in one of
// the archive directories. It returns their number. CheckData still reports any other missing row.
func (c *Cluster) ForgetArchivedRows(ctx context.Context, archives []string) (forgotten int, err error) {
	acknowledged, err := ledger.ReadFile(c.ledgerFile())
	if err != nil {
		return 0, err
	}
	primary, err := c.Primary(ctx)
	if err != nil {
		return 0, err
	}

	archived, archiveErr := findArchivedRowIDs(archives)
	present, err := primary.LedgerRows(ctx, writesQuery)
	if err != nil {
		return 0, errors.Join(archiveErr, err)
	}

	forget := map[uint64]bool{}
	for _, row := range acknowledged.Missing(present) {
		if archived[strconv.FormatUint(row.ID, 10)] {
			forget[row.ID] = true
		}
	}
	kept := slices.DeleteFunc(acknowledged, func(row ledger.Commit) bool { return forget[row.ID] })
	return len(forget), errors.Join(archiveErr, ledger.WriteFile(c.ledgerFile(), kept))
}

// findArchivedRowIDs searches all files in the archive directories for rows that a [Load] has written, and returns
// their ids. After an error it continues with the next archive.
func findArchivedRowIDs(archives []string) (ids map[string]bool, err error) {
	ids = map[string]bool{}
	searchFile := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		for _, match := range loadRowPattern.FindAllSubmatch(text, -1) {
			ids[string(match[1])] = true
		}
		return err
	}

	for _, archive := range archives {
		err = errors.Join(err, filepath.WalkDir(archive, searchFile))
	}
	return ids, err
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
