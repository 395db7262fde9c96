package config

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Size is a number of bytes.
type Size int64

// sizeUnits are the accepted suffixes. Longer ones come first, so that they match first.
var sizeUnits = []struct {
	name  string
	bytes float64
}{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1},
	// As in my.cnf, a single letter in either case is a power of 1024.
	{"T", 1 << 40}, {"G", 1 << 30}, {"M", 1 << 20}, {"K", 1 << 10},
	{"t", 1 << 40}, {"g", 1 << 30}, {"m", 1 << 20}, {"k", 1 << 10},
}

var errSize = errors.New("not a valid size")

// ParseSize reads a size such as 100M, 10GiB, 1.5GB or 4096. Empty is 0.
func ParseSize(text string) (Size, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, nil
	}

	number, factor := text, 1.0
	for _, u := range sizeUnits {
		if n, ok := strings.CutSuffix(text, u.name); ok {
			number, factor = strings.TrimSpace(n), u.bytes
			break
		}
	}

	f, err := strconv.ParseFloat(number, 64)
	if err != nil || strings.ContainsAny(number, "eExXpPnN_") {
		return 0, errSize
	}
	if f < 0 {
		return 0, errors.New("a size cannot be negative")
	}
	if f*factor >= math.MaxInt64 {
		return 0, errors.New("the size is too large")
	}
	return Size(f * factor), nil
}

// String formats the size with the largest binary unit that divides it.
func (s Size) String() string {
	for _, u := range sizeUnits[:4] {
		if b := int64(u.bytes); s != 0 && int64(s)%b == 0 {
			return fmt.Sprintf("%d%s", int64(s)/b, u.name)
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// Space is an amount of disk space, either as a percentage of the file system or in bytes.
type Space struct {
	Percent float64
	Bytes   Size
}

// ParseSpace parses a percentage such as 5%, or a size.
func ParseSpace(text string) (Space, error) {
	if n, ok := strings.CutSuffix(strings.TrimSpace(text), "%"); ok {
		f, err := strconv.ParseFloat(strings.TrimSpace(n), 64)
		if err != nil || !(f >= 0 && f < 100) {
			return Space{}, errors.New("the percentage must be at least 0% and below 100%")
		}
		return Space{Percent: f}, nil
	}
	s, err := ParseSize(text)
	if err != nil {
		return Space{}, errors.New("not a valid percentage or size")
	}
	return Space{Bytes: s}, nil
}

// Of returns s as a number of bytes. If s is a percentage, it is taken of total, the size of the file system in bytes.
func (s Space) Of(total int64) int64 {
	return int64(s.Bytes) + int64(float64(total)*s.Percent/100)
}

func (s Space) String() string {
	if s.Percent != 0 {
		return strconv.FormatFloat(s.Percent, 'g', -1, 64) + "%"
	}
	return s.Bytes.String()
}
