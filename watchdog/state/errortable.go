package state

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// place is the thread that an error stands at. MySQL's coordinator and its
// workers are one place, the applier.
type place string

const (
	receiver place = "receiver"
	applier  place = "applier"
	server   place = "server"
)

// The engines, as Observation.Flavor names them. An error of both has neither.
const (
	either  = ""
	mysql   = "mysql"
	mariadb = "mariadb"
)

// Where a line of the error tables comes from.
const (
	observed = true  // the fault was brought about on a real server, and this number read
	listed   = false // from the servers' own lists of errors, and of one kind with those seen
)

// errorRow is one error of a replication thread, and what it means. The first
// that fits counts.
type errorRow struct {
	at     place
	engine string
	errno  int
	// text tells apart the meanings of one number. It is a part of the message that
	// the servers do not translate, and empty where the number says enough.
	text   string
	reason ID
	seen   bool
	when   string // what brings it about, for the manual
}

// errorTable is all that is known, of appliers and receivers.
func errorTable() []errorRow {
	var all []errorRow
	for _, part := range [][]errorRow{rowErrors, definitionErrors, accountErrors, applierErrors, sourceErrors, receiverErrors} {
		all = append(all, part...)
	}
	return all
}

var errorsByNumber = func() map[int][]errorRow {
	by := map[int][]errorRow{}
	for _, r := range errorTable() {
		by[r.errno] = append(by[r.errno], r)
	}
	return by
}()

// Texts of the operating system's errors: wrong ownership imitates missing tables
// and damaged files, and a full disk imitates anything.
var (
	ownershipText = regexp.MustCompile(`(?i)permission denied|must be writable|os error: 81\b|` +
		`(errno|errcode|os errno|error)(:| number| -)? 13\b`)
	resourceText = regexp.MustCompile(`(?i)no space left on device|disk is full|waiting for disk space|waiting for someone to free space|` +
		`(errno|errcode|os errno|error)(:| number| -)? 28\b`)
)

// rowOfError is the line of an error, nil where there is none.
func rowOfError(engine string, at place, errno int, message string) *errorRow {
	for i, r := range errorsByNumber[errno] {
		if r.at == at && (r.engine == either || r.engine == engine) && strings.Contains(message, r.text) {
			return &errorsByNumber[errno][i]
		}
	}
	return nil
}

// recognise gives an error of a replication thread its reason. It goes by the
// number: messages are written in the language that the server is set to.
func recognise(engine string, at place, errno int, message string) ID {
	reason := Unrecognised
	if row := rowOfError(engine, at, errno, message); row != nil {
		reason = row.reason
	}
	if !reason.Is(FileFault) {
		return reason // the message quotes statements, and with them the users' words
	}
	switch {
	case ownershipText.MatchString(message):
		return Ownership
	case resourceText.MatchString(message):
		return Resource
	}
	return reason
}

// namedTable is a table in an error's message, which every language quotes alike.
var namedTable = regexp.MustCompile(`'([^' .]+\.[^' ]+)'`)

// TableInError is the table that an error names, as schema.table; empty for none.
func TableInError(message string) string {
	if m := namedTable.FindStringSubmatch(message); m != nil {
		return m[1]
	}
	return ""
}

// changesRows is how appliers frame the error of a statement that changes rows, as
// opposed to a row event or a definition. No language changes that part.
var changesRows = regexp.MustCompile(`(?is) on query\. Default database: '.*?'\. Query: '\s*(?:/\*.*?\*/\s*)*(?:insert|replace|update|delete|load)\b`)

// IsDMLStatementError says that an applier stands at a statement that changes rows: only such
// ones name temporary tables.
func IsDMLStatementError(message string) bool { return changesRows.MatchString(message) }

// ErrorDoc is what the manual says of an error number.
type ErrorDoc struct {
	Errno       int
	Thread      string // receiver | applier
	Engine      string // empty: both
	Text        string // what the message holds, where the number alone does not tell
	Description string
	Reason      ID
	Observed    bool // brought about on a real server
}

// ErrorDocs are the manual's rows, by number.
func ErrorDocs() []ErrorDoc {
	var out []ErrorDoc
	for _, r := range errorTable() {
		out = append(out, ErrorDoc{r.errno, string(r.at), r.engine, r.text, r.when, r.reason, r.seen})
	}
	slices.SortStableFunc(out, func(a, b ErrorDoc) int {
		return cmp.Or(cmp.Compare(a.Errno, b.Errno), strings.Compare(a.Thread, b.Thread), strings.Compare(a.Engine, b.Engine))
	})
	return out
}
