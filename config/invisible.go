package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// Text pasted from a browser or a chat often carries invisible characters. They never make
// a file invalid on their own, because a node may already be running with that file. They
// are reported in place of the errors that they cause, and otherwise as warnings.

const invisibleFix = "delete it, or replace it with a normal space"

var invisibleNames = map[rune]string{
	'\u00a0': "non-breaking space",
	'\u00ad': "soft hyphen",
	'\u200b': "zero-width space",
	'\u200c': "zero-width non-joiner",
	'\u200d': "zero-width joiner",
	'\u200e': "left-to-right mark",
	'\u200f': "right-to-left mark",
	'\u202f': "narrow non-breaking space",
	'\u2060': "word joiner",
	'\u3000': "ideographic space",
	'\ufeff': "byte order mark",
}

// isInvisible reports whether r is a character that an operator cannot see, or would take for a plain space. Spaces,
// tabs and line breaks do not count.
func isInvisible(r rune) bool {
	if strings.ContainsRune(" \t\r\n", r) {
		return false
	}
	return unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

func firstInvisible(text string) (rune, bool) {
	for _, r := range text {
		if isInvisible(r) {
			return r, true
		}
	}
	return 0, false
}

func stripInvisible(text string) string {
	return strings.TrimSpace(strings.Join(strings.FieldsFunc(text, isInvisible), ""))
}

func describeInvisible(r rune) string {
	text := fmt.Sprintf("invisible character %U", r)
	if name, known := invisibleNames[r]; known {
		text += " (" + name + ")"
	}
	return text
}

// lines returns the lines of the file. It drops a leading byte order mark, which is valid YAML and does not count as a
// column.
func (o origin) lines() []string {
	return strings.Split(strings.TrimPrefix(string(o.text), "\ufeff"), "\n")
}

// invisibleProblem returns the problem that reports the invisible character r, in the configuration key at path or in
// its value.
func (o origin) invisibleProblem(path string, r rune, at position) Problem {
	return Problem{File: o.file, Line: at.line, Column: at.column, Path: stripInvisible(path), Message: describeInvisible(r), Hint: invisibleFix}
}

// invisibleInTree returns a problem for the first invisible character of each key and value below the YAML node n. path
// is the key path of n, and lines are the lines of the file.
func (o origin) invisibleInTree(n *yaml.Node, path string, lines []string) Problems {
	if r, found := firstInvisible(n.Value); found {
		return Problems{o.invisibleProblem(path, r, positionOfRune(r, n, lines))}
	}

	var found Problems
	for i, child := range n.Content {
		if len(found) >= maxInvisible {
			break
		}

		childPath := fmt.Sprintf("%s[%d]", path, i)
		if n.Kind == yaml.MappingNode {
			key := n.Content[i-i%2]
			childPath = joinKeyPath(path, key.Value)
		}
		found = append(found, o.invisibleInTree(child, childPath, lines)...)
	}
	return found
}

// positionOfRune returns where the character r first occurs in the YAML scalar n, as a line and column of the file. The
// scalar may span several lines. For a double-quoted scalar it returns the scalar's start, because r may be written
// there as an escape sequence.
func positionOfRune(r rune, n *yaml.Node, lines []string) position {
	start := position{n.Line, n.Column}
	if n.Style&yaml.DoubleQuotedStyle != 0 {
		return start
	}

	for line := n.Line; line <= len(lines); line++ {
		for i, other := range []rune(lines[line-1]) {
			if other == r && (line > n.Line || i+1 >= n.Column) {
				return position{line, i + 1}
			}
		}
	}
	return start
}

var (
	lineComment = regexp.MustCompile(`(^|[ \t])#.*`)
	lineKey     = regexp.MustCompile(`^([\w.]+):`)
)

// invisibleInText returns a problem for the first invisible character of each line of the file. It is used if a syntax
// error leaves no YAML tree to search. The problem's path is therefore only the key as that line spells it, without its
// section.
func (o origin) invisibleInText() Problems {
	if !utf8.Valid(o.text) {
		return nil // in UTF-16, every other byte would look like a control character
	}

	var found Problems
	for i, line := range o.lines() {
		if len(found) >= maxInvisible {
			break
		}

		r, has := firstInvisible(line)
		if !has {
			continue
		}

		// Only control characters are invalid in comments.
		before, _, _ := strings.Cut(line, string(r))
		if lineComment.MatchString(before) && !unicode.IsControl(r) {
			continue
		}

		key := ""
		if match := lineKey.FindStringSubmatch(stripInvisible(line)); match != nil {
			key = match[1]
		}
		at := position{i + 1, utf8.RuneCountInString(before) + 1}
		found = append(found, o.invisibleProblem(key, r, at))
	}
	return found
}

// blameInvisible replaces misleading problems with their real cause, an invisible character such as a zero-width space.
// For example, such a character in the node's name would show up as a certificate mismatch. o.invisible lists the
// file's invisible characters, as problems. That list is returned if it shares a configuration key with the parameter
// problems. Otherwise problems is returned unchanged.
func (o origin) blameInvisible(problems Problems) Problems {
	for _, character := range o.invisible {
		samePath := func(p Problem) bool { return stripInvisible(p.Path) == character.Path }
		if slices.ContainsFunc(problems, samePath) {
			return o.invisible
		}
	}
	return problems
}
