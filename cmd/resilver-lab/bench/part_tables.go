package bench

import (
	"context"
	"fmt"
	"slices"

	"resilver/cmd/resilver-lab/lab"
)

// Figures of a cluster with many small tables. Each is measured at both numbers of tables that tableCounts returns.
var (
	tablesScan     = Figure{Name: "tables.scan", Text: "`resilver scan`", Unit: unitSeconds}
	tablesChecksum = Figure{Name: "tables.checksum", Text: "`" + checksumProgram + "`", Unit: unitSeconds}
	tablesSwitch   = Figure{Name: "tables.switch", Text: "`resilver switch`", Unit: unitSeconds}
)

// tableCounts returns a tenth of the requested number of tables, and that number.
func (o *Options) tableCounts() (few, many int) { return o.Tables / 10, o.Tables }

func tablesFigures(opts *Options) (figs figures) {
	few, many := opts.tableCounts()
	for _, n := range []int{few, many} {
		section := fmt.Sprintf("%d tables", n)
		figs.declare(section, tablesScan.atSize(n))
		if opts.Engine == lab.MariaDB {
			figs.declare(section, tablesChecksum.atSize(n))
		}
		figs.declare(section, tablesSwitch.atSize(n))
	}
	return figs
}

func tablesPageRows(opts *Options) (rows []pageRow) {
	few, many := opts.tableCounts()
	for _, f := range []Figure{tablesScan, tablesChecksum, tablesSwitch} {
		for _, n := range []int{few, many} {
			rows = append(rows, pageRow{fmt.Sprintf("%s, %d tables", f.Text, n), f.atSize(n)})
		}
	}
	return rows
}

func tablesGoals(opts *Options) []goal {
	few, many := opts.tableCounts()
	goals := []goal{
		ratioAtMost("scan of ten times the tables", tablesScan.atSize(many), tablesScan.atSize(few), 12),
		ratioAtMost("switchover with ten times the tables", tablesSwitch.atSize(many), tablesSwitch.atSize(few), 1.5),
	}

	for _, n := range []int{few, many} {
		text := fmt.Sprintf("scan of %d tables, relative to %s", n, checksumProgram)
		goals = append(goals, ratioAtMost(text, tablesScan.atSize(n), tablesChecksum.atSize(n), 0.5).onlyOn(lab.MariaDB))
	}
	return goals
}

// runTablesPart measures scans and switchovers as one schema grows to many tables of one row each.
func (b *bench) runTablesPart(ctx context.Context) error {
	if b.Tables < 10 {
		return fmt.Errorf("tables must be at least 10, got %d", b.Tables)
	}
	if err := checkChecksumToolInstalled(b.Engine); err != nil {
		return err
	}

	// This part needs no large table.
	b.DataMB = 0
	b.result.DataMB = 0
	return b.withLab(ctx, 0, (*testbed).measureGrowingSchema)
}

// measureGrowingSchema creates the tables in two stages, and runs the measurements after each stage.
func (tb *testbed) measureGrowingSchema(ctx context.Context) error {
	var checksumTool scanTool
	if tb.Engine == lab.MariaDB {
		var err error
		if checksumTool, err = tb.prepareChecksumTool(ctx); err != nil {
			return err
		}
	}

	few, many := tb.tableCounts()
	created := 0
	for _, tableCount := range []int{few, many} {
		if err := tb.createTables(ctx, created, tableCount); err != nil {
			return err
		}
		created = tableCount

		if err := tb.measureWithTables(ctx, tableCount, checksumTool); err != nil {
			return err
		}
	}
	return nil
}

// measureWithTables times scans and switchovers of a cluster that has tableCount small tables. checksumTool is the zero
// value if the engine does not support pt-table-checksum.
func (tb *testbed) measureWithTables(ctx context.Context, tableCount int, checksumTool scanTool) error {
	// The first scan is not timed, because MySQL computes the statistics of each new table when they are first read.
	scan := tb.verifiedScan(tableCount)
	if err := tb.runOnce(ctx, tb.newMeasurement("first scan", scan)); err != nil {
		return err
	}
	timedScan := tb.newMeasurement("resilver scan", tb.timedAction(tablesScan.atSize(tableCount), scan))
	if err := tb.runRounds(ctx, fmt.Sprintf("%d tables", tableCount), timedScan); err != nil {
		return err
	}

	// pt-table-checksum runs only once, because it takes minutes.
	if checksumTool.run != nil {
		timedChecksum := tb.timedAction(tablesChecksum.atSize(tableCount), checksumTool.run)
		if err := tb.runOnce(ctx, tb.newMeasurement(checksumTool.name, timedChecksum)); err != nil {
			return err
		}
	}

	// Two switchovers per round return the primary role to the node that pt-table-checksum connects to.
	switchover := tb.newMeasurement("resilver switch", tb.timedAction(tablesSwitch.atSize(tableCount), tb.switchOver))
	return tb.runRounds(ctx, fmt.Sprintf("switchovers with %d tables", tableCount), switchover, switchover)
}

// verifiedScan returns an action that scans both replicas, and fails unless each has verified at least minTables tables.
func (tb *testbed) verifiedScan(minTables int) action {
	return func(ctx context.Context) error {
		results, err := tb.scanReplicas(ctx)
		if err != nil {
			return err
		}

		for _, result := range results {
			if result.Tables < minTables || result.VerifiedAt.IsZero() {
				return fmt.Errorf("incomplete scan: a replica verified %d of %d tables", result.Tables, minTables)
			}
		}
		return nil
	}
}

// createTables creates the tables with numbers from first up to, but excluding, end.
func (tb *testbed) createTables(ctx context.Context, first, end int) error {
	tb.logf("creating tables %d to %d", first+1, end)
	var statements []string
	for i := first; i < end; i++ {
		statements = append(statements,
			fmt.Sprintf("CREATE TABLE lab.small_%d (id INT NOT NULL PRIMARY KEY, name VARCHAR(40) NOT NULL, created DATETIME)", i),
			fmt.Sprintf("INSERT INTO lab.small_%d VALUES (1, 'row of table %d', '2020-01-01')", i, i))
	}

	// Batches keep each call within its timeout, and let the replicas keep up.
	for batch := range slices.Chunk(statements, 200) {
		if err := tb.primary.ExecSQL(ctx, batch...); err != nil {
			return err
		}
		if err := tb.waitForCatchUp(ctx, tb.replica, tb.donor); err != nil {
			return err
		}
	}
	return nil
}
