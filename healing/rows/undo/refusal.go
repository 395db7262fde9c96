package undo

import (
	"fmt"
	"slices"

	"resilver/watchdog/mysql"
)

// Reason says why transactions cannot be undone exactly.
type Reason string

// The reasons.
const (
	NotRows      Reason = "statement"     // DDL, a statement-based log, or XA in two phases
	PartialImage Reason = "partial-image" // the log lacks some of the old values
	Cascade      Reason = "cascade"
	Trigger      Reason = "trigger"
	NoKey        Reason = "no-key"
	Altered      Reason = "altered"
	Unsupported  Reason = "unsupported" // a kind of table or value that SQL cannot write back
)

// Refusal is the error for transactions whose undo could be wrong. A restore to before them still has the old rows.
type Refusal struct {
	Reason Reason
	Text   string
}

func (r *Refusal) Error() string { return r.Text }

func refuse(reason Reason, format string, args ...any) error {
	return &Refusal{reason, fmt.Sprintf(format, args...)}
}

// checkTable returns a refusal if no change of the table can be undone.
func checkTable(d *mysql.TableDescription, defaultsToUTC bool) error {
	switch {
	case d.Type == "SYSTEM VERSIONED":
		return refuse(Unsupported, "%s is system-versioned; it has the old rows itself, under FOR SYSTEM_TIME AS OF", d)
	case !slices.Contains([]string{"InnoDB", "MyISAM", "Aria"}, d.Engine):
		return refuse(Unsupported, "%s has the engine %s", d, d.Engine)
	case d.DependsOnTimeZone && !defaultsToUTC:
		return refuse(Unsupported, "%s has a generated column or an index that depends on the time zone of the session that writes it", d)
	}
	return nil
}

// checkCascades returns a refusal if a foreign key may have changed rows that the undo would miss, or would do so in the
// undo. It also notes whether the change could have cascaded through a foreign key that no longer exists.
func (p *Plan) checkCascades(c *change, mayHideCascades bool) error {
	t := c.table
	if c.before == nil {
		return nil
	}

	for _, key := range t.children {
		switch {
		case c.after == nil && key.CascadesDelete && mayHideCascades:
			return refuse(Cascade, "foreign key %s may have deleted or changed rows of %s with those of %s, and the binary log does not record that",
				key.Name, key.Child, t)
		case c.after != nil && key.CascadesUpdate && c.changes(key.own):
			return refuse(Cascade, "the transaction changed a key of %s that foreign key %s cascades to %s", t, key.Name, key.Child)
		}
	}
	p.mayHaveCascaded = p.mayHaveCascaded || mayHideCascades && (c.after == nil || slices.ContainsFunc(t.uniqueKeys, c.changes))
	return nil
}
