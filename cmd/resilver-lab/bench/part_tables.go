package bench

import (
	"context"
	"fmt"
	"slices"

	"resilver/cmd/resilver-lab/lab"
)

// Figures of a cluster with many small tables. Each is measured at both of tableCounts.
var (
	tablesScan     = Figure{Name: "tables.scan", Text: "`resilver scan`", Unit: unitSeconds}
	tablesChecksum = Figure{Name: "tables.checksum", Text: "`" + checksumProgram + "`", Unit: unitSeconds}
	tablesSwitch   = Figure{Name: "tables.switch", Text: "`resilver switch`", Unit: unitSeconds}
)

// tableCounts returns a tenth of the requested number of tables, and that number.
func (o *Options) tableCounts() (few, many int) { return o.Tables / 10, o.Tables }

func tablesFigures(o *Options) (fs figures) {
	few, many := o.tableCounts()
	for _, n := range []int{few, many} {
		section := fmt.Sprintf("%d tables", n)
		fs.declare(section, tablesScan.atSize(n))
		if o.Engine == lab.MariaDB {
			fs.declare(section, tablesChecksum.atSize(n))
		}
		fs.declare(section, tablesSwitch.atSize(n))
	}
	return fs
}

func tablesPageRows(o *Options) (lines []pageRow) {
	few, many := o.tableCounts()
	for _, f := range []Figure{tablesScan, tablesChecksum, tablesSwitch} {
		for _, n := range []int{few, many} {
			lines = append(lines, pageRow{fmt.Sprintf("%s, %d tables", f.Text, n), f.atSize(n)})
		}
	}
	return lines
}

func tablesGoals(o *Options) []goal {
	few, many := o.tableCounts()
	goals := []goal{
		{"scan of ten times the tables", nil, medianRatio(tablesScan.atSize(many), tablesScan.atSize(few)), 12, false, unitRatio},
		{"switchover with ten times the tables", nil, medianRatio(tablesSwitch.atSize(many), tablesSwitch.atSize(few)), 1.5, false, unitRatio},
	}
	for _, n := range []int{few, many} {
		text := fmt.Sprintf("scan of %d tables, relative to %s", n, checksumProgram)
		goals = append(goals, goal{text, []string{lab.MariaDB}, medianRatio(tablesScan.atSize(n), tablesChecksum.atSize(n)), 0.5, false, unitRatio})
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
	b.DataMB, b.result.DataMB = 0, 0 // the lab has no large table
	return b.withLab(ctx, 0, (*testbed).measureGrowingSchema)
}

func (s *testbed) measureGrowingSchema(ctx context.Context) error {
	var tool scanTool
	if s.Engine == lab.MariaDB {
		var err error
		if tool, err = s.prepareChecksumTool(ctx); err != nil {
			return err
		}
	}

	few, many := s.tableCounts()
	created := 0
	for _, n := range []int{few, many} {
		if err := s.createTables(ctx, created, n); err != nil {
			return err
		}
		created = n

		// The first scan is not timed: MySQL computes the statistics of each new table when they are first read.
		if err := s.runOnce(ctx, measurement{s, "first scan", s.verifiedScan(n)}); err != nil {
			return err
		}
		scan := measurement{s, "resilver scan", s.timedAction(tablesScan.atSize(n), s.verifiedScan(n))}
		if err := s.runRounds(ctx, fmt.Sprintf("%d tables", n), scan); err != nil {
			return err
		}
		if tool.run != nil { // once, because it takes minutes
			if err := s.runOnce(ctx, measurement{s, tool.name, s.timedAction(tablesChecksum.atSize(n), tool.run)}); err != nil {
				return err
			}
		}

		// Two switchovers a round return the role to the node that the other tool connects to.
		switchover := measurement{s, "resilver switch", s.timedAction(tablesSwitch.atSize(n), s.switchOver)}
		if err := s.runRounds(ctx, fmt.Sprintf("switchovers with %d tables", n), switchover, switchover); err != nil {
			return err
		}
	}
	return nil
}

// verifiedScan scans both replicas, and fails unless each has verified at least n tables.
func (s *testbed) verifiedScan(n int) action {
	return func(ctx context.Context) error {
		results, err := s.scanReplicas(ctx)
		for _, r := range results {
			if err == nil && (r.Tables < n || r.VerifiedAt.IsZero()) {
				err = fmt.Errorf("incomplete scan: a replica verified %d of %d tables", r.Tables, n)
			}
		}
		return err
	}
}

// createTables creates the tables with numbers from first up to, but excluding, end.
func (s *testbed) createTables(ctx context.Context, first, end int) error {
	s.logf("creating tables %d to %d", first+1, end)
	var statements []string
	for i := first; i < end; i++ {
		statements = append(statements,
			fmt.Sprintf("CREATE TABLE lab.small_%d (id INT NOT NULL PRIMARY KEY, name VARCHAR(40) NOT NULL, created DATETIME)", i),
			fmt.Sprintf("INSERT INTO lab.small_%d VALUES (1, 'row of table %d', '2020-01-01')", i, i))
	}
	for some := range slices.Chunk(statements, 200) { // each call has a deadline, and the replicas must keep up
		if err := s.primary.SQL(ctx, some...); err != nil {
			return err
		}
		if err := s.waitForCatchUp(ctx, s.replica, s.donor); err != nil {
			return err
		}
	}
	return nil
}
