package mysql

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

// Lines of a table's definition, and what is in them.
var (
	columnLine = regexp.MustCompile("^ *(`.+?`) (timestamp)?")
	keyLine    = regexp.MustCompile("^ *[A-Z ]*KEY `")
	expressed  = regexp.MustCompile(`[(,]\(`) // an index of more than columns
	virtual    = regexp.MustCompile(`GENERATED ALWAYS AS \(.*\) VIRTUAL`)
	byEpoch    = regexp.MustCompile(`(from_unixtime|unix_timestamp)\(`)
)

// zoned says that an index holds what was computed in the time zone of the session that
// wrote the row, such as the DATE() of a TIMESTAMP. A row that is written in another zone
// is not found by it, and one that is removed leaves its entry there: the index is corrupt
// (MySQL 9.7.4, MariaDB 10.11).
func (ss *session) zoned(ctx context.Context, l *tableLayout) (bool, error) {
	r, err := ss.one(ctx, "read the definition of a table", "SHOW CREATE TABLE "+l.name())
	if err != nil {
		return false, err
	}
	return zoned(r.text("Create Table")), r.err()
}

func zoned(definition string) bool {
	var stamps, computed []string // columns
	for line := range strings.Lines(definition) {
		has := func(names []string) bool {
			return slices.ContainsFunc(names, func(n string) bool { return strings.Contains(line, n) })
		}
		depends := has(stamps) || has(computed) || byEpoch.MatchString(line)
		switch column := columnLine.FindStringSubmatch(line); {
		case keyLine.MatchString(line):
			if has(computed) || depends && expressed.MatchString(line) {
				return true
			}
		case column == nil:
		case column[2] != "":
			stamps = append(stamps, column[1])
		case depends && virtual.MatchString(line):
			computed = append(computed, column[1])
		}
	}
	return false
}
