package quote

import (
	"encoding/base64"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// plainYAML matches the names, paths and addresses that every YAML version reads as a string, also in a list, except
// for yamlKeywords.
var plainYAML = regexp.MustCompile(`^([A-Za-z/][\w./@+-]*|\d+\.\d+\.\d+\.\d+)(:\d+)?$`)

// yamlKeywords are null or a boolean in some YAML version.
var yamlKeywords = regexp.MustCompile(`(?i)^(null|true|false|yes|no|on|off|y|n)$`)

// YAML returns text as a one-line YAML scalar, quoted if necessary, so that a parser reads back the same string.
func YAML(text string) string {
	switch {
	case plainYAML.MatchString(text) && !yamlKeywords.MatchString(text):
		return text
	case !utf8.ValidString(text):
		return "!!binary " + base64.StdEncoding.EncodeToString([]byte(text))
	}
	return strings.ReplaceAll(strconv.Quote(text), `\x7f`, `\u007f`)
}
