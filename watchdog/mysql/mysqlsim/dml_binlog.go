package mysqlsim

import (
	"encoding/base64"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// binlogStatement runs BINLOG '...', which applies row events.
func (ss *session) binlogStatement(p *parser) error {
	if !ss.account.has("SUPER", "BINLOG_ADMIN", "BINLOG REPLAY") {
		return errNeedsSuper
	}

	var events []byte
	for line := range strings.FieldsSeq(p.name()) {
		decoded, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return sqlError(1575, "Decoding of base64 string failed")
		}
		events = append(events, decoded...)
	}
	changes, err := binlogfile.DecodeRows(events)
	if err != nil {
		return err
	}
	if err := p.end(); err != nil || len(changes) == 0 {
		return err
	}

	return ss.write(func() error {
		for _, change := range changes {
			if err := ss.applyRowEvent(change); err != nil {
				return err
			}
		}
		return nil
	})
}

// applyRowEvent finds the row by its primary key, and ignores the rest of the before image.
func (ss *session) applyRowEvent(change binlogfile.RowChange) error {
	if change.Schema != userSchema || !slices.Contains(userTables, change.Table) {
		return errNoSuchTable(change.Schema, change.Table)
	}
	if change.Before == nil {
		return ss.replaceRow(change.Table, nil, change.After)
	}

	existing, err := ss.lockRow(change.Table, change.Before.ID)
	if err != nil {
		return err
	}
	if existing == nil {
		return sqlError(1032, "Can't find record in '%s'", change.Table)
	}
	return ss.replaceRow(change.Table, existing, change.After)
}
