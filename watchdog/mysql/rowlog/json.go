package rowlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
)

// JSONKind is the type of a value in MySQL's JSON, which has more types than JSON's text.
type JSONKind int

// The kinds. JSONOther is a value of any further SQL type, such as BIT or BLOB.
const (
	JSONObject JSONKind = iota
	JSONArray
	JSONLiteral // null, true or false
	JSONString
	JSONSigned
	JSONUnsigned
	JSONDouble
	JSONDecimal
	JSONDate
	JSONTime
	JSONDatetime
	JSONVarbinary
	JSONOther
)

// JSON is a value of one of MySQL's JSON columns.
type JSON struct {
	Kind JSONKind
	// Text is a scalar's value: the bytes of a string, or a number or time as text.
	Text string
	// Members are the values in an object or array. Key is the name under which an object has this value.
	Members []JSON
	Key     string
}

// Type codes of MySQL's binary JSON (sql-common/json_binary.h).
const (
	jsonSmallObject = iota
	jsonLargeObject
	jsonSmallArray
	jsonLargeArray
	jsonLiteral
	jsonInt16
	jsonUint16
	jsonInt32
	jsonUint32
	jsonInt64
	jsonUint64
	jsonDouble
	jsonString
	jsonOpaque = 15
)

// maxJSONDepth is above the server's limit of 100.
const maxJSONDepth = 128

var errInvalidJSON = errors.New("a JSON value is invalid")

// ParseJSON decodes the value of a JSON column. The server reads an empty one as null.
func ParseJSON(raw []byte) (JSON, error) {
	if len(raw) == 0 {
		return JSON{Kind: JSONLiteral, Text: "null"}, nil
	}
	return parseJSONValue(raw[0], raw[1:], 0)
}

// parseJSONValue decodes the value of the given type with which data begins.
func parseJSONValue(code byte, data []byte, depth int) (value JSON, err error) {
	c := &cursor{rest: data}
	switch code {
	case jsonSmallObject, jsonLargeObject, jsonSmallArray, jsonLargeArray:
		return parseJSONContainer(code, data, depth)
	case jsonLiteral:
		value = JSON{Kind: JSONLiteral, Text: map[byte]string{0: "null", 1: "true", 2: "false"}[c.byte()]}
	case jsonInt16, jsonInt32, jsonInt64:
		value = JSON{Kind: JSONSigned, Text: integerText(c.take(2<<((code-jsonInt16)/2)), false)}
	case jsonUint16, jsonUint32, jsonUint64:
		value = JSON{Kind: JSONUnsigned, Text: integerText(c.take(2<<((code-jsonUint16)/2)), true)}
	case jsonDouble:
		value = JSON{Kind: JSONDouble, Text: floatText(math.Float64frombits(littleEndian(c.take(8))))}
	case jsonString:
		value = JSON{Kind: JSONString, Text: string(c.takeCounted())}
	case jsonOpaque:
		kind := c.byte()
		value = parseJSONOpaque(kind, c.takeCounted())
	default:
		return value, errInvalidJSON
	}

	if c.overrun || value.Kind == JSONLiteral && value.Text == "" {
		return value, errInvalidJSON
	}
	return value, nil
}

// takeCounted consumes bytes that follow their number, which has seven bits in each byte.
func (c *cursor) takeCounted() []byte {
	length, size := binary.Uvarint(c.rest)
	if size <= 0 || length > MaxEventSize {
		c.overrun = true
		return nil
	}
	c.take(size)
	return c.take(int(length))
}

// parseJSONContainer decodes an object or array: the count, the size, an entry for each key, and one for each value. An
// entry has the offset of its value, or the value itself if that fits.
func parseJSONContainer(code byte, data []byte, depth int) (JSON, error) {
	width := 2 << (code & 1)
	c := &cursor{rest: data}
	number := func() int { return int(littleEndian(c.take(width))) }

	count := number()
	number() // the size
	if count > len(data) || depth > maxJSONDepth {
		return JSON{}, errInvalidJSON
	}
	container := JSON{Kind: JSONArray, Members: make([]JSON, count)}

	if code <= jsonLargeObject {
		container.Kind = JSONObject
		for i := range count {
			offset, length := number(), int(littleEndian(c.take(2)))
			if offset+length > len(data) {
				return JSON{}, errInvalidJSON
			}
			container.Members[i].Key = string(data[offset : offset+length])
		}
	}

	for i := range count {
		memberCode, entry := c.byte(), c.take(width)
		isInline := jsonLiteral <= memberCode && (memberCode <= jsonUint16 || memberCode <= jsonUint32 && width == 4)
		if !isInline {
			offset := int(littleEndian(entry))
			if offset == 0 || offset > len(data) {
				return JSON{}, errInvalidJSON
			}
			entry = data[offset:]
		}

		member, err := parseJSONValue(memberCode, entry, depth+1)
		if err != nil || c.overrun {
			return JSON{}, errInvalidJSON
		}
		member.Key = container.Members[i].Key
		container.Members[i] = member
	}
	return container, nil
}

// parseJSONOpaque decodes a value that has kept its SQL type.
func parseJSONOpaque(kind byte, data []byte) JSON {
	switch {
	case kind == kindVarchar:
		return JSON{Kind: JSONVarbinary, Text: string(data)}
	case kind == kindDecimal && len(data) > 2:
		column := Column{kind: kindDecimal, meta: binary.BigEndian.Uint16(data)}
		if precision, scale := int(data[0]), int(data[1]); column.hasValidMetadata() && len(data)-2 == decimalSize(precision, scale) {
			return JSON{Kind: JSONDecimal, Text: decimalText(data[2:], precision, scale)}
		}
	case len(data) == 8 && (kind == kindDate || kind == kindTime || kind == kindDatetime || kind == kindTimestamp):
		return parseJSONTemporal(kind, int64(littleEndian(data))) //nolint:gosec // it is signed
	}
	return JSON{Kind: JSONOther, Text: strconv.Itoa(int(kind))}
}

// parseJSONTemporal decodes a packed time: the fields of a DATETIME or TIME, and 24 bits of microseconds.
func parseJSONTemporal(kind byte, packed int64) JSON {
	sign := ""
	if packed < 0 {
		sign, packed = "-", -packed
	}
	n, fraction := packed>>24, fmt.Sprintf(".%06d", packed&(1<<24-1))
	if kind == kindTime {
		return JSON{Kind: JSONTime, Text: fmt.Sprintf("%s%02d:%02d:%02d%s", sign, n>>12&1023, n>>6&63, n&63, fraction)}
	}

	text := datetimeText(binary.BigEndian.AppendUint64(nil, uint64(n)+1<<39)[3:], 0) //nolint:gosec // not negative
	if kind == kindDate {
		return JSON{Kind: JSONDate, Text: text[:len("2006-01-02")]}
	}
	return JSON{Kind: JSONDatetime, Text: text + fraction}
}
