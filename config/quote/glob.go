package quote

import "strings"

var wild = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`)

// Glob is a pattern of file names that only this name, or path, matches: path.Match.
func Glob(name string) string { return wild.Replace(name) }
