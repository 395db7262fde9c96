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
	comment = regexp.MustCompile(`(?s)/\*.*?\*/`)
	quoted  = regexp.MustCompile(`'(?:[^'\\]|\\.|'')*'|"(?:[^"\\]|\\.)*"|` + "`[^`]*`")
	table   = regexp.MustCompile(`(?i)\b(information_schema|performance_schema|mysql|sys)\.([a-z_]+)`)
	named   = regexp.MustCompile(`(?i)\b(?:AS|WITH RECURSIVE)\s+([a-z_0-9]+)(?:\s*\(([a-z_0-9, ]+)\))?`)
	nextCTE = regexp.MustCompile(`\),\s*([a-z_0-9]+) AS \(`)
	word    = regexp.MustCompile(`[A-Za-z_][A-Za-z0-9_$]*`)
	head    = regexp.MustCompile(`^[\s(]*([A-Z][A-Z_]*(?: [A-Z][A-Z_]*)*)`)
)

// statements are those that any series knows.
var statements = func() map[string]bool {
	out := map[string]bool{}
	for _, flavor := range series.Flavors {
		for _, version := range series.Versions(flavor) {
			for _, s := range series.Keywords(flavor, version, series.Statement) {
				out[strings.ToUpper(s)] = true
			}
		}
	}
	return out
}()

// Head is what kind of statement a text is, such as SHOW GLOBAL VARIABLES; empty where
// it does not begin like one.
func Head(text string) string {
	m := head.FindStringSubmatch(strings.Join(strings.Fields(text), " "))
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

// Names are those that a text gives itself: columns and tables after AS.
func Names(text string) []string {
	var out []string
	for _, m := range named.FindAllStringSubmatch(text, -1) {
		out = append(out, word.FindAllString(strings.ToLower(m[1]+" "+m[2]), -1)...)
	}
	for _, m := range nextCTE.FindAllStringSubmatch(text, -1) {
		out = append(out, m[1])
	}
	return out
}

// Lacks are the words of a statement, or of a part of one, that the servers of a
// version do not know by the table. Values in quotes are nobody's words; names are
// known without it.
func Lacks(flavor string, version int, text string, names ...string) []string {
	if rights(flavor, version, text) {
		return nil
	}
	text = quoted.ReplaceAllString(comment.ReplaceAllString(text, " "), " ")
	names = append(Names(text), names...)
	kinds := []string{series.Syntax, series.Function, series.Variable, series.Privilege}
	var out []string
	tables := table.FindAllString(text, -1)
	for _, m := range tables {
		kinds = append(kinds, strings.ToLower(m))
		if len(series.Keywords(flavor, version, strings.ToLower(m))) == 0 {
			out = append(out, m)
		}
	}
	if len(tables) == 0 { // a part of a statement: the other part names them
		kinds = append(kinds, series.Tables()...)
	}
	if h := Head(text); h != "" {
		if !series.Has(flavor, version, series.Statement, h) {
			out = append(out, h)
		}
		text = strings.Replace(strings.Join(strings.Fields(text), " "), h, " ", 1)
	}
	for _, w := range word.FindAllString(table.ReplaceAllString(text, " "), -1) {
		known := len(w) == 1 || slices.Contains(names, strings.ToLower(w)) ||
			slices.ContainsFunc(kinds, func(kind string) bool { return series.Has(flavor, version, kind, w) })
		if !known && !slices.Contains(out, w) {
			out = append(out, w)
		}
	}
	return out
}

// Newer are the words of a statement that a later MySQL knows by the table, and that of
// this version does not. What the table has of none is let pass: tests say more than the
// product does.
func Newer(version int, text string) []string {
	text = " " + strings.Join(word.FindAllString(strings.ToLower(quoted.ReplaceAllString(comment.ReplaceAllString(text, " "), " ")), -1), " ") + " "
	return slices.DeleteFunc(slices.Clone(later()[version/100]), func(w string) bool { return !strings.Contains(text, " "+w+" ") })
}

// later has for each series of MySQL, as 800, the words that came after it.
var later = sync.OnceValue(func() map[int][]string {
	out, versions := map[int][]string{}, series.Versions("mysql")
	for _, kind := range []string{series.Statement, series.Privilege, series.Variable, series.Syntax, series.Function} {
		for _, w := range series.Keywords("mysql", slices.Max(versions), kind) {
			for of := slices.Min(versions) / 100; !series.Has("mysql", of*100, kind, w); of++ {
				out[of] = append(out[of], w)
			}
		}
	}
	return out
})

// Tags says that the GTIDs of a server can have tags.
func Tags(flavor string, version int) bool {
	return series.Has(flavor, version, series.Privilege, "TRANSACTION_GTID_TAG")
}

// ResetLogs is the statement by which a server forgets its binary logs and its GTIDs.
func ResetLogs(flavor string, version int) string {
	return series.FirstSupported(flavor, version, "RESET BINARY LOGS AND GTIDS", "RESET MASTER")
}

// Number reads a version such as 9.7.4-2 as 90704; 0 where it is none.
func Number(version string) int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return 0
	}
	return major*10000 + minor*100 + patch
}

// rights says that a text is a list of privileges, which may be of several words.
func rights(flavor string, version int, text string) bool {
	for right := range strings.SplitSeq(text, ", ") {
		if !series.Has(flavor, version, series.Privilege, right) {
			return false
		}
	}
	return true
}
