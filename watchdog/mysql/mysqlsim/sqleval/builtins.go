package sqleval

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"hash/crc32"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// builtin is a function or an operator.
type builtin struct {
	minArgs, maxArgs int
	seesNull         bool // otherwise a NULL argument makes the result NULL
	run              func(a []Value) Value
}

const anyNumber = math.MaxInt

func (f builtin) call(name string, args []Value) (Value, error) {
	if len(args) < f.minArgs || len(args) > f.maxArgs {
		return nil, unsupported("%s with %d arguments", name, len(args))
	}
	if !f.seesNull && slices.Contains(args, nil) {
		return nil, nil // NULL
	}
	return f.run(args), nil
}

func strict(args int, run func(a []Value) Value) builtin {
	return builtin{minArgs: args, maxArgs: args, run: run}
}

var builtins = map[string]builtin{
	"=":   comparison(0),
	"<>":  comparison(-1, 1),
	"!=":  comparison(-1, 1),
	"<":   comparison(-1),
	"<=":  comparison(-1, 0),
	">":   comparison(1),
	">=":  comparison(0, 1),
	"<=>": {2, 2, true, func(a []Value) Value { return Bool(compare(a[0], a[1]) == 0) }},
	"not": strict(1, func(a []Value) Value { return Bool(!True(a[0])) }),

	"+":   strict(2, func(a []Value) Value { return add(a[0], a[1]) }),
	"-":   strict(2, func(a []Value) Value { return calculate(a[0], a[1], (*big.Int).Sub, float(a[0])-float(a[1])) }),
	"*":   strict(2, func(a []Value) Value { return calculate(a[0], a[1], (*big.Int).Mul, float(a[0])*float(a[1])) }),
	"/":   division(func(a, b Value) Value { return float(a) / float(b) }),
	"div": division(func(a, b Value) Value { return calculate(a, b, (*big.Int).Quo, math.Trunc(float(a)/float(b))) }),
	"%":   division(remainder),
	"mod": division(remainder),
	"|":   bitwise(func(a, b uint64) uint64 { return a | b }),
	"&":   bitwise(func(a, b uint64) uint64 { return a & b }),
	"^":   bitwise(func(a, b uint64) uint64 { return a ^ b }),
	"<<":  bitwise(func(a, b uint64) uint64 { return a << b }),
	">>":  bitwise(func(a, b uint64) uint64 { return a >> b }),

	"cast as binary":   strict(1, func(a []Value) Value { return binary(Text(a[0])) }),
	"cast as char":     strict(1, func(a []Value) Value { return Text(a[0]) }),
	"cast as double":   strict(1, func(a []Value) Value { return float(a[0]) }),
	"cast as signed":   strict(1, func(a []Value) Value { return Int(a[0]) }),
	"cast as unsigned": strict(1, func(a []Value) Value { return fromUnsigned(unsigned(a[0])) }),

	"coalesce": {1, anyNumber, true, coalesce},
	"ifnull":   {2, 2, true, coalesce},
	"isnull":   {1, 1, true, func(a []Value) Value { return Bool(a[0] == nil) }},
	"greatest": {2, anyNumber, false, func(a []Value) Value { return slices.MaxFunc(a, compare) }},
	"least":    {2, anyNumber, false, func(a []Value) Value { return slices.MinFunc(a, compare) }},

	"char_length":     strict(1, func(a []Value) Value { return int64(utf8.RuneCountInString(Text(a[0]))) }),
	"concat":          {1, anyNumber, false, func(a []Value) Value { return concat("", a) }},
	"concat_ws":       {2, anyNumber, true, func(a []Value) Value { return concat(a[0], a[1:]) }},
	"conv":            strict(3, conv),
	"crc32":           strict(1, func(a []Value) Value { return int64(crc32.ChecksumIEEE([]byte(Text(a[0])))) }),
	"find_in_set":     strict(2, findInSet),
	"hex":             strict(1, hexDigits),
	"json_value":      strict(2, jsonValue),
	"left":            strict(2, left),
	"length":          strict(1, func(a []Value) Value { return int64(len(Text(a[0]))) }),
	"locate":          strict(2, locate),
	"lower":           strict(1, func(a []Value) Value { return strings.ToLower(Text(a[0])) }),
	"quote":           {1, 1, true, quote},
	"regexp_like":     strict(2, regexpLike),
	"replace":         strict(3, func(a []Value) Value { return strings.ReplaceAll(Text(a[0]), Text(a[1]), Text(a[2])) }),
	"sha2":            strict(2, sha2),
	"substring_index": strict(3, substringIndex),
	"trim":            strict(2, func(a []Value) Value { return strings.Trim(Text(a[1]), Text(a[0])) }),
	"upper":           strict(1, func(a []Value) Value { return strings.ToUpper(Text(a[0])) }),

	"convert_tz":     strict(3, convertTZ),
	"from_unixtime":  strict(1, func(a []Value) Value { return time.Unix(Int(a[0]), 0).UTC().Format(time.DateTime) }),
	"now":            {0, 1, false, now},
	"timestampadd":   strict(3, timestampAdd),
	"timestampdiff":  strict(3, timestampDiff),
	"unix_timestamp": {0, 1, false, unixTimestamp},
	"utc_timestamp":  {0, 1, false, now},
}

// comparison returns the operator that is true for the given results of compare.
func comparison(orders ...int) builtin {
	return strict(2, func(a []Value) Value {
		order, known := compareKnown(a[0], a[1])
		if !known {
			return nil
		}
		return Bool(slices.Contains(orders, order))
	})
}

// calculate is exact for two integers, and returns approximate otherwise.
func calculate(a, b Value, exact func(z, x, y *big.Int) *big.Int, approximate float64) Value {
	x, y := integer(a), integer(b)
	if x == nil || y == nil {
		return approximate
	}
	return fromInteger(exact(new(big.Int), x, y))
}

func add(a, b Value) Value { return calculate(a, b, (*big.Int).Add, float(a)+float(b)) }

func remainder(a, b Value) Value {
	return calculate(a, b, (*big.Int).Rem, math.Mod(float(a), float(b)))
}

func division(divide func(a, b Value) Value) builtin {
	return strict(2, func(a []Value) Value {
		if !True(a[1]) {
			return nil
		}
		return divide(a[0], a[1])
	})
}

func bitwise(combine func(a, b uint64) uint64) builtin {
	return strict(2, func(a []Value) Value { return fromUnsigned(combine(unsigned(a[0]), unsigned(a[1]))) })
}

func coalesce(a []Value) Value {
	for _, v := range a {
		if v != nil {
			return v
		}
	}
	return nil
}

func concat(separator Value, parts []Value) Value {
	if separator == nil {
		return nil
	}

	texts := make([]string, 0, len(parts))
	for _, part := range parts {
		if part != nil {
			texts = append(texts, Text(part))
		}
	}
	joined := strings.Join(texts, Text(separator))
	if slices.ContainsFunc(parts, isBinary) {
		return binary(joined)
	}
	return joined
}

func conv(a []Value) Value {
	n, err := strconv.ParseUint(Text(a[0]), int(Int(a[1])), 64)
	base := int(Int(a[2]))
	if err != nil || base < 2 || base > 36 {
		return nil
	}
	return strings.ToUpper(strconv.FormatUint(n, base))
}

func findInSet(a []Value) Value {
	if Text(a[1]) == "" {
		return int64(0)
	}
	members := strings.Split(Text(a[1]), ",")
	return int64(1 + slices.IndexFunc(members, func(member string) bool { return compare(a[0], member) == 0 }))
}

func hexDigits(a []Value) Value {
	if isText(a[0]) {
		return strings.ToUpper(hex.EncodeToString([]byte(Text(a[0]))))
	}
	return strings.ToUpper(strconv.FormatUint(unsigned(a[0]), 16))
}

// jsonValue reads a scalar member of an object. The path is $.name.
func jsonValue(a []Value) Value {
	decoder := json.NewDecoder(strings.NewReader(Text(a[0])))
	decoder.UseNumber()
	var object map[string]any
	if decoder.Decode(&object) != nil {
		return nil
	}

	switch member := object[strings.TrimPrefix(Text(a[1]), "$.")].(type) {
	case string, json.Number:
		return Text(member)
	case bool:
		return Text(Bool(member))
	}
	return nil
}

func left(a []Value) Value {
	text, n := Text(a[0]), max(0, int(Int(a[1])))
	switch {
	case isBinary(a[0]):
		return binary(text[:min(n, len(text))])
	case n >= utf8.RuneCountInString(text):
		return text
	}
	return string([]rune(text)[:n])
}

func locate(a []Value) Value {
	part, text := Text(a[0]), Text(a[1])
	if !slices.ContainsFunc(a, isBinary) {
		part, text = strings.ToUpper(part), strings.ToUpper(text)
	}
	return int64(1 + strings.Index(text, part))
}

func quote(a []Value) Value {
	if a[0] == nil {
		return "NULL"
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`, "\x00", `\0`, "\x1a", `\Z`).Replace(Text(a[0])) + "'"
}

var patterns cache[*regexp.Regexp]

func regexpLike(a []Value) Value {
	pattern, err := patterns.load("(?i)"+Text(a[1]), regexp.Compile)
	if err != nil {
		return nil
	}
	return Bool(pattern.MatchString(Text(a[0])))
}

func sha2(a []Value) Value {
	if Int(a[1]) != 256 {
		return nil
	}
	sum := sha256.Sum256([]byte(Text(a[0])))
	return hex.EncodeToString(sum[:])
}

func substringIndex(a []Value) Value {
	separator, n := Text(a[1]), int(Int(a[2]))
	parts := strings.Split(Text(a[0]), separator)
	if n < 0 {
		return strings.Join(parts[max(0, len(parts)+n):], separator)
	}
	return strings.Join(parts[:min(n, len(parts))], separator)
}
