package quote

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// UnitArgument is an argument of an Exec line in a unit of systemd's, which may be any
// text without a zero byte: systemd.syntax(7), and COMMAND LINES in systemd.service(5).
func UnitArgument(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	var b strings.Builder
	for i, r := range text {
		_, size := utf8.DecodeRuneInString(text[i:])
		switch {
		case r == '%' || r == '$':
			b.WriteString(string(r) + string(r))
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case r != utf8.RuneError && unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			for _, c := range []byte(text[i : i+size]) {
				fmt.Fprintf(&b, `\x%02x`, c)
			}
		}
	}
	return `"` + b.String() + `"`
}

// UnitProgram is the program of an Exec line, which may stand behind its + or -. An error
// says why systemd starts none of that name. No variable is put in there.
func UnitProgram(path string) (string, error) {
	if err := sayable(path); err != nil {
		return "", err
	}
	if strings.ContainsFunc(path, unicode.IsControl) || strings.ContainsAny(path, `"'\`) {
		return "", fmt.Errorf("systemd cannot run a binary whose path contains a quote, backslash or control character: %q", path)
	}
	return strings.NewReplacer("%", "%%", " ", `\x20`).Replace(path), nil
}

// UnitPath is a path in a list of them, as of RequiresMountsFor= and ReadWritePaths=. An
// error says why systemd can name no such path there.
func UnitPath(path string) (string, error) {
	if err := sayable(path); err != nil || plainWord.MatchString(path) {
		return path, err
	}
	return `"` + strings.NewReplacer("%", "%%", `"`, `\"`, `\`, `\\`).Replace(path) + `"`, nil
}

// UnitLine is an absolute path that has its line for itself, as of ConditionPathExists=,
// where quotes are a part of it. An error says why systemd can name no such path there.
func UnitLine(path string) (string, error) {
	if err := sayable(path); err != nil {
		return "", err
	}
	if strings.TrimSpace(path) != path || strings.HasSuffix(path, `\`) {
		return "", fmt.Errorf("systemd does not support a path with surrounding spaces or a trailing backslash: %q", path)
	}
	return strings.ReplaceAll(path, "%", "%%"), nil
}

// sayable refuses what ends a line of a unit, or keeps systemd from reading it.
func sayable(path string) error {
	switch {
	case strings.ContainsAny(path, "\n\r\x00"):
		return fmt.Errorf("systemd does not support a path that contains a line break: %q", path)
	case !utf8.ValidString(path) || strings.ContainsFunc(path, func(r rune) bool { return unicode.Is(unicode.Noncharacter_Code_Point, r) }):
		return fmt.Errorf("systemd does not support a path that is not UTF-8: %q", path)
	case path == "":
		return errors.New("systemd does not support an empty path")
	}
	return nil
}
