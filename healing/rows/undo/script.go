package undo

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"resilver/config/quote"
)

// shareLock makes a subquery read the current rows, and keep them so until the commit.
const shareLock = " LOCK IN SHARE MODE"

// rowsPerReport is the number of rows after which the SQL prints their conflicts.
const rowsPerReport = 100

// reportConflicts prints and counts the labels in @rows, each of which ends with a semicolon.
const reportConflicts = "SELECT @rows AS `Not undone` FROM DUAL WHERE @rows <> '';\n" +
	"SET @conflicts = @conflicts + LENGTH(@rows) - LENGTH(REPLACE(@rows, ';', '')), @rows = ''"

// WriteSQL writes the SQL for the command-line client. It is one transaction, so a truncated file changes no InnoDB table.
func (p *Plan) WriteSQL(ctx context.Context, w io.Writer) error {
	out := bufio.NewWriterSize(w, 64<<10)
	write := func(statement string) error {
		_, _ = out.WriteString(statement) // the error is kept
		_, err := out.WriteString(";\n")
		return err
	}
	b := &builder{maxPacket: p.server.maxPacket, setVariable: write}
	p.writeHeader(out)

	rows := 0
	err := p.steps("Writing the SQL", func(c *change) error {
		b.variables = 0
		step := b.step(c)
		if b.err != nil {
			return b.err
		}
		if rows++; rows%rowsPerReport == 0 {
			step += ";\n" + reportConflicts
		}
		return errors.Join(write(step), ctx.Err())
	})
	if err != nil {
		_ = out.Flush() // the output ends with a whole statement
		return err
	}

	_ = write(reportConflicts + ";\n" + p.footer(rows))
	return out.Flush()
}

func (p *Plan) writeHeader(out *bufio.Writer) {
	var gtids []string
	for _, gtid := range p.opts.GTIDs {
		gtids = append(gtids, gtid.String())
	}
	_, _ = out.WriteString(quote.Comment("Undoes " + strings.Join(gtids, " ") + ". Run this on the primary."))
	for _, t := range p.summary.Tables {
		_, _ = out.WriteString(quote.Comment(t.String()))
	}

	// Outside a stored program, only an invalid value can raise an error with a text. The client may go on after that.
	_, _ = fmt.Fprintf(out, `SET NAMES utf8mb4;
SET @refusal = CASE WHEN CAST(@@GLOBAL.read_only AS CHAR) NOT IN ('0', 'OFF') THEN 'this server is read-only: run this on the primary'
  WHEN @@max_allowed_packet < %d THEN 'max_allowed_packet must be at least %[1]d' END;
SET SESSION %s = @refusal IS NOT NULL;
SET SESSION sql_mode = COALESCE(@refusal, 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES');
SET SESSION time_zone = '+00:00', foreign_key_checks = 1, unique_checks = 1, sql_safe_updates = 0, sql_auto_is_null = 0, autocommit = 0;
`, p.summary.packetBytes, p.server.readOnlyVariable)
	if p.server.snapshotIsolation { // it would end the transaction at a row that has changed since its start
		_, _ = out.WriteString("SET SESSION innodb_snapshot_isolation = OFF;\n")
	}
	_, _ = out.WriteString(`SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ;
SET @undone = 0, @conflicts = 0, @rows = '', @parents = '';
START TRANSACTION;
SAVEPOINT whole;
`)
}

// footer ends the transaction. A deadlock rolls it back, and the client may go on in another one, without the savepoint.
func (p *Plan) footer(rows int) string {
	incomplete := ""
	if p.summary.AllOrNothing {
		incomplete = fmt.Sprintf(" WHEN @undone < %d THEN 'Nothing was changed: not every row can be undone, or that was done before.'", rows)
	}
	return fmt.Sprintf(`RELEASE SAVEPOINT whole;
SET @failure = CASE WHEN @@error_count > 0 THEN 'The transaction has failed: run this again.'%s END;
SET @end = IF(@failure IS NULL, 'COMMIT', 'ROLLBACK');
PREPARE step FROM @end;
EXECUTE step;
SELECT COALESCE(@failure, CONCAT('Undone: ', @undone, '. Already as before: ', %d - @undone - @conflicts, '. Conflicts: ', @conflicts, '.')) AS Result;
SET SESSION autocommit = 1`, incomplete, rows)
}

// step returns the statements that reverse a change and note the outcome. @parents lists the rows that other rows must not
// be attached to; see [change.parentReferences].
func (b *builder) step(c *change) string {
	reverse := b.reverse(c)
	if !c.table.summary.Transactional { // the client also runs a statement that is cut off, such as before its WHERE
		reverse = "PREPARE step FROM " + quote.Literal(reverse) + ";\nEXECUTE step"
	}

	label := b.utf8([]byte(strings.ReplaceAll(c.label(), ";", ",") + "; "))
	check := "SET @undone = @undone + (ROW_COUNT() > 0), @rows = CONCAT(@rows, IF(" + b.isReversed(c, shareLock) + ", '', " + label + "))"
	if references := c.restoredReferences(); len(references) > 0 {
		check += fmt.Sprintf(",\n  @parents = IF(%s, @parents, CONCAT(@parents, '%x'))", b.isReversed(c, shareLock), references)
	}
	return b.statement(reverse) + ";\n" + b.statement(check)
}

// reverse returns the statement that reverses a change. With IGNORE, the server skips a row that a unique key or a foreign
// key forbids.
func (b *builder) reverse(c *change) string {
	if c.overwritten {
		return "DO 0"
	}

	t := c.table
	var conditions []string
	if c.after != nil {
		conditions = append([]string{b.match(t, c.after, false)}, b.noCascades(c)...)
	}
	for _, values := range c.parentReferences() {
		conditions = append(conditions, fmt.Sprintf("LOCATE('%x', @parents) = 0", values))
	}
	where := " WHERE " + strings.Join(conditions, " AND ")

	names, values := b.oldValues(c)
	insert := "INSERT IGNORE INTO " + quoteTable(t.TableName) + " (" + strings.Join(names, ", ") + ") "
	switch {
	case c.before == nil:
		return "DELETE IGNORE FROM " + quoteTable(t.TableName) + where
	case c.after == nil && len(conditions) > 0:
		return insert + "SELECT " + strings.Join(values, ", ") + " FROM DUAL" + where
	case c.after == nil:
		return insert + "VALUES (" + strings.Join(values, ", ") + ")"
	}

	for i := range values {
		values[i] = names[i] + " = " + values[i]
	}
	return "UPDATE IGNORE " + quoteTable(t.TableName) + " SET " + strings.Join(values, ", ") + where
}

// oldValues returns the columns that the reversal must set, with their values from before the change.
func (b *builder) oldValues(c *change) (names, values []string) {
	for i, column := range c.table.Columns {
		if c.before != nil && !column.Generated && (column.AutoUpdates || c.changes([]int{i})) {
			names = append(names, quote.Identifier(column.Name))
			values = append(values, b.value(column, c.before[i]))
		}
	}
	return names, values
}

// noCascades returns the conditions that deleting an inserted row changes no child row. MySQL lets a statement read its
// own table only through a derived one.
func (b *builder) noCascades(c *change) (conditions []string) {
	for _, key := range c.table.children {
		if c.before == nil && key.CascadesDelete && c.after.has(key.own) {
			conditions = append(conditions, "NOT EXISTS (SELECT 1 FROM (SELECT 1 "+b.childRows(c.table, key, c.after)+" LIMIT 1"+shareLock+") AS child)")
		}
	}
	return conditions
}
