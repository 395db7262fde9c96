package undo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/retry"
)

// Options configures a [Plan]. All fields are required.
type Options struct {
	GTIDs []gtidset.GTID
	// Archived is the GTID set at the end of the last log that the plan is to read.
	Archived gtidset.Set
	// Server may be a replica. It must have applied Archived, and its binary logs must have what follows that.
	Server  *mysql.Server
	TempDir string
	// Progress is called often. total is 0 while it is unknown.
	Progress func(stage string, rows, total int64)
}

// ErrServerLacks means that the server cannot show what has happened to the tables, which another one may.
var ErrServerLacks = errors.New("the local mysqld lacks transactions")

// Plan is the undo of some transactions. Call ReadLog for the logs from the first of them on, and then Finish and WriteSQL.
// Errors of type [*Refusal] come before any SQL.
type Plan struct {
	opts      Options
	inspector *mysql.Inspector
	server    serverSettings
	spool     *spool

	tables []*table
	byName map[model.TableName]*table // by the name in the log; nil for a sequence

	unread          []gtidset.GTID
	current         gtidset.GTID
	isWanted        bool
	checked         *rowlog.Table // the last table map that fits its table
	deleted         []*change     // not stored yet; see replace.go
	mayHaveCascaded bool
	summary         Summary
}

// serverSettings are those that the SQL depends on.
type serverSettings struct {
	isMariaDB         bool
	maxPacket         int
	defaultsToUTC     bool
	snapshotIsolation bool // it has innodb_snapshot_isolation
	readOnlyVariable  string
}

// New returns an empty plan, which the caller must close.
func New(ctx context.Context, opts Options) (_ *Plan, err error) {
	p := &Plan{opts: opts, byName: map[model.TableName]*table{}, unread: slices.Clone(opts.GTIDs)}
	if err := retry.Until(ctx, catchUpTimeout, 200*time.Millisecond, func() (bool, error) {
		err := p.checkServer(ctx)
		return err == nil, err
	}); err != nil {
		return nil, err
	}

	if p.inspector, err = opts.Server.Inspect(ctx); err != nil {
		return nil, err
	}
	if err = p.readSettings(ctx); err == nil {
		p.spool, err = newSpool(opts.TempDir)
	}
	if err != nil {
		p.inspector.Close()
		return nil, err
	}
	return p, nil
}

// Close releases the session and the temporary file.
func (p *Plan) Close() {
	p.inspector.Close()
	_ = p.spool.file.Close() // it has no name
}

// catchUpTimeout is how long a replica may take to reach the end of the archive.
const catchUpTimeout = 5 * time.Second

// checkServer fails if the server may lack a trigger or a foreign key that the primary has.
func (p *Plan) checkServer(ctx context.Context) error {
	text, err := p.opts.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	executed, err := gtidset.Parse(text)
	if err != nil {
		return err
	}

	if !executed.Reaches(p.opts.Archived) {
		return fmt.Errorf("%w: it has not applied all that is archived", ErrServerLacks)
	}
	if obs := p.opts.Server.Observe(ctx); !obs.Writable() && obs.Source() != nil && obs.Source().Filters != "" {
		return fmt.Errorf("%w: it has replication filters", ErrServerLacks)
	}
	return nil
}

func (p *Plan) readSettings(ctx context.Context) error {
	values, err := p.opts.Server.Variables(ctx, "max_allowed_packet", "innodb_snapshot_isolation", "transaction_read_only")
	if err != nil {
		return err
	}

	s := &p.server
	s.isMariaDB = p.opts.GTIDs[0].IsMariaDB()
	s.snapshotIsolation = values["innodb_snapshot_isolation"] != ""
	s.readOnlyVariable = "transaction_read_only"
	if values[s.readOnlyVariable] == "" { // MariaDB before 11.1
		s.readOnlyVariable = "tx_read_only"
	}
	if s.maxPacket, err = strconv.Atoi(values["max_allowed_packet"]); err != nil {
		return fmt.Errorf("read max_allowed_packet: %w", err)
	}
	s.defaultsToUTC, err = p.inspector.DefaultsToUTC(ctx)
	return err
}

// ReadLog reads the next log, which [binlog.Selection.Write] has written. It keeps the rows of the transactions to undo,
// and checks that no later one has altered their tables.
func (p *Plan) ReadLog(ctx context.Context, log io.Reader) error {
	return binlog.ReadContents(log, binlog.ContentVisitor{
		Begin:     p.begin,
		Rows:      func(rows rowlog.Rows) error { return p.addRows(ctx, rows) },
		Statement: p.addStatement,
	})
}

func (p *Plan) begin(gtid gtidset.GTID) (wanted bool) {
	i := slices.Index(p.unread, gtid)
	p.current, p.isWanted = gtid, i >= 0
	if p.isWanted {
		p.unread = slices.Delete(p.unread, i, i+1)
	}
	return p.isWanted
}

func (p *Plan) addStatement(s binlog.Statement) error {
	switch {
	case p.isWanted && s.DDL:
		return refuse(NotRows, "%s is DDL (%s), and the binary log has no rows for that", p.current, s.Description)
	case p.isWanted:
		return refuse(NotRows, "%s has a statement that is not logged as rows (%s)", p.current, s.Description)
	case s.DropsConstraint && p.mayHaveCascaded:
		return refuse(Cascade, "%s (%s) has dropped a constraint since, through which the transaction may have cascaded", p.current, s.Description)
	}

	for _, t := range p.tables {
		names := func(r binlog.Table) bool { // the server may ignore letter case
			return strings.EqualFold(r.Schema, t.Schema) && (r.Table == "" || strings.EqualFold(r.Table, t.Table))
		}
		if slices.ContainsFunc(s.Redefines, names) {
			return refuse(Altered, "%s has been altered since, by %s (%s)", t, p.current, s.Description)
		}
	}
	return nil
}

func (p *Plan) addRows(ctx context.Context, rows rowlog.Rows) error {
	if len(rows.Changes) == 0 {
		return nil
	}
	t, err := p.tableOf(ctx, rows.Changes[0].Table())
	if err != nil || t == nil {
		return err
	}

	for _, logged := range rows.Changes {
		c, err := t.decodeChange(logged)
		if err != nil {
			return err
		}
		if err := p.checkCascades(c, rows.MayHideCascades); err != nil {
			return err
		}
		if err := p.add(c); err != nil {
			return err
		}
	}
	p.opts.Progress("Reading the transactions", p.spool.count, 0)
	return ctx.Err()
}

// store keeps a change to reverse, unless it has changed nothing.
func (p *Plan) store(c *change) error {
	if c.isEmpty() {
		return nil
	}
	return p.spool.add(c)
}

// tableOf returns the table of a table map. It is nil for a sequence, which like AUTO_INCREMENT is never set back.
func (p *Plan) tableOf(ctx context.Context, logged *rowlog.Table) (t *table, err error) {
	name := model.TableName{Schema: logged.Schema, Table: logged.Name}
	t, isKnown := p.byName[name]
	if !isKnown {
		if t, err = p.addTable(ctx, name); err != nil {
			return nil, err
		}
		p.byName[name] = t
	}

	if t == nil || logged == p.checked {
		return t, nil
	}
	p.checked = logged
	return t, t.checkLogged(logged)
}

func (p *Plan) addTable(ctx context.Context, name model.TableName) (*table, error) {
	d, err := p.inspector.Describe(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case d == nil:
		return nil, refuse(Altered, "%s has been dropped or renamed since", name)
	case d.Type == "SEQUENCE":
		return nil, nil
	}
	if err := checkTable(d, p.server.defaultsToUTC); err != nil {
		return nil, err
	}

	t, err := newTable(d)
	if err != nil {
		return nil, err
	}
	t.number = len(p.tables)
	p.tables = append(p.tables, t)
	p.summary.Tables = append(p.summary.Tables, t.summary)
	return t, nil
}

// Finish ends the reading, and compares the rows with the server's.
func (p *Plan) Finish(ctx context.Context) (Summary, error) {
	if len(p.unread) > 0 {
		return Summary{}, fmt.Errorf("there is no transaction %s", p.unread[0])
	}
	if err := p.keepDeleted(0); err != nil {
		return Summary{}, err
	}
	if p.spool.count == 0 {
		return Summary{}, errors.New("there is nothing to undo: no row was changed")
	}
	if err := p.readServerLogs(ctx, p.opts.Archived); err != nil {
		return Summary{}, err
	}

	p.markRelatedTables()
	if err := p.link(ctx); err != nil {
		return Summary{}, err
	}
	if err := p.checkEngines(); err != nil {
		return Summary{}, err
	}
	err := p.forecast(ctx)
	return p.summary, err
}

// markRelatedTables sets isUndone in the foreign keys.
func (p *Plan) markRelatedTables() {
	isUndone := func(name model.TableName) bool {
		return slices.ContainsFunc(p.tables, func(t *table) bool { return t.TableName == name })
	}
	for _, t := range p.tables {
		for i, key := range t.parents {
			t.parents[i].isUndone = isUndone(key.Parent)
		}
		for i, key := range t.children {
			t.children[i].isUndone = isUndone(key.Child)
		}
	}
}

// checkEngines returns a refusal if the SQL needs a transaction that an engine cannot take part in.
func (p *Plan) checkEngines() error {
	i := slices.IndexFunc(p.tables, func(t *table) bool { return !t.summary.Transactional })
	isMixed := slices.ContainsFunc(p.tables, func(t *table) bool { return t.summary.Transactional })
	switch {
	case i < 0:
		return nil
	case p.summary.AllOrNothing:
		return refuse(Unsupported, "keys were changed in several steps, which takes a transaction to undo, and %s has the engine %s",
			p.tables[i], p.tables[i].Engine)
	case isMixed && !p.server.isMariaDB:
		return refuse(Unsupported, "MySQL cannot change %s (%s) and InnoDB tables in one transaction; undo the GTIDs one at a time, newest first",
			p.tables[i], p.tables[i].Engine)
	}
	return nil
}

// readServerLogs reads the transactions that the server has beyond a set. One of them may have altered a table before
// its definition was read.
func (p *Plan) readServerLogs(ctx context.Context, read gtidset.Set) error {
	obs := p.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New(obs.Err)
	}
	executed, err := gtidset.Parse(obs.Executed)
	if err != nil || read.Reaches(executed) {
		return err
	}
	paths, err := p.opts.Server.PathVariables(ctx)
	if err != nil {
		return err
	}

	logs := binlog.LogsOf(obs.Datadir, paths, "log_bin", false).Through(p.opts.Server)
	later, reached, err := selectBeyond(ctx, logs, read)
	if err == nil && !reached.Reaches(executed) {
		err = errors.New("they were purged, or it does not log what it replicates")
	}
	if err != nil {
		return fmt.Errorf("%w: its binary logs do not show whether a table was altered after the end of the archive: %w", ErrServerLacks, err)
	}

	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		w.CloseWithError(later.Write(w))
	}()
	defer func() { _ = r.Close(); <-written }()
	return p.ReadLog(ctx, r)
}

// selectBeyond returns the transactions in logs that a set lacks, and the set with them.
func selectBeyond(ctx context.Context, logs binlog.Logs, read gtidset.Set) (later binlog.Selection, reached gtidset.Set, _ error) {
	start, found, err := logs.NewestAfter(ctx, read.Reaches)
	if err != nil || !found {
		return later, read, err
	}

	var added gtidset.Builder
	err = logs.Scan(ctx, start, binlog.Visitor{
		File:     func(gtidset.Set) error { return nil },
		Incident: func(string) {},
		Transaction: func(t binlog.Scanned) error {
			if !read.HasReached(t.GTID) {
				later.Add(t)
				added.Add(t.GTID)
			}
			return nil
		},
	})
	return later, read.Union(added.Set()), err
}

// progress returns the function that a pass over the spool calls for each change.
func (p *Plan) progress(stage string) func() {
	const interval = 256
	var done int64
	return func() {
		if done++; done%interval == 0 {
			p.opts.Progress(stage, done, p.spool.count)
		}
	}
}
