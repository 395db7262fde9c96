package quote

import "strings"

var globEscaper = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`)

// Glob returns a path.Match pattern that matches only this name or path.
func Glob(name string) string { return globEscaper.Replace(name) }
