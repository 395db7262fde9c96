package sqleval

import (
	"strings"
	"time"
)

var intervalUnits = map[string]time.Duration{
	"microsecond": time.Microsecond,
	"second":      time.Second,
	"minute":      time.Minute,
	"hour":        time.Hour,
	"day":         24 * time.Hour,
}

func parseTime(v Value) (time.Time, bool) {
	t, err := time.Parse(time.DateTime, Text(v))
	return t, err == nil
}

func formatTime(t time.Time) Value { return t.Format(time.DateTime + ".999999") }

func now(a []Value) Value {
	layout := time.DateTime
	if len(a) > 0 && Int(a[0]) > 0 {
		layout += "." + strings.Repeat("0", min(6, int(Int(a[0]))))
	}
	return time.Now().UTC().Format(layout)
}

func unixTimestamp(a []Value) Value {
	if len(a) == 0 {
		return time.Now().Unix()
	}
	t, ok := parseTime(a[0])
	if !ok {
		return nil
	}
	return t.Unix()
}

func timestampAdd(a []Value) Value {
	unit := intervalUnits[Text(a[0])]
	t, ok := parseTime(a[2])
	if !ok || unit == 0 {
		return nil
	}
	return formatTime(t.Add(time.Duration(Int(a[1])) * unit))
}

func timestampDiff(a []Value) Value {
	unit := intervalUnits[Text(a[0])]
	from, fromOK := parseTime(a[1])
	to, toOK := parseTime(a[2])
	if !fromOK || !toOK || unit == 0 {
		return nil
	}
	return int64(to.Sub(from) / unit)
}

// convertTZ returns NULL for a named zone, as a server without time zone tables does.
func convertTZ(a []Value) Value {
	t, ok := parseTime(a[0])
	from, fromOK := zoneOffset(Text(a[1]))
	to, toOK := zoneOffset(Text(a[2]))
	if !ok || !fromOK || !toOK {
		return nil
	}
	return formatTime(t.Add(to - from))
}

func zoneOffset(zone string) (time.Duration, bool) {
	if strings.EqualFold(zone, "SYSTEM") {
		return 0, true
	}
	t, err := time.Parse("-07:00", zone)
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second, err == nil
}
