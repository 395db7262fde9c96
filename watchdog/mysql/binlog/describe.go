package binlog

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// Effect is what a transaction does, according to its events.
type Effect struct {
	// Descriptions lists the changed tables as "rows in schema.table", and other statements by their keywords and object.
	// It never contains values.
	Descriptions []string
	// Dataless means that the transaction is known to change neither rows nor definitions, except for the tables in
	// Emptied.
	Dataless bool
	// Emptied are the tables from which a statement deletes all rows. For a MEMORY table, that changes nothing that
	// would survive a restart.
	Emptied []Table
	// OnlyRemoves means that the transaction creates nothing: it only does maintenance, or empties or drops objects.
	OnlyRemoves bool
	// Partial means that binary log filters may have omitted some of its changes.
	Partial bool
}

// Table is a table's name.
type Table struct{ Schema, Table string }

// Describe returns what a transaction does: which tables it touches, and whether it changes any data. serverID is the
// server_id of the server whose logs hold the transaction. Describe parses the events itself, because in mysqlbinlog's
// output a statement's text can imitate the tool's own lines.
func Describe(t Transaction, serverID uint32) (Effect, error) {
	files := fileCache{}
	defer files.close()

	c := effectCollector{dataless: true}
	err := files.forEachEvent(t.Format, func(e event) { c.checksum = checksumBytes(e.body) })
	for i := 0; i < len(t.Events) && err == nil; i++ {
		err = files.forEachEvent(t.Events[i], c.addEvent)
	}
	if err != nil {
		return Effect{}, fmt.Errorf("inspect transaction %s: %w", t.GTID, err)
	}

	if len(c.descriptions) == 0 {
		c.descriptions = []string{"an empty transaction"}
	}

	// A replica with binary log filters applies a replicated transaction's rows, but logs only BEGIN and COMMIT.
	partial := c.dataless && c.inTransaction && c.server != serverID
	if partial {
		c.dataless = false
		c.addDescription("changes that binlog_ignore_db or binlog_do_db may have filtered out")
	}

	return Effect{
		Descriptions: c.descriptions,
		Dataless:     c.dataless,
		Emptied:      c.emptied,
		OnlyRemoves:  !c.mayCreate,
		Partial:      partial,
	}, nil
}

// forEachEvent calls visit for each event in a byte range of a log. It reads an event's body only for the types that
// Describe parses, and only up to maxBodyBytes.
func (c *fileCache) forEachEvent(part FileRange, visit func(event)) error {
	events, err := c.open(part)
	if err != nil {
		return err
	}
	defer events.Close()

	r := rowlog.NewEventReader(events, part.Length)
	for r.Remaining() > 0 {
		offset := part.Offset + part.Length - r.Remaining()
		header, err := r.Peek()
		if err != nil {
			return err
		}
		if !header.ValidLength() || header.Length > r.Remaining() {
			return fmt.Errorf("%s: no valid event at position %d", part.File, offset)
		}

		withBody := needsBody(header.Type) || header.Type == rowlog.TableMapEvent || header.Type == rowlog.XAPrepareEvent
		e, err := readEvent(r, header, offset, withBody)
		if err != nil {
			return err
		}
		visit(e)
	}
	return nil
}

// effectCollector accumulates the effect of one transaction's events.
type effectCollector struct {
	checksum      int    // bytes at the end of each event
	server        uint32 // the server_id of the original writer
	inTransaction bool   // the events are wrapped in BEGIN and COMMIT

	descriptions []string
	dataless     bool
	emptied      []Table
	mayCreate    bool
}

// addEvent updates c, the summary of what a transaction does, with the transaction's next event. It notes whether the
// event changes data, and adds a description such as "rows in shop.orders".
func (c *effectCollector) addEvent(e event) {
	switch e.kind {
	case rowlog.GTIDEvent, rowlog.TaggedGTIDEvent, rowlog.MariaDBGTIDEvent:
		c.server = e.server
		c.inTransaction = e.kind == rowlog.MariaDBGTIDEvent && !isStandalone(e)
	case rowlog.XIDEvent: // a commit has no effect of its own
	case rowlog.XAPrepareEvent:
		if !rowlog.IsOnePhaseCommit(e.body) {
			c.markDataChange()
			c.addDescription("XA PREPARE")
		}
	case rowlog.QueryEvent:
		c.addStatement(e)
	case rowlog.TableMapEvent:
		c.markDataChange()
		c.addDescription("rows in " + mappedTableName(e.body))
	case rowlog.PayloadEvent, rowlog.QueryCompressedEvent:
		c.markDataChange()
		c.addDescription(rowlog.DescribeCompressed(e.kind))
	default: // row events, and any type that a later server version adds
		c.markDataChange()
	}
}

// markDataChange records that the transaction may change data, and may also create rows or objects.
func (c *effectCollector) markDataChange() {
	c.dataless = false
	c.mayCreate = true
}

// addStatement updates the summary of what a transaction does with one of its query events. Transaction control and
// maintenance statements change no data. A statement that empties or drops an object only removes data. Any other
// statement is assumed to change data, and possibly to create rows or objects.
func (c *effectCollector) addStatement(e event) {
	text, readable := statementOf(e.body, c.checksum)
	if readable && (text == "BEGIN" || isCommitOrRollback(text) || strings.HasPrefix(text, "XA START ") || strings.HasPrefix(text, "XA END ")) {
		c.inTransaction = true
		return
	}

	schema := schemaOf(e.body)
	table, empties := emptiedTable(text, schema)
	switch {
	case !readable, e.partial: // the rest of a statement may change its meaning
		c.markDataChange()
	case empties:
		c.emptied = append(c.emptied, table)
		// A DELETE fires triggers, whose changes a statement-based log does not show.
		c.dataless = c.dataless && truncateStatement.MatchString(trimLeadingComments(text))
	case dropStatement.MatchString(trimLeadingComments(text)) && !isMaintenance(text):
		c.dataless = false
	case !isMaintenance(text):
		c.markDataChange()
	}
	c.addDescription(summarizeStatement(text, schema))
}

// addDescription adds a description of one of the transaction's changes, unless it is already listed.
func (c *effectCollector) addDescription(description string) {
	if !slices.Contains(c.descriptions, description) {
		c.descriptions = append(c.descriptions, description)
	}
}

// mappedTableName returns "schema.table" from the body of a table map event.
func mappedTableName(body []byte) string {
	const schemaOffset = 8 // after the table id and the flags
	schema, tableOffset, schemaOK := readLengthPrefixed(body, schemaOffset)
	table, _, tableOK := readLengthPrefixed(body, tableOffset)
	if !schemaOK || !tableOK {
		return "a table"
	}
	return schema + "." + table
}

// readLengthPrefixed reads a name that is stored as a length byte, the text and a zero byte.
func readLengthPrefixed(body []byte, offset int) (text string, next int, ok bool) {
	if offset >= len(body) || offset+1+int(body[offset]) >= len(body) {
		return "", len(body), false
	}
	end := offset + 1 + int(body[offset])
	return string(body[offset+1 : end]), end + 1, true
}
