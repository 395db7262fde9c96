package quote

import (
	"encoding/base64"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// plainYAML is what every version of YAML takes for a text, also in a list: names, paths
// and addresses, with their ports, but for the words below.
var plainYAML = regexp.MustCompile(`^([A-Za-z/][\w./@+-]*|\d+\.\d+\.\d+\.\d+)(:\d+)?$`)

// wordsOfYAML are no texts in some version of YAML.
var wordsOfYAML = regexp.MustCompile(`(?i)^(null|true|false|yes|no|on|off|y|n)$`)

// YAML is a value in one line that YAML reads back as that text.
func YAML(text string) string {
	switch {
	case plainYAML.MatchString(text) && !wordsOfYAML.MatchString(text):
		return text
	case !utf8.ValidString(text):
		return "!!binary " + base64.StdEncoding.EncodeToString([]byte(text))
	}
	return strings.ReplaceAll(strconv.Quote(text), `\x7f`, `\u007f`)
}
