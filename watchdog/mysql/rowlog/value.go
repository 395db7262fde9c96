package rowlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// ErrNoKey means that the value of a column is of a kind that the log has in a form of its own,
// as JSON: it makes no key here.
var ErrNoKey = errors.New("values of this type cannot be compared")

// Text is the value of a column as a model.Key has it: numbers and times as text, and
// the bytes of strings in hexadecimal digits. A NULL is nil; there is false where the image
// does not have the column.
func (i *Image) Text(column int, unsigned bool) (text *string, there bool, err error) {
	raw, there := i.columnValue(column)
	if !there || raw == nil {
		return nil, there, nil
	}
	s, err := i.Table.Columns[column].text(raw, unsigned)
	return &s, true, err
}

func (c Column) text(raw []byte, unsigned bool) (string, error) {
	switch c.kind {
	case kindTiny, kindShort, kindInt24, kindLong, kindLongLong:
		b := make([]byte, 8)
		copy(b, raw)
		n := binary.LittleEndian.Uint64(b)
		if unsigned {
			return strconv.FormatUint(n, 10), nil
		}
		shift := 64 - 8*len(raw)
		return strconv.FormatInt(int64(n<<shift)>>shift, 10), nil //nolint:gosec // the sign is the first bit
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
		b := make([]byte, 8)
		copy(b, raw)
		return strconv.FormatUint(binary.LittleEndian.Uint64(b), 10), nil
	case kindBit:
		return strconv.FormatUint(bigEndian(raw), 10), nil
	case kindVarchar, kindVarString, kindString, kindBlob, kindGeometry, kindVector:
		return fmt.Sprintf("0x%X", raw), nil
	case kindDate, kindNewDate:
		n := uint32(raw[0]) | uint32(raw[1])<<8 | uint32(raw[2])<<16
		return fmt.Sprintf("%04d-%02d-%02d", n>>9, n>>5&15, n&31), nil
	case kindTimestamp2:
		seconds := int64(bigEndian(raw[:4]))
		if seconds == 0 {
			return "0000-00-00 00:00:00" + fraction(bigEndian(raw[4:]), c.meta), nil
		}
		return time.Unix(seconds, 0).UTC().Format(time.DateTime) + fraction(bigEndian(raw[4:]), c.meta), nil
	case kindDatetime2:
		n := bigEndian(raw[:5]) - 1<<39
		date, clock := n>>17, n&(1<<17-1)
		month := date >> 5
		return fmt.Sprintf("%04d-%02d-%02d %02d:%02d:%02d", month/13, month%13, date&31, clock>>12, clock>>6&63, clock&63) + fraction(bigEndian(raw[5:]), c.meta), nil
	case kindTime2:
		return timeText(raw, c.meta), nil
	}
	return "", ErrNoKey
}

func bigEndian(b []byte) (n uint64) {
	for _, c := range b {
		n = n<<8 | uint64(c)
	}
	return n
}

func floatText(f float64) string {
	return strings.Replace(strconv.FormatFloat(f, 'e', -1, 64), "e+", "e", 1)
}

// fraction is what digits there are behind the seconds: two in each byte.
func fraction(n uint64, digits uint16) string {
	if digits == 0 {
		return ""
	}
	stored := int(digits+1) / 2 * 2
	return "." + fmt.Sprintf("%0*d", stored, n)[:digits]
}

// timeText: one number with seconds and fraction, less than zero where the time is.
func timeText(raw []byte, digits uint16) string {
	n := int64(bigEndian(raw)) - 1<<(8*len(raw)-1) //nolint:gosec // at most six bytes
	sign := ""
	if n < 0 {
		sign, n = "-", -n
	}
	behind := 8 * (len(raw) - 3)
	clock := n >> behind
	return fmt.Sprintf("%s%02d:%02d:%02d", sign, clock>>12&1023, clock>>6&63, clock&63) + fraction(uint64(n&(1<<behind-1)), digits) //nolint:gosec // not below zero
}

// digitBytes are how many bytes so many digits of a decimal take, up to nine.
var digitBytes = []int{0, 1, 1, 2, 2, 3, 3, 4, 4, 4}

func decimalSize(precision, scale int) int {
	whole := precision - scale
	return whole/9*4 + digitBytes[max(0, whole%9)] + scale/9*4 + digitBytes[scale%9]
}

// decimalText: groups of nine digits, the odd ones outside; the first bit is turned over,
// and of a number below zero all others too.
func decimalText(raw []byte, precision, scale int) string {
	b := append([]byte(nil), raw...)
	below := b[0]&0x80 == 0
	b[0] ^= 0x80
	if below {
		for i := range b {
			b[i] = ^b[i]
		}
	}
	var out strings.Builder
	group := func(digits int) {
		if digits > 0 {
			size := digitBytes[digits]
			fmt.Fprintf(&out, "%0*d", digits, bigEndian(b[:size]))
			b = b[size:]
		}
	}
	whole := precision - scale
	group(whole % 9)
	for range whole / 9 {
		group(9)
	}
	text := strings.TrimLeft(out.String(), "0")
	if text == "" {
		text = "0"
	}
	if scale > 0 {
		out.Reset()
		for range scale / 9 {
			group(9)
		}
		group(scale % 9)
		text += "." + out.String()
	}
	if below {
		text = "-" + text
	}
	return text
}
