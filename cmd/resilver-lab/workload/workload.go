// Package workload runs a seeded stream of the SQL that applications and migration tools use, and describes a server's
// contents so that two servers can be compared. Start with workload.go.
//
// It uses none of the product's queries, so that it can judge the product's results.
package workload

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/config/quote"
)

// Options configures a [Generator].
type Options struct {
	Flavor string // mysql | mariadb
	Seed   uint64
	// Prefix begins the name of each schema. Generators with different prefixes can share a server.
	Prefix string
	// Engines lists the storage engines to use. If it is empty, all that the flavor has by default are used.
	Engines []string
	// DDLPercent is the share of the steps that change the schema.
	DDLPercent int
	// IdleFactor makes [Generator.Start] wait after each step, this many times as long as the step took. Replicas then
	// keep up on a machine of any speed.
	IdleFactor int
}

var defaultEngines = map[string][]string{
	"mysql":   {"InnoDB", "InnoDB", "InnoDB", "MyISAM", "MEMORY", "CSV", "ARCHIVE"},
	"mariadb": {"InnoDB", "InnoDB", "InnoDB", "MyISAM", "Aria", "Aria", "MEMORY", "CSV"},
}

// Generator runs random statements on a few schemas. It draws all names from small sets, so that they are reused all
// the time. It keeps no model of the schemas, but asks the server, which may refuse any statement.
type Generator struct {
	db     *sql.DB
	opts   Options
	random *rand.Rand
	// succeeded counts the steps of each kind that the server accepted.
	succeeded map[string]int
}

// New returns a generator that writes to db. It is not safe for concurrent use.
func New(db *sql.DB, opts Options) *Generator {
	if len(opts.Engines) == 0 {
		opts.Engines = defaultEngines[opts.Flavor]
	}
	return &Generator{db: db, opts: opts, random: rand.New(rand.NewPCG(opts.Seed, 0)), succeeded: map[string]int{}}
}

// step is one kind of change.
type step struct {
	name   string
	weight int
	// statements returns the SQL for a random existing table. It returns nothing if the step does not apply.
	statements func(g *Generator, t table) []string
}

// Step makes one random change. It returns an error only if it loses the server.
func (g *Generator) Step(ctx context.Context) error {
	conn, err := g.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()

	t, err := g.randomTable(ctx, conn)
	if err != nil {
		return ignoreRefusal(err)
	}
	s := createTableStep
	switch {
	case t.name == "":
	case g.random.IntN(100) < g.opts.DDLPercent:
		s = g.pickStep(schemaSteps)
	default:
		s = g.pickStep(rowSteps)
	}

	statements := s.statements(g, t)
	for _, statement := range statements {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			_, rollbackErr := conn.ExecContext(ctx, "ROLLBACK")
			return errors.Join(ignoreRefusal(err), rollbackErr)
		}
	}
	if len(statements) > 0 {
		g.succeeded[s.name]++
	}
	return nil
}

// ignoreRefusal returns nil if err is the server's answer to a well-formed statement.
func ignoreRefusal(err error) error {
	const errnoSyntax = 1064
	if refusal, ok := errors.AsType[*mysql.MySQLError](err); ok && refusal.Number != errnoSyntax {
		return nil
	}
	return err
}

// Start runs steps in the background. The returned function lets the current step finish, and returns the error that
// ended the steps early, if there was one.
func (g *Generator) Start(ctx context.Context) (stop func() error) {
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			began := time.Now()
			if err := g.Step(ctx); err != nil {
				result <- err
				return
			}

			select {
			case <-stopped:
				result <- nil
				return
			case <-time.After(time.Duration(g.opts.IdleFactor) * time.Since(began)):
			}
		}
	}()
	return func() error {
		close(stopped)
		return <-result
	}
}

// Succeeded returns how many steps of each kind the server has accepted.
func (g *Generator) Succeeded() map[string]int { return maps.Clone(g.succeeded) }

func (g *Generator) pickStep(steps []step) step {
	total := 0
	for _, s := range steps {
		total += s.weight
	}
	n := g.random.IntN(total)
	for _, s := range steps {
		if n -= s.weight; n < 0 {
			return s
		}
	}
	panic("unreachable")
}

func pick[T any](g *Generator, choices ...T) T { return choices[g.random.IntN(len(choices))] }

// schemas returns the generator's schema names. Some of these and of the table names need encoding in a file's name.
func (g *Generator) schemas() []string {
	return []string{g.opts.Prefix + "shop", g.opts.Prefix + "crm", g.opts.Prefix + "old-données"}
}

// table is an existing table, or a name for a new one.
type table struct {
	schema, name string
	columns      []string // those that can be written
}

func (t table) String() string { return quote.Identifier(t.schema) + "." + quote.Identifier(t.name) }

// sibling returns the quoted name of another object in the table's schema.
func (t table) sibling(name string) string { return table{schema: t.schema, name: name}.String() }

// randomName returns a name for a table, which may exist.
func (g *Generator) randomName() table {
	name := pick(g, "a", "b", "c", "d", "e", "f", "order", "t-1", "t 2", "Straße", "注文")
	return table{schema: pick(g, g.schemas()...), name: name}
}

// randomTable returns one of the generator's tables, or the zero table if there is none.
func (g *Generator) randomTable(ctx context.Context, conn *sql.Conn) (table, error) {
	var tables []table
	for _, schema := range g.schemas() {
		rows, err := queryRows(ctx, conn, `SELECT TABLE_NAME FROM information_schema.TABLES
			WHERE TABLE_SCHEMA = ? AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')`, schema)
		if err != nil {
			return table{}, err
		}
		for _, row := range rows {
			tables = append(tables, table{schema: schema, name: row[0]})
		}
	}
	if len(tables) == 0 {
		return table{}, nil
	}

	slices.SortFunc(tables, func(a, b table) int { return strings.Compare(a.String(), b.String()) })
	t := pick(g, tables...)
	rows, err := queryRows(ctx, conn, fmt.Sprintf("SHOW COLUMNS FROM %s WHERE Extra NOT LIKE '%% GENERATED%%'", t))
	for _, row := range rows {
		t.columns = append(t.columns, row[0])
	}
	return t, err
}
