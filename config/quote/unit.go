package quote

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// UnitArgument quotes an argument for an Exec line of a systemd unit. text may contain anything but a zero byte; see
// systemd.syntax(7), and COMMAND LINES in systemd.service(5).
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

// UnitProgram escapes the path of the executable for an Exec line of a systemd unit. The result is also valid after a +
// or - prefix. A $ is left as it is, because systemd expands no variables in this path. It fails for a path that
// systemd cannot run.
func UnitProgram(path string) (string, error) {
	if err := checkUnitPath(path); err != nil {
		return "", err
	}
	if strings.ContainsFunc(path, unicode.IsControl) || strings.ContainsAny(path, `"'\`) {
		return "", fmt.Errorf("systemd cannot run a binary whose path contains a quote, backslash or control character: %q", path)
	}
	return strings.NewReplacer("%", "%%", " ", `\x20`).Replace(path), nil
}

// UnitPath quotes a path for a list such as RequiresMountsFor= or ReadWritePaths=. It fails for a path that systemd
// cannot represent.
func UnitPath(path string) (string, error) {
	if err := checkUnitPath(path); err != nil || plainWord.MatchString(path) {
		return path, err
	}
	return `"` + strings.NewReplacer("%", "%%", `"`, `\"`, `\`, `\\`).Replace(path) + `"`, nil
}

// UnitLine escapes an absolute path for a setting that takes the whole line and no quotes, such as
// ConditionPathExists=. It fails for a path that systemd cannot represent.
func UnitLine(path string) (string, error) {
	if err := checkUnitPath(path); err != nil {
		return "", err
	}
	if strings.TrimSpace(path) != path || strings.HasSuffix(path, `\`) {
		return "", fmt.Errorf("systemd does not support a path with surrounding spaces or a trailing backslash: %q", path)
	}
	return strings.ReplaceAll(path, "%", "%%"), nil
}

// checkUnitPath rejects a path that would end a unit file's line, or make systemd ignore it.
func checkUnitPath(path string) error {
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
