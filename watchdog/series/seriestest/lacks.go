// Package seriestest checks SQL against the table in package series, and helps tests and the lab to use the syntax
// of the installed server. Of this module it imports only watchdog/series.
package seriestest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"resilver/watchdog/series"
)

var (
	comment         = regexp.MustCompile(`(?s)/\*.*?\*/`)
	quoted          = regexp.MustCompile(`'(?:[^'\\]|\\.|'')*'|"(?:[^"\\]|\\.)*"|` + "`[^`]*`")
	table           = regexp.MustCompile(`(?i)\b(information_schema|performance_schema|mysql|sys)\.([a-z_]+)`)
	aliasPattern    = regexp.MustCompile(`(?i)\b(?:AS|WITH RECURSIVE)\s+([a-z_0-9]+)(?:\s*\(([a-z_0-9, ]+)\))?`)
	nextCTE         = regexp.MustCompile(`\),\s*([a-z_0-9]+) AS \(`)
	word            = regexp.MustCompile(`[A-Za-z_][A-Za-z0-9_$]*`)
	leadingKeywords = regexp.MustCompile(`^[\s(]*([A-Z][A-Z_]*(?: [A-Z][A-Z_]*)*)`)
)

// statements is the set of statements that any series knows.
var statements = func() map[string]bool {
	out := map[string]bool{}
	for _, flavor := range series.Flavors {
		for _, version := range series.Versions(flavor) {
			for _, s := range series.WordsOfKind(flavor, version, series.Statement) {
				out[strings.ToUpper(s)] = true
			}
		}
	}
	return out
}()

// StatementKind returns the leading keywords that identify a statement, such as "SHOW GLOBAL VARIABLES", or "" if text does not
// begin with a known one.
func StatementKind(text string) string {
	m := leadingKeywords.FindStringSubmatch(strings.Join(strings.Fields(text), " "))
	if m == nil {
		return ""
	}
	for words := strings.Fields(m[1]); len(words) > 0; words = words[:len(words)-1] {
		if h := strings.Join(words, " "); statements[h] {
			return h
		}
	}
	return ""
}

// Aliases returns the aliases and common table expressions that a statement defines.
func Aliases(text string) []string {
	var out []string
	for _, m := range aliasPattern.FindAllStringSubmatch(text, -1) {
		out = append(out, word.FindAllString(strings.ToLower(m[1]+" "+m[2]), -1)...)
	}
	for _, m := range nextCTE.FindAllStringSubmatch(text, -1) {
		out = append(out, m[1])
	}
	return out
}

// UnknownWords returns the words in an SQL statement or fragment that a server version does not support according to
// words.txt. It ignores comments, quoted strings and the aliases that the SQL defines. It also ignores ignoredNames,
// which must be in lower case.
func UnknownWords(flavor string, version int, text string, ignoredNames ...string) []string {
	if isPrivilegeList(flavor, version, text) {
		return nil
	}

	text = quoted.ReplaceAllString(comment.ReplaceAllString(text, " "), " ")
	ignoredNames = append(Aliases(text), ignoredNames...)
	kinds := []string{series.Syntax, series.Function, series.Variable, series.Privilege}

	var out []string
	tables := table.FindAllString(text, -1)
	for _, m := range tables {
		kinds = append(kinds, strings.ToLower(m))
		if len(series.WordsOfKind(flavor, version, strings.ToLower(m))) == 0 {
			out = append(out, m)
		}
	}
	if len(tables) == 0 { // a fragment, whose tables are named elsewhere
		kinds = append(kinds, series.Tables()...)
	}

	if h := StatementKind(text); h != "" {
		if !series.Has(flavor, version, series.Statement, h) {
			out = append(out, h)
		}
		text = strings.Replace(strings.Join(strings.Fields(text), " "), h, " ", 1)
	}

	for _, w := range word.FindAllString(table.ReplaceAllString(text, " "), -1) {
		known := len(w) == 1 || slices.Contains(ignoredNames, strings.ToLower(w)) ||
			slices.ContainsFunc(kinds, func(kind string) bool { return series.Has(flavor, version, kind, w) })
		if !known && !slices.Contains(out, w) {
			out = append(out, w)
		}
	}
	return out
}

// NewerWords returns the words in an SQL statement that are too new for a MySQL version: a later release series
// introduced them. Words are looked up in words.txt, which lists the SQL that resilver uses. Unlisted words are
// ignored, because tests use more SQL than resilver does.
func NewerWords(version int, text string) []string {
	text = " " + strings.Join(word.FindAllString(strings.ToLower(quoted.ReplaceAllString(comment.ReplaceAllString(text, " "), " ")), -1), " ") + " "
	return slices.DeleteFunc(slices.Clone(newerWordsBySeries()[version/100]), func(w string) bool { return !strings.Contains(text, " "+w+" ") })
}

// newerWordsBySeries maps each MySQL series, such as 800, to the words that were introduced after it.
var newerWordsBySeries = sync.OnceValue(func() map[int][]string {
	out, versions := map[int][]string{}, series.Versions("mysql")
	for _, kind := range []string{series.Statement, series.Privilege, series.Variable, series.Syntax, series.Function} {
		for _, w := range series.WordsOfKind("mysql", slices.Max(versions), kind) {
			for of := slices.Min(versions) / 100; !series.Has("mysql", of*100, kind, w); of++ {
				out[of] = append(out[of], w)
			}
		}
	}
	return out
})

// SupportsTags reports whether a server version supports tagged GTIDs.
func SupportsTags(flavor string, version int) bool {
	return series.Has(flavor, version, series.Privilege, "TRANSACTION_GTID_TAG")
}

// ResetLogsStatement returns the statement that resets a server version's binary logs and GTIDs.
func ResetLogsStatement(flavor string, version int) string {
	return series.FirstSupported(flavor, version, "RESET BINARY LOGS AND GTIDS", "RESET MASTER")
}

// ParseVersion parses a version such as "9.7.4-2" as 90704. It returns 0 for anything else.
func ParseVersion(version string) int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return 0
	}
	return major*10000 + minor*100 + patch
}

// isPrivilegeList reports whether text is a comma-separated list of privileges that the server version supports, such
// as "SELECT, REPLICATION CLIENT".
func isPrivilegeList(flavor string, version int, text string) bool {
	for privilege := range strings.SplitSeq(text, ", ") {
		if !series.Has(flavor, version, series.Privilege, privilege) {
			return false
		}
	}
	return true
}
