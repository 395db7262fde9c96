package rowlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ErrNoKey means that a column's type, such as JSON, has a binary encoding that cannot be turned into a key value.
var ErrNoKey = errors.New("values of this type cannot be compared")

// Text returns a column's value as resilver encodes primary key values (model.Key): numbers and times as text, and
// strings in hex. The result text is nil for NULL. ok is false if the row image lacks the column.
func (i *Image) Text(column int, unsigned bool) (text *string, ok bool, err error) {
	raw, ok := i.columnValue(column)
	if !ok || raw == nil {
		return nil, ok, nil
	}
	s, err := i.Table.Columns[column].text(raw, unsigned)
	return &s, true, err
}

// text decodes a value from a row image: numbers and times as text, and strings in hex. It returns ErrNoKey for a type
// that it cannot decode, such as JSON.
func (c Column) text(raw []byte, unsigned bool) (string, error) {
	switch c.kind {
	case kindTiny, kindShort, kindInt24, kindLong, kindLongLong:
		return integerText(raw, unsigned), nil
	case kindYear:
		if raw[0] == 0 {
			return "0", nil
		}
		return strconv.Itoa(1900 + int(raw[0])), nil
	case kindFloat:
		return floatText(float64(math.Float32frombits(binary.LittleEndian.Uint32(raw)))), nil
	case kindDouble:
		return floatText(math.Float64frombits(binary.LittleEndian.Uint64(raw))), nil
	case kindDecimal:
		return decimalText(raw, int(c.meta>>8), int(c.meta&0xff)), nil
	case kindEnum, kindSet:
		return strconv.FormatUint(littleEndian(raw), 10), nil
	case kindBit:
		return strconv.FormatUint(bigEndian(raw), 10), nil
	case kindVarchar, kindVarString, kindString, kindBlob, kindGeometry, kindVector:
		return fmt.Sprintf("0x%X", raw), nil
	case kindDate, kindNewDate:
		n := littleEndian(raw)
		return fmt.Sprintf("%04d-%02d-%02d", n>>9, n>>5&15, n&31), nil
	case kindTimestamp2:
		return timestampText(raw, c.meta), nil
	case kindDatetime2:
		return datetimeText(raw, c.meta), nil
	case kindTime2:
		return timeText(raw, c.meta), nil
	}
	return "", ErrNoKey
}

func integerText(raw []byte, unsigned bool) string {
	n := littleEndian(raw)
	if unsigned {
		return strconv.FormatUint(n, 10)
	}
	shift := 64 - 8*len(raw)
	return strconv.FormatInt(int64(n<<shift)>>shift, 10) //nolint:gosec // extends the sign
}

// timestampText formats a TIMESTAMP value in UTC.
func timestampText(raw []byte, digits uint16) string {
	seconds := int64(bigEndian(raw[:4]))
	text := "0000-00-00 00:00:00"
	if bigEndian(raw) != 0 { // MariaDB can store a fraction of the first second
		text = time.Unix(seconds, 0).UTC().Format(time.DateTime)
	}
	return text + fractionalSecondsText(bigEndian(raw[4:]), digits)
}

// datetimeText formats a DATETIME value. Its first 40 bits are a sign bit, year*13+month, day, hour, minute and second.
func datetimeText(raw []byte, digits uint16) string {
	n := bigEndian(raw[:5]) - 1<<39
	date, clock := n>>17, n&(1<<17-1)
	yearMonth := date >> 5

	text := fmt.Sprintf("%04d-%02d-%02d %02d:%02d:%02d", yearMonth/13, yearMonth%13, date&31, clock>>12, clock>>6&63, clock&63)
	return text + fractionalSecondsText(bigEndian(raw[5:]), digits)
}

func bigEndian(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

// floatText formats f in the shortest exact exponent notation, without a plus sign in the exponent.
func floatText(f float64) string {
	return strings.Replace(strconv.FormatFloat(f, 'e', -1, 64), "e+", "e", 1)
}

// fractionalSecondsText formats stored fractional seconds as a dot and the given number of digits, or as "" for zero
// digits. n is stored with two digits per byte, so an odd precision has one extra digit, which is cut off.
func fractionalSecondsText(n uint64, digits uint16) string {
	if digits == 0 {
		return ""
	}
	stored := int(digits+1) / 2 * 2
	return "." + fmt.Sprintf("%0*d", stored, n)[:digits]
}

// timeText formats a TIME value, which is one signed integer: three bytes of hour, minute and second, and the fraction.
func timeText(raw []byte, digits uint16) string {
	n := int64(bigEndian(raw)) - 1<<(8*len(raw)-1) //nolint:gosec // at most six bytes
	sign := ""
	if n < 0 {
		sign, n = "-", -n
	}

	fractionBits := 8 * (len(raw) - 3)
	clock := n >> fractionBits
	text := fmt.Sprintf("%s%02d:%02d:%02d", sign, clock>>12&1023, clock>>6&63, clock&63)
	return text + fractionalSecondsText(uint64(n&(1<<fractionBits-1)), digits) //nolint:gosec // not negative
}

// digitBytes is the storage size of a group of up to nine decimal digits.
var digitBytes = []int{0, 1, 1, 2, 2, 3, 3, 4, 4, 4}

// decimalSize returns the number of bytes that a DECIMAL(precision, scale) value takes in a row image.
func decimalSize(precision, scale int) int {
	whole := precision - scale
	return whole/9*4 + digitBytes[max(0, whole%9)] + scale/9*4 + digitBytes[scale%9]
}

// decimalText formats a DECIMAL value. It is stored in groups of nine digits, with the leftover digits at both ends. The
// first bit is inverted, and for a negative number all other bits too.
func decimalText(raw []byte, precision, scale int) string {
	b := slices.Clone(raw)
	negative := b[0]&0x80 == 0
	b[0] ^= 0x80
	if negative {
		for i := range b {
			b[i] = ^b[i]
		}
	}

	readGroup := func(digits int) string {
		if digits <= 0 {
			return ""
		}
		size := digitBytes[digits]
		group := fmt.Sprintf("%0*d", digits, bigEndian(b[:size]))
		b = b[size:]
		return group
	}

	integerDigits := precision - scale
	text := readGroup(integerDigits % 9)
	for range integerDigits / 9 {
		text += readGroup(9)
	}
	text = cmp.Or(strings.TrimLeft(text, "0"), "0")

	if scale > 0 {
		text += "."
		for range scale / 9 {
			text += readGroup(9)
		}
		text += readGroup(scale % 9)
	}

	if negative {
		return "-" + text
	}
	return text
}
