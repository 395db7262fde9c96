package sqleval

import (
	"cmp"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// During evaluation a Value may also be a binary, a tuple, or a *big.Int for an
// integer beyond int64.
type (
	binary string  // compared byte by byte
	tuple  []Value // (a, b)
)

func exported(v Value) Value {
	switch v.(type) {
	case binary, *big.Int:
		return Text(v)
	}
	return v
}

// Text returns a value as the text protocol sends it, and "" for NULL.
func Text(v Value) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case binary:
		return string(v)
	case int64:
		return strconv.FormatInt(v, 10)
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return fmt.Sprint(v)
}

// Int converts a value as CAST(v AS SIGNED) does, and returns 0 for NULL.
func Int(v Value) int64 {
	switch n := number(v).(type) {
	case int64:
		return n
	case *big.Int:
		return int64(unsigned(n))
	}
	return int64(math.Round(float(v)))
}

// True reports whether a value satisfies a WHERE clause.
func True(v Value) bool { return float(v) != 0 }

// Bool returns the value of a condition: 1 or 0.
func Bool(b bool) Value {
	if b {
		return int64(1)
	}
	return int64(0)
}

// number converts a value to an int64, a *big.Int or a float64.
func number(v Value) Value {
	switch v.(type) {
	case int64, float64, *big.Int:
		return v
	}
	return parseNumber(Text(v))
}

// parseNumber reads the number that begins text, which is 0 if there is none.
func parseNumber(text string) Value {
	text = strings.TrimLeft(text, " ")
	sign := min(1, len(text)-len(strings.TrimLeft(text, "+-")))
	text = text[:sign+numberLength(text[sign:])]

	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n
	}
	if n, ok := new(big.Int).SetString(text, 10); ok {
		return n
	}
	if f, err := strconv.ParseFloat(text, 64); err == nil {
		return f
	}
	return int64(0)
}

func float(v Value) float64 {
	switch n := number(v).(type) {
	case int64:
		return float64(n)
	case *big.Int:
		f, _ := n.Float64()
		return f
	case float64:
		return n
	}
	return 0
}

// integer returns nil for a floating-point number.
func integer(v Value) *big.Int {
	switch n := number(v).(type) {
	case int64:
		return big.NewInt(n)
	case *big.Int:
		return n
	}
	return nil
}

func fromInteger(n *big.Int) Value {
	if n.IsInt64() {
		return n.Int64()
	}
	return n
}

func unsigned(v Value) uint64 {
	if n, ok := number(v).(*big.Int); ok {
		return n.Uint64()
	}
	return uint64(Int(v))
}

func fromUnsigned(n uint64) Value { return fromInteger(new(big.Int).SetUint64(n)) }

func isText(v Value) bool {
	_, ok := v.(string)
	return ok || isBinary(v)
}

func isBinary(v Value) bool {
	_, ok := v.(binary)
	return ok
}

// compare orders two values, with NULL first. Text is compared as a number
// unless both are text.
func compare(a, b Value) int {
	switch x := a.(type) {
	case int64:
		if y, ok := b.(int64); ok {
			return cmp.Compare(x, y)
		}
	case string:
		if y, ok := b.(string); ok {
			return compareFolded(x, y)
		}
	}

	switch {
	case a == nil || b == nil:
		return compare(Bool(a != nil), Bool(b != nil))
	case isText(a) && isText(b):
		return strings.Compare(Text(a), Text(b))
	}
	if x, y := integer(a), integer(b); x != nil && y != nil {
		return x.Cmp(y)
	}
	return cmp.Compare(float(a), float(b))
}

// compareKnown is compare for operators, to which NULL is unknown. It also
// compares tuples.
func compareKnown(a, b Value) (order int, known bool) {
	x, isTuple := a.(tuple)
	if !isTuple {
		return compare(a, b), a != nil && b != nil
	}

	y, _ := b.(tuple)
	for i := range min(len(x), len(y)) {
		if order, known := compareKnown(x[i], y[i]); order != 0 || !known {
			return order, known
		}
	}
	return 0, len(x) == len(y)
}

func compareFolded(a, b string) int {
	for i := range min(len(a), len(b)) {
		if x, y := upper(a[i]), upper(b[i]); x != y {
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(len(a), len(b))
}

func upper(c byte) byte {
	if 'a' <= c && c <= 'z' {
		return c - 'a' + 'A'
	}
	return c
}

// groupKey is the same for rows that DISTINCT and GROUP BY take to be equal.
func groupKey(row ...Value) string {
	var key []byte
	for _, v := range row {
		switch v := v.(type) {
		case nil:
			key = append(key, '-')
		case string:
			key = strconv.AppendQuote(key, strings.ToUpper(v))
		default:
			key = strconv.AppendQuote(key, Text(v))
		}
	}
	return string(key)
}

// like matches text against a LIKE pattern, byte by byte.
func like(text, pattern, escape string, fold bool) bool {
	for ; pattern != ""; text, pattern = text[1:], pattern[1:] {
		escaped := len(pattern) > 1 && pattern[:1] == escape
		if escaped {
			pattern = pattern[1:]
		}

		c := pattern[0]
		if c == '%' && !escaped {
			for skip := len(text); skip >= 0; skip-- {
				if like(text[skip:], pattern[1:], escape, fold) {
					return true
				}
			}
			return false
		}

		matches := text != "" && (c == text[0] || c == '_' && !escaped || fold && upper(c) == upper(text[0]))
		if !matches {
			return false
		}
	}
	return text == ""
}
