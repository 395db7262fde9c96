package state

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// threadKind says where an error occurred. The receiver is the I/O thread. The applier is the SQL thread,
// including MySQL's coordinator and workers.
type threadKind string

const (
	receiver threadKind = "receiver"
	applier  threadKind = "applier"
	server   threadKind = "server"
)

// The values of [Observation.Flavor]. anyEngine marks an error that both engines have.
const (
	anyEngine = ""
	mysql     = "mysql"
	mariadb   = "mariadb"
)

// errorRow maps a replication error to a condition. The first matching row wins.
type errorRow struct {
	thread threadKind
	engine string
	errno  int
	// text distinguishes errors that share a number. It is an untranslated part of the message, or empty if the
	// number is enough.
	text   string
	reason ID
	// reproduced is true if the error was provoked on a real server. The other rows come from the servers' error
	// lists and resemble reproduced ones.
	reproduced  bool
	description string // the cause, for the manual
}

// errorTable returns all known replication errors in matching order.
func errorTable() []errorRow {
	return slices.Concat(rowErrors, definitionErrors, accountErrors, applierErrors, sourceErrors, receiverErrors)
}

var errorsByNumber = func() map[int][]errorRow {
	index := map[int][]errorRow{}
	for _, r := range errorTable() {
		index[r.errno] = append(index[r.errno], r)
	}
	return index
}()

// Operating system errors inside a message. Wrong file ownership looks like a missing table or a corrupt
// file, and a full disk can look like any error.
var (
	ownershipText = regexp.MustCompile(`(?i)permission denied|must be writable|os error: 81\b|` +
		`(errno|errcode|os errno|error)(:| number| -)? 13\b`)
	resourceText = regexp.MustCompile(`(?i)no space left on device|disk is full|waiting for disk space|waiting for someone to free space|` +
		`(errno|errcode|os errno|error)(:| number| -)? 28\b`)
)

// lookupError returns the first entry in the table of known replication errors that matches this error, or nil.
func lookupError(engine string, thread threadKind, errno int, message string) *errorRow {
	for i, row := range errorsByNumber[errno] {
		engineMatches := row.engine == anyEngine || row.engine == engine
		if row.thread == thread && engineMatches && strings.Contains(message, row.text) {
			return &errorsByNumber[errno][i]
		}
	}
	return nil
}

// classifyError returns the condition for a replication error. It relies on the error number, because servers
// localise their messages.
func classifyError(engine string, thread threadKind, errno int, message string) ID {
	reason := Unrecognised
	if row := lookupError(engine, thread, errno, message); row != nil {
		reason = row.reason
	}
	if !reason.Is(FileFault) {
		return reason // the message may quote user data that looks like an operating system error
	}

	switch {
	case ownershipText.MatchString(message):
		return Ownership
	case resourceText.MatchString(message):
		return Resource
	}
	return reason
}

// namedTable matches 'schema.table', which is quoted the same way in every message language.
var namedTable = regexp.MustCompile(`'([^' .]+\.[^' ]+)'`)

// TableInError returns the schema.table that an error message names, or "".
func TableInError(message string) string {
	if m := namedTable.FindStringSubmatch(message); m != nil {
		return m[1]
	}
	return ""
}

// dmlErrorText matches the untranslated text around the error of a DML statement, as opposed to a row event
// or DDL.
var dmlErrorText = regexp.MustCompile(`(?is) on query\. Default database: '.*?'\. Query: '\s*(?:/\*.*?\*/\s*)*(?:insert|replace|update|delete|load)\b`)

// IsDMLStatementError reports whether an error message of the SQL thread quotes a failed INSERT, REPLACE, UPDATE,
// DELETE or LOAD statement. Only such an error can be due to a missing temporary table.
func IsDMLStatementError(message string) bool { return dmlErrorText.MatchString(message) }

// ErrorDoc is the manual's entry for a replication error.
type ErrorDoc struct {
	Errno       int
	Thread      string // receiver | applier
	Engine      string // empty: both
	Text        string // part of the message, if the number is ambiguous
	Description string
	Reason      ID
	Observed    bool // reproduced on a real server
}

// ErrorDocs describes every known replication error for the reference tables of the manual, sorted by error number.
func ErrorDocs() []ErrorDoc {
	var entries []ErrorDoc
	for _, row := range errorTable() {
		entries = append(entries, ErrorDoc{
			Errno:       row.errno,
			Thread:      string(row.thread),
			Engine:      row.engine,
			Text:        row.text,
			Description: row.description,
			Reason:      row.reason,
			Observed:    row.reproduced,
		})
	}

	slices.SortStableFunc(entries, func(a, b ErrorDoc) int {
		return cmp.Or(
			cmp.Compare(a.Errno, b.Errno),
			strings.Compare(a.Thread, b.Thread),
			strings.Compare(a.Engine, b.Engine),
		)
	})
	return entries
}

// IsResourceError reports whether an applier's error comes from a lack of disk space, memory or files.
func IsResourceError(errno int, message string) bool {
	return classifyError(anyEngine, applier, errno, message).spec().class == ClassResource
}
