package undo

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"resilver/watchdog/mysql/rowlog"
)

// json returns an expression for a value of MySQL's JSON. As text, a value would lose its dates, decimals and the kinds of
// its integers, and the server's parser does not promise the nearest DOUBLE. So only the parts without those are text.
func (b *builder) json(raw []byte) string {
	value, err := rowlog.ParseJSON(raw)
	if err != nil {
		b.err = cmp.Or(b.err, refuse(Unsupported, "%v", err))
	}
	return b.jsonExpression(value)
}

func (b *builder) jsonExpression(v rowlog.JSON) string {
	if survivesAsText(v) {
		return "CAST(" + b.utf8(appendJSONText(nil, v)) + " AS JSON)"
	}

	var scalar string
	switch v.Kind {
	case rowlog.JSONObject, rowlog.JSONArray:
		return b.jsonContainer(v)
	case rowlog.JSONSigned, rowlog.JSONDouble:
		scalar = v.Text
	case rowlog.JSONUnsigned:
		scalar = "CAST(" + v.Text + " AS UNSIGNED)"
	case rowlog.JSONDecimal:
		_, fraction, _ := strings.Cut(v.Text, ".")
		scalar = fmt.Sprintf("CAST(%s AS DECIMAL(65, %d))", v.Text, len(fraction))
	case rowlog.JSONDate:
		scalar = "CAST('" + v.Text + "' AS DATE)"
	case rowlog.JSONTime:
		scalar = "CAST('" + v.Text + "' AS TIME(6))"
	case rowlog.JSONDatetime:
		scalar = "CAST('" + v.Text + "' AS DATETIME(6))"
	case rowlog.JSONVarbinary:
		return "JSON_EXTRACT(JSON_ARRAY(" + hexLiteral([]byte(v.Text)) + "), '$[0]')"
	default:
		b.err = cmp.Or(b.err, refuse(Unsupported, "a JSON value contains a BLOB or BIT value, which no SQL expression gives"))
	}
	return "CAST(" + scalar + " AS JSON)"
}

func (b *builder) jsonContainer(v rowlog.JSON) string {
	function := "JSON_ARRAY("
	if v.Kind == rowlog.JSONObject {
		function = "JSON_OBJECT("
	}

	var arguments []string
	for _, member := range v.Members {
		if v.Kind == rowlog.JSONObject {
			arguments = append(arguments, b.utf8([]byte(member.Key)))
		}
		arguments = append(arguments, b.jsonExpression(member))
	}
	return function + strings.Join(arguments, ", ") + ")"
}

// utf8 returns an expression of the character set utf8mb4.
func (b *builder) utf8(text []byte) string {
	if len(text) > maxInlineBytes {
		return "CONVERT(" + b.variable(text) + " USING utf8mb4)"
	}
	literal := textLiteral("utf8mb4", text)
	if literal[0] == 'X' {
		return "_utf8mb4 " + literal
	}
	return literal
}

// survivesAsText reports whether the server parses the value's text to the same types.
func survivesAsText(v rowlog.JSON) bool {
	switch v.Kind {
	case rowlog.JSONLiteral, rowlog.JSONString:
		return true
	case rowlog.JSONSigned:
		_, err := strconv.ParseInt(v.Text, 10, 32)
		return err == nil
	case rowlog.JSONObject, rowlog.JSONArray:
		for _, member := range v.Members {
			if !survivesAsText(member) {
				return false
			}
		}
		return true
	}
	return false
}

func appendJSONText(text []byte, v rowlog.JSON) []byte {
	brackets := "[]"
	switch v.Kind {
	case rowlog.JSONString:
		return appendJSONString(text, v.Text)
	case rowlog.JSONObject:
		brackets = "{}"
	case rowlog.JSONArray:
	default:
		return append(text, v.Text...)
	}

	text = append(text, brackets[0])
	for i, member := range v.Members {
		if i > 0 {
			text = append(text, ", "...)
		}
		if v.Kind == rowlog.JSONObject {
			text = append(appendJSONString(text, member.Key), ": "...)
		}
		text = appendJSONText(text, member)
	}
	return append(text, brackets[1])
}

// appendJSONString keeps all bytes that need no escape. encoding/json would replace those that are not valid UTF-8.
func appendJSONString(text []byte, s string) []byte {
	text = append(text, '"')
	for _, c := range []byte(s) {
		if c < ' ' || c == '"' || c == '\\' {
			text = fmt.Appendf(text, `\u%04x`, c)
		} else {
			text = append(text, c)
		}
	}
	return append(text, '"')
}
