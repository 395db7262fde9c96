package model

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// SchemaObject identifies a database object.
type SchemaObject struct {
	Kind   string `json:"k"` // schema, table, view, sequence, index, constraint, trigger, event, or a routine type
	Schema string `json:"s"`
	Table  string `json:"t,omitempty"` // set for an index, constraint or trigger
	Name   string `json:"n,omitempty"` // empty for a schema
}

func (o SchemaObject) String() string {
	text := o.Kind + " " + o.Schema
	if o.Table != "" && o.Kind != "trigger" {
		text += "." + o.Table
	}
	if o.Name != "" {
		text += "." + o.Name
	}
	return text
}

// SchemaSnapshot lists the objects in a server's user schemas.
type SchemaSnapshot struct {
	Flavor        string
	VersionNumber int
	ServerID      uint32
	// Executed is the server's executed GTID set after the snapshot was read.
	Executed string
	// DDLCount counts the DDL statements that the server has run since its start. Release 0.6 does not report it.
	DDLCount uint64
	// BinlogDoDB and BinlogIgnoreDB are the server's binary log filters. Replicas need not have the schemas that
	// these filter out.
	BinlogDoDB     []string `json:"Logged"`
	BinlogIgnoreDB []string `json:"Unlogged"`
	// ForeignDirs lists the directories that MariaDB shows as schemas although they are none, by their names as
	// schemas. Replicas need not have them. Hashes includes them, because a primary of release 0.6 expects its own on
	// every replica.
	ForeignDirs []string `json:",omitempty"`
	// HashFormat identifies how the sidecar has computed Hashes. Hashes of different formats cannot be compared.
	HashFormat int
	// Hashes holds a hash of each definition. A table's hash has eight digits per column.
	Hashes map[SchemaObject]string `json:"Defined"`
}

// DDLRanUntil reports whether DDL may have run between s and a later snapshot of the primary.
func (s SchemaSnapshot) DDLRanUntil(later SchemaSnapshot) bool {
	return s.ServerID != later.ServerID || s.DDLCount != later.DDLCount || !maps.Equal(s.Hashes, later.Hashes)
}

// Without returns the snapshot without the named schemas and tables (schema.table), and without what belongs to them,
// such as indexes and triggers.
func (s SchemaSnapshot) Without(names []string) SchemaSnapshot {
	if len(names) == 0 {
		return s
	}

	all := s.Hashes
	s.Hashes = map[SchemaObject]string{}
	for object, hash := range all {
		table := object.Table
		if table == "" {
			table = object.Name
		}
		if !slices.Contains(names, object.Schema) && !slices.Contains(names, object.Schema+"."+table) {
			s.Hashes[object] = hash
		}
	}

	return s
}

// UnchangedIn returns a copy of s with only the database objects (tables, indexes, routines and so on) that have the
// same definition in a later snapshot of the same server. If its sidecar has changed the hash format in between,
// every object that still exists counts as unchanged, so that it is still checked.
func (s SchemaSnapshot) UnchangedIn(later SchemaSnapshot) SchemaSnapshot {
	unchanged := map[SchemaObject]string{}
	for object, hash := range s.Hashes {
		laterHash, exists := later.Hashes[object]
		if exists && (laterHash == hash || s.HashFormat != later.HashFormat) {
			unchanged[object] = hash
		}
	}
	s.Hashes = unchanged
	return s
}

// Missing describes the database objects (tables, indexes, routines and so on) in the primary's snapshot s that the
// other server lacks or defines differently. Extra objects and extra trailing columns on the other server are allowed.
//
// Release series, such as 8.0 and 8.4, format the same definition differently. So if the servers differ in series, or
// their sidecars in the hash format, only absent objects count. A table that was altered on the other server ahead of
// the primary is reported, because it looks the same as a wrong one.
func (s SchemaSnapshot) Missing(other SchemaSnapshot) []string {
	sameSeries := s.Flavor == other.Flavor && s.VersionNumber/100 == other.VersionNumber/100
	comparableHashes := sameSeries && s.HashFormat == other.HashFormat
	matchedKeys := s.matchUnnamedKeys(other, comparableHashes)

	var problems []string
	for object, hash := range s.Hashes {
		if s.filteredFromBinlog(object.Schema) || slices.Contains(s.ForeignDirs, object.Schema) {
			continue
		}

		otherHash, exists := other.Hashes[object]
		if s.isUnnamedKey(object) {
			otherHash = hash
			exists = matchedKeys[object]
		}
		compatible := otherHash == hash || object.Kind == "table" && strings.HasPrefix(otherHash, hash)

		switch {
		case exists && comparableHashes && !compatible:
			problems = append(problems, object.String()+" has a different definition")
		case !exists && !s.parentMissing(object, other):
			problems = append(problems, object.String()+" is missing")
		}
	}

	slices.Sort(problems)
	return problems
}

// filteredFromBinlog reports whether the server's binary log filters leave the schema out.
func (s SchemaSnapshot) filteredFromBinlog(schema string) bool {
	if slices.Contains(s.BinlogIgnoreDB, schema) {
		return true
	}
	return len(s.BinlogDoDB) > 0 && !slices.Contains(s.BinlogDoDB, schema)
}

// generatedKeyName matches the names that MariaDB gives to unnamed foreign keys: TABLE_ibfk_N, or just N since
// 12.1. Old names survive an upgrade, and after it also a table rename, so even servers of one series can differ.
var generatedKeyName = regexp.MustCompile(`^(.+_ibfk_)?[0-9]+$`)

// isUnnamedKey reports whether object is a foreign key whose name MariaDB has generated.
func (s SchemaSnapshot) isUnnamedKey(object SchemaObject) bool {
	return s.Flavor == "mariadb" && object.Kind == "constraint" && generatedKeyName.MatchString(object.Name)
}

// matchUnnamedKeys returns the unnamed foreign keys of s that have a counterpart in the same table in other. An unnamed
// key is one whose name MariaDB has generated. The closest matches are paired first, so that the key left over is the
// one that is really missing. Unless comparableHashes is set, any two keys of a table may be paired.
func (s SchemaSnapshot) matchUnnamedKeys(other SchemaSnapshot, comparableHashes bool) map[SchemaObject]bool {
	rules := []func(ours, theirs SchemaObject) bool{
		func(ours, theirs SchemaObject) bool { return s.Hashes[ours] == other.Hashes[theirs] && ours == theirs },
		func(ours, theirs SchemaObject) bool { return s.Hashes[ours] == other.Hashes[theirs] },
		func(_, _ SchemaObject) bool { return !comparableHashes },
	}

	matched := map[SchemaObject]bool{}
	otherKeys := other.unnamedKeys()
	for table, keys := range s.unnamedKeys() {
		unpaired := otherKeys[table]
		for _, rule := range rules {
			for _, key := range keys {
				i := slices.IndexFunc(unpaired, func(theirs SchemaObject) bool { return rule(key, theirs) })
				if i >= 0 && !matched[key] {
					matched[key] = true
					unpaired = slices.Delete(unpaired, i, i+1)
				}
			}
		}
	}
	return matched
}

// unnamedKeys returns the foreign keys whose names MariaDB has generated. They are grouped by schema and table, and
// sorted by name.
func (s SchemaSnapshot) unnamedKeys() map[[2]string][]SchemaObject {
	byTable := map[[2]string][]SchemaObject{}
	for object := range s.Hashes {
		if s.isUnnamedKey(object) {
			table := [2]string{object.Schema, object.Table}
			byTable[table] = append(byTable[table], object)
		}
	}

	for _, keys := range byTable {
		slices.SortFunc(keys, func(a, b SchemaObject) int { return strings.Compare(a.Name, b.Name) })
	}

	return byTable
}

// parentMissing reports whether the schema or table that contains object exists in s but not in other. The caller then
// reports only that parent as missing, and not each of its indexes, triggers and so on.
func (s SchemaSnapshot) parentMissing(object SchemaObject, other SchemaSnapshot) bool {
	schema := SchemaObject{Kind: "schema", Schema: object.Schema}
	table := SchemaObject{Kind: "table", Schema: object.Schema, Name: object.Table}
	for _, parent := range []SchemaObject{schema, table} {
		_, inSnapshot := s.Hashes[parent]
		_, inOther := other.Hashes[parent]
		if parent != object && inSnapshot && !inOther {
			return true
		}
	}

	return false
}

// SchemaCheck records in the history how a clone's schema was compared with the primary's.
type SchemaCheck struct {
	Primary string `json:"with" api:"public"`     // node name
	Objects int    `json:"objects"`               // how many of the primary's objects the clone had to have
	Skipped string `json:"skipped" api:"history"` // why the check was skipped; empty if it ran
}

func (c *SchemaCheck) String() string {
	if c.Skipped != "" {
		return fmt.Sprintf("not compared with %s: %s", c.Primary, c.Skipped)
	}
	return fmt.Sprintf("has all %d schemas, tables, indexes and routines of %s", c.Objects, c.Primary)
}
