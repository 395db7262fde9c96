package model

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// ErrOlderRelease means that a node's sidecar is of an older release, and does not know
// the question.
var ErrOlderRelease = errors.New("its sidecar runs an older release")

// SchemaObject is something that was made by SQL.
type SchemaObject struct {
	Kind   string `json:"k"` // schema, table, view, sequence, index, constraint, trigger, event, or a kind of routine
	Schema string `json:"s"`
	Table  string `json:"t,omitempty"` // of an index, a constraint or a trigger
	Name   string `json:"n,omitempty"` // empty for a schema
}

func (d SchemaObject) String() string {
	text := d.Kind + " " + d.Schema
	if d.Table != "" && d.Kind != "trigger" {
		text += "." + d.Table
	}
	if d.Name != "" {
		text += "." + d.Name
	}
	return text
}

// SchemaSnapshot is what was made by SQL in user schemas, each with a hash of its
// definition; that of a table has eight digits for each of its columns.
type SchemaSnapshot struct {
	Flavor        string
	VersionNumber int
	ServerID      uint32
	// Executed is what the server had executed once all of it was read.
	Executed string
	// BinlogDoDB are the schemas that its binary log is limited to, where there are
	// any, and BinlogIgnoreDB those that it leaves out: replicas need not have these.
	BinlogDoDB     []string                `json:"Logged"`
	BinlogIgnoreDB []string                `json:"Unlogged"`
	Hashes         map[SchemaObject]string `json:"Defined"`
}

// Without leaves out what an operator has named: a schema, or a table of one,
// with all that belongs to it.
func (s SchemaSnapshot) Without(names []string) SchemaSnapshot {
	if len(names) == 0 {
		return s
	}
	all := s.Hashes
	s.Hashes = map[SchemaObject]string{}
	for d, hash := range all {
		table := d.Table
		if table == "" {
			table = d.Name
		}
		if !slices.Contains(names, d.Schema) && !slices.Contains(names, d.Schema+"."+table) {
			s.Hashes[d] = hash
		}
	}
	return s
}

// Stable is what two looks at the same server found the same.
func (s SchemaSnapshot) Stable(later SchemaSnapshot) SchemaSnapshot {
	both := map[SchemaObject]string{}
	for d, hash := range s.Hashes {
		if now, there := later.Hashes[d]; there && now == hash {
			both[d] = hash
		}
	}
	s.Hashes = both
	return s
}

// Missing is what another server lacks of s, or has in another form; what it has
// beyond that is its own affair, as are columns after those that s has. Servers of
// different release series word the same definition differently, so there only a
// lack counts.
// A table that was altered there before the primary's cannot be told from one that is wrong, and counts.
func (s SchemaSnapshot) Missing(there SchemaSnapshot) []string {
	alike := s.Flavor == there.Flavor && s.VersionNumber/100 == there.VersionNumber/100
	var out []string
	paired := s.matchUnnamedKeys(there, alike)
	for d, hash := range s.Hashes {
		has, ok := there.Hashes[d]
		if s.isUnnamedKey(d) {
			has, ok = hash, paired[d]
		}
		switch {
		case slices.Contains(s.BinlogIgnoreDB, d.Schema), len(s.BinlogDoDB) > 0 && !slices.Contains(s.BinlogDoDB, d.Schema):
		case ok && (!alike || has == hash || d.Kind == "table" && strings.HasPrefix(has, hash)), !ok && s.parentMissing(d, there):
		case ok:
			out = append(out, d.String()+" has a different definition")
		default:
			out = append(out, d.String()+" is missing")
		}
	}
	slices.Sort(out)
	return out
}

// generatedKeyName is what MariaDB calls a foreign key that was given no name: TABLE_ibfk_N, and from
// 12.1 on N. Older names stay in an upgrade, and from then on when their table is renamed,
// so servers of one series differ too.
var generatedKeyName = regexp.MustCompile(`^(.+_ibfk_)?[0-9]+$`)

func (s SchemaSnapshot) isUnnamedKey(d SchemaObject) bool {
	return s.Flavor == "mariadb" && d.Kind == "constraint" && generatedKeyName.MatchString(d.Name)
}

// matchUnnamedKeys are the foreign keys without a name for each of which the same table has one there.
// The closest are paired first, so that the one that is left over is the one that is missing.
func (s SchemaSnapshot) matchUnnamedKeys(there SchemaSnapshot, alike bool) map[SchemaObject]bool {
	out, theirs := map[SchemaObject]bool{}, there.unnamedKeys()
	for table, keys := range s.unnamedKeys() {
		left := theirs[table]
		for _, fits := range []func(d, o SchemaObject) bool{
			func(d, o SchemaObject) bool { return s.Hashes[d] == there.Hashes[o] && d == o },
			func(d, o SchemaObject) bool { return s.Hashes[d] == there.Hashes[o] },
			func(_, _ SchemaObject) bool { return !alike },
		} {
			for _, d := range keys {
				if i := slices.IndexFunc(left, func(o SchemaObject) bool { return fits(d, o) }); i >= 0 && !out[d] {
					out[d], left = true, slices.Delete(left, i, i+1)
				}
			}
		}
	}
	return out
}

// unnamedKeys are the foreign keys without a name, by schema and table, in a fixed order.
func (s SchemaSnapshot) unnamedKeys() map[[2]string][]SchemaObject {
	out := map[[2]string][]SchemaObject{}
	for d := range s.Hashes {
		if table := [2]string{d.Schema, d.Table}; s.isUnnamedKey(d) {
			out[table] = append(out[table], d)
		}
	}
	for _, keys := range out {
		slices.SortFunc(keys, func(a, b SchemaObject) int { return strings.Compare(a.Name, b.Name) })
	}
	return out
}

// parentMissing says that the schema or table that a definition belongs to is missing as
// well, and stands for it.
func (s SchemaSnapshot) parentMissing(d SchemaObject, there SchemaSnapshot) bool {
	schema, table := SchemaObject{Kind: "schema", Schema: d.Schema}, SchemaObject{Kind: "table", Schema: d.Schema, Name: d.Table}
	for _, owner := range []SchemaObject{schema, table} {
		_, here := s.Hashes[owner]
		_, has := there.Hashes[owner]
		if owner != d && here && !has {
			return true
		}
	}
	return false
}

// SchemaCheck is what of a copy's structure was held against the primary's, as history
// keeps it.
type SchemaCheck struct {
	Primary string `json:"with" tell:"all"`        // the primary's node
	Objects int    `json:"objects"`                // how many of the primary's the copy had to have
	Skipped string `json:"skipped" tell:"history"` // why nothing was held against it; empty: it was
}

func (h *SchemaCheck) String() string {
	if h.Skipped != "" {
		return fmt.Sprintf("not compared with %s: %s", h.Primary, h.Skipped)
	}
	return fmt.Sprintf("has all %d schemas, tables, indexes and routines of %s", h.Objects, h.Primary)
}
