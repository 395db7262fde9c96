package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// Summary says what the SQL does, and what it would find on the server now.
type Summary struct {
	Tables []*TableSummary
	// Conflicts are the first maxListedConflicts.
	Conflicts []Conflict
	// AllOrNothing means that the SQL changes nothing unless it can undo every change.
	AllOrNothing bool

	packetBytes int // the max_allowed_packet that the SQL needs
}

// TableSummary has the counts of one table.
type TableSummary struct {
	Table         model.TableName
	Transactional bool
	// Inserted, Updated and Deleted count what the transactions have done to the rows.
	Inserted, Updated, Deleted int
	// AsBefore and Conflicts count rows that the SQL will leave alone.
	AsBefore, Conflicts int
}

// Conflict is a row that the SQL will not put back.
type Conflict struct {
	Row   string // the table and the key
	Cause string
}

const maxListedConflicts = 20

func (s *TableSummary) count(c *change) {
	switch {
	case c.before == nil:
		s.Inserted++
	case c.after == nil:
		s.Deleted++
	default:
		s.Updated++
	}
}

// String says what the SQL does to the table.
func (s *TableSummary) String() string {
	var parts []string
	add := func(format string, rows int) {
		if rows > 0 {
			parts = append(parts, fmt.Sprintf(format, model.FormatRowCount(rows)))
		}
	}
	add("insert %s again", s.Deleted)
	add("change %s back", s.Updated)
	add("delete %s", s.Inserted)
	return s.Table.String() + ": " + cmp.Or(strings.Join(parts, ", "), "no change")
}

// Limits of one query.
const (
	maxQuestions     = 120
	maxQuestionBytes = 256 << 10
)

// forecaster plays the SQL through against the server's rows, without changing them. It asks the server how many rows have
// some values, and adds what the earlier steps would have done to that number. It compares those steps' values by their
// bytes and cannot search every unique key, so only the SQL itself is exact.
type forecaster struct {
	*Plan
	builder
	// known has the change in the number of rows with some values, and marks the parents that cannot be put back.
	known *diskMap

	steps     []forecastStep
	questions []string
	bytes     int // of the steps' rows and questions
}

// forecastStep is a change whose questions have not been answered yet. isReversed is an index of questions.
type forecastStep struct {
	*change
	isReversed int
	needs      []need
}

// need is a condition on the number of rows that have some values.
type need struct {
	question int
	values   digest
	wantsRow bool // at least one; otherwise none
	cause    string
}

// forecast fills in the summary's conflicts. It also builds every statement, so that a refusal precedes the SQL.
func (p *Plan) forecast(ctx context.Context) (err error) {
	keysPerChange := 0
	for _, t := range p.tables {
		keysPerChange = max(keysPerChange, 2+2*len(t.keyColumns())+len(t.children))
	}
	known, err := newDiskMap(p.opts.TempDir, int64(keysPerChange)*p.spool.count)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, known.close()) }()

	f := &forecaster{Plan: p, known: known}
	f.builder = builder{maxPacket: p.server.maxPacket, setVariable: func(statement string) error { return p.inspector.SetVariable(ctx, statement) }}
	script := builder{maxPacket: p.server.maxPacket, setVariable: func(string) error { return nil }}

	err = p.steps("Comparing with the current rows", func(c *change) error {
		if trigger := c.table.Triggers[c.inverse()]; trigger != "" {
			return refuse(Trigger, "the undo would fire the %s trigger %s on %s", c.inverse(), trigger, c.table)
		}
		c.table.summary.count(c)
		script.step(c)
		if refusal, ok := errors.AsType[*Refusal](script.err); ok {
			return refuse(refusal.Reason, "%s: %s", c.label(), refusal.Text)
		}
		if f.add(c); len(f.questions) < maxQuestions && len(f.steps) < maxQuestions && f.bytes < maxQuestionBytes {
			return nil
		}
		return f.flush(ctx)
	})
	p.summary.packetBytes = script.largest
	if err != nil {
		return err
	}
	return f.flush(ctx)
}

// valuesIn returns the digest of values in the named columns of a table.
func valuesIn(table model.TableName, names []string, values row) digest {
	return digestOf(quoteTable(table)+strings.ToLower(strings.Join(names, "\x00")), values)
}

func (f *forecaster) ask(question string) int {
	f.questions = append(f.questions, question)
	f.bytes += len(question)
	return len(f.questions) - 1
}

const causeChanged = "it has been changed or deleted since"

// wholeRow returns the digest of all that SQL can write to a row.
func (t *table) wholeRow(r row) digest {
	var written row
	for i, column := range t.Columns {
		if !column.Generated {
			written = append(written, r[i])
		}
	}
	return valuesIn(t.TableName, nil, written)
}

// add asks the questions about a change.
func (f *forecaster) add(c *change) {
	t, s := c.table, forecastStep{change: c}
	s.isReversed = f.ask(f.isReversed(c, ""))
	count := func(from string, values digest, wantsRow bool, cause string) {
		s.needs = append(s.needs, need{f.ask("(SELECT COUNT(*) " + from + ")"), values, wantsRow, cause})
	}

	if c.after != nil {
		count("FROM "+quoteTable(t.TableName)+" WHERE "+f.match(t, c.after, false), t.wholeRow(c.after), true, causeChanged)
	}
	for _, key := range t.uniqueKeys {
		if names := t.namesOf(key); c.changes(key) && c.before.has(key) {
			from := "FROM " + quoteTable(t.TableName) + " WHERE " + f.lookup(names, t, key, c.before)
			if c.after != nil { // its collation may take the row's own value for the same
				from += " AND NOT (" + f.byKey(t, c.after) + ")"
			}
			count(from, valuesIn(t.TableName, names, c.before.pick(key)), false, "another row has its "+strings.Join(names, ", ")+" now")
		}
	}
	for _, key := range t.children {
		if c.changes(key.own) && c.after.has(key.own) {
			count(f.childRows(t, key, c.after), valuesIn(key.Child, key.ChildColumns, c.after.pick(key.own)), false,
				"later rows of "+key.Child.String()+" reference it")
		}
	}
	for _, key := range t.parents {
		if c.changes(key.own) && c.before.has(key.own) && !t.referencesItself(key, c.before) {
			count("FROM "+quoteTable(key.Parent)+" WHERE "+f.lookup(key.ParentColumns, t, key.own, c.before),
				valuesIn(key.Parent, key.ParentColumns, c.before.pick(key.own)), true, "its parent row in "+key.Parent.String()+" is gone")
		}
	}

	f.steps = append(f.steps, s)
	for _, cell := range slices.Concat(c.before, c.after) {
		f.bytes += len(cell.value)
	}
}

func (t *table) referencesItself(key foreignKey, r row) bool {
	referenced := t.indexesOf(key.ParentColumns)
	return key.Parent == t.TableName && !slices.Contains(referenced, -1) && digestOf("", r.pick(key.own)) == digestOf("", r.pick(referenced))
}

// flush has the server answer the questions, and plays their steps.
func (f *forecaster) flush(ctx context.Context) error {
	if f.err != nil {
		return f.err
	}
	answers, err := f.inspector.Evaluate(ctx, f.questions)
	if err != nil {
		return err
	}

	for _, s := range f.steps {
		f.play(s, answers)
	}
	f.steps, f.questions, f.bytes, f.variables = nil, nil, 0, 0
	return nil
}

// play finds the outcome of one step.
func (f *forecaster) play(s forecastStep, answers []int) {
	t := s.table
	switch cause := f.obstacle(s, answers); {
	case cause == "":
		f.countRow(s.change, s.after, -1)
		f.countRow(s.change, s.before, +1)
	case answers[s.isReversed] != 0:
		t.summary.AsBefore++
	default:
		for _, values := range s.restoredReferences() {
			f.known.swap(notRestored(values), 1)
		}
		t.summary.Conflicts++
		if len(f.summary.Conflicts) < maxListedConflicts {
			f.summary.Conflicts = append(f.summary.Conflicts, Conflict{s.label(), cause})
		}
	}
}

func notRestored(values digest) digest { return digestOf(string(values[:]), nil) }

// obstacle returns why the step would change nothing, or "".
func (f *forecaster) obstacle(s forecastStep, answers []int) string {
	if s.overwritten {
		return causeChanged
	}
	for _, n := range s.needs {
		if hasRow := int64(answers[n.question])+f.known.get(n.values) > 0; hasRow != n.wantsRow {
			return n.cause
		}
	}
	if slices.ContainsFunc(s.parentReferences(), func(values digest) bool { return f.known.get(notRestored(values)) != 0 }) {
		return "its parent row cannot be put back"
	}
	return ""
}

// countRow notes that the step adds n rows like r, which may be nil.
func (f *forecaster) countRow(step *change, r row, n int64) {
	t := step.table
	if r != nil && f.summary.AllOrNothing { // otherwise a row has only one step
		f.known.add(t.wholeRow(r), n)
	}
	for _, columns := range t.keyColumns() {
		if step.changes(columns) && r.has(columns) {
			f.known.add(valuesIn(t.TableName, t.namesOf(columns), r.pick(columns)), n)
		}
	}
}
