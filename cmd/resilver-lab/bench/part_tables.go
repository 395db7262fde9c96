package bench

import (
	"context"
	"fmt"
	"slices"

	"resilver/cmd/resilver-lab/lab"
)

// Figures of a cluster with many small tables. Each is measured at both of tableCounts.
var (
	tablesScan   = Figure{Name: "tables.scan", Text: "`resilver scan`", Unit: seconds}
	tablesTool   = Figure{Name: "tables.checksum", Text: "`" + checksumProgram + "`", Unit: seconds}
	tablesSwitch = Figure{Name: "tables.switch", Text: "`resilver switch`", Unit: seconds}
)

// tableCounts returns a tenth of the requested number of tables, and that number.
func (o *Options) tableCounts() (few, many int) { return o.Tables / 10, o.Tables }

func tablesFigures(o *Options) (fs figures) {
	few, many := o.tableCounts()
	for _, n := range []int{few, many} {
		section := fmt.Sprintf("%d tables", n)
		fs.declare(section, tablesScan.of(n))
		if o.Engine == lab.MariaDB {
			fs.declare(section, tablesTool.of(n))
		}
		fs.declare(section, tablesSwitch.of(n))
	}
	return fs
}

func tablesLines(o *Options) (lines []line) {
	few, many := o.tableCounts()
	for _, f := range []Figure{tablesScan, tablesTool, tablesSwitch} {
		for _, n := range []int{few, many} {
			lines = append(lines, line{fmt.Sprintf("%s, %d tables", f.Text, n), f.of(n)})
		}
	}
	return lines
}

func tablesGoals(o *Options) []goal {
	few, many := o.tableCounts()
	goals := []goal{
		{"scan of ten times the tables", nil, ratio(tablesScan.of(many), tablesScan.of(few)), 12, false, times},
		{"switchover with ten times the tables", nil, ratio(tablesSwitch.of(many), tablesSwitch.of(few)), 1.5, false, times},
	}
	for _, n := range []int{few, many} {
		text := fmt.Sprintf("scan of %d tables, relative to %s", n, checksumProgram)
		goals = append(goals, goal{text, []string{lab.MariaDB}, ratio(tablesScan.of(n), tablesTool.of(n)), 0.5, false, times})
	}
	return goals
}

// manyTables measures scans and switchovers as one schema grows to many tables of one row each.
func (b *bench) manyTables(ctx context.Context) error {
	if b.Tables < 10 {
		return fmt.Errorf("tables must be at least 10, got %d", b.Tables)
	}
	if err := mayChecksum(b.Engine); err != nil {
		return err
	}
	b.DataMB, b.result.DataMB = 0, 0 // the lab has no large table
	return b.withLab(ctx, 0, (*site).growSchema)
}

func (s *site) growSchema(ctx context.Context) error {
	var tool comparison
	if s.Engine == lab.MariaDB {
		var err error
		if tool, err = s.checksumTool(ctx); err != nil {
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
		if err := s.once(ctx, measure{s, "first scan", s.scanAll(n)}); err != nil {
			return err
		}
		scan := measure{s, "resilver scan", s.timing(tablesScan.of(n), s.scanAll(n))}
		if err := s.rounds(ctx, fmt.Sprintf("%d tables", n), scan); err != nil {
			return err
		}
		if tool.run != nil { // once, because it takes minutes
			if err := s.once(ctx, measure{s, tool.name, s.timing(tablesTool.of(n), tool.run)}); err != nil {
				return err
			}
		}

		// Two switchovers a round return the role to the node that the other tool connects to.
		switchover := measure{s, "resilver switch", s.timing(tablesSwitch.of(n), s.switchOver)}
		if err := s.rounds(ctx, fmt.Sprintf("switchovers with %d tables", n), switchover, switchover); err != nil {
			return err
		}
	}
	return nil
}

// scanAll scans both replicas, and fails unless each has verified at least n tables.
func (s *site) scanAll(n int) action {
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
func (s *site) createTables(ctx context.Context, first, end int) error {
	s.say("creating tables %d to %d", first+1, end)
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
		if err := s.caughtUp(ctx, s.replica, s.donor); err != nil {
			return err
		}
	}
	return nil
}
