// Package series lists the supported release series of MySQL and MariaDB, and how that support was verified.
// words.txt records which of the keywords, variables and options that resilver uses exist in each series. It
// imports no other package of this module.
package series

import (
	"fmt"
	"slices"
)

// The flavours.
const (
	mysql   = "mysql"
	mariadb = "mariadb"
)

// Flavors lists the supported server flavours.
var Flavors = []string{mysql, mariadb}

var names = map[string]string{mysql: "MySQL", mariadb: "MariaDB"}

type seriesInfo struct {
	flavor      string
	first, last int
	tested      bool // the automated tests run on it
}

// supported lists the supported version ranges in ascending order per flavour. Versions are numbers: 8.0.37 is 80037.
// Anything after a flavour's last range is not known yet.
var supported = []seriesInfo{
	{mysql, 80037, 80099, false},
	{mysql, 80400, 80499, false},
	{mysql, 90000, 90699, false},
	{mysql, 90700, 90799, true},
	{mariadb, 100600, 101099, false},
	{mariadb, 101100, 101199, true},
	{mariadb, 110000, 110799, false},
	{mariadb, 110800, 110899, true},
	{mariadb, 120000, 120399, false},
}

// Versions returns the lowest and the highest version number of each supported range of MySQL or MariaDB versions, in
// ascending order. The number of version 8.0.37 is 80037.
func Versions(flavor string) []int {
	var out []int
	for _, s := range supported {
		if s.flavor == flavor {
			out = append(out, s.first, s.last)
		}
	}
	return out
}

// Supported reports whether a version belongs to a known, supported series.
func Supported(flavor string, version int) bool {
	return slices.ContainsFunc(supported, func(s seriesInfo) bool { return s.flavor == flavor && version >= s.first && version <= s.last })
}

// SupportOf reports whether resilver's automated tests run on the release series of a server version, such as 80037 for
// 8.0.37. A version that is newer than all known series is treated like the newest of them, and treatedAs is then that
// series, such as 907 for 9.7. For any other version, treatedAs is 0.
func SupportOf(flavor string, version int) (tested bool, treatedAs int) {
	for _, s := range supported {
		if s.flavor == flavor && version >= s.first && version <= s.last {
			return s.tested, 0
		}
	}
	if newest := slices.Max(append(Versions(flavor), 0)); version > newest {
		return false, newest / 100
	}
	return false, 0 // it is not supported
}

// Engine returns a flavour's display name, such as "MariaDB".
func Engine(flavor string) string { return names[flavor] }

// Name returns the display name of a version's series, such as "MySQL 8.0".
func Name(flavor string, version int) string {
	return fmt.Sprintf("%s %s", names[flavor], Format(version/100))
}

// Of returns the release series of a version text: 1011 for "10.11.18-MariaDB". It is 0 if the text is no version.
func Of(version string) int {
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil {
		return 0
	}
	return major*100 + minor
}

// Format formats a release series for display: 907 becomes "9.7".
func Format(series int) string { return fmt.Sprintf("%d.%d", series/100, series%100) }

// UnsupportedReason returns why a version cannot be used, or "" if it can.
func UnsupportedReason(flavor string, version int) string {
	versions := Versions(flavor)
	switch {
	case len(versions) == 0:
		return fmt.Sprintf("unknown server type %q", flavor)
	case flavor == mysql && version >= 80000 && version < 80037:
		return "before MySQL 8.0.37, CLONE requires the same patch release on donor and recipient: upgrade this server to the latest 8.0"
	case flavor == mysql && version >= 80100 && version < 80400:
		return "8.1 to 8.3 are no longer maintained: upgrade this server to 8.4"
	case version < slices.Min(versions):
		return fmt.Sprintf("the oldest supported version is %s", Name(flavor, slices.Min(versions)))
	}
	return ""
}

// mySQLLongTermSeries are the series that an upgrade of MySQL's data may not skip.
var mySQLLongTermSeries = []int{800, 804, 907}

// CanOpen reports whether a server of one release series, such as 1108, can use the data of another, if necessary after
// it has upgraded that. No server can use the data of a later series.
func CanOpen(flavor string, server, data int) bool {
	skips := func(between int) bool { return data < between && between < server }
	return data != 0 && data <= server && (flavor != mysql || !slices.ContainsFunc(mySQLLongTermSeries, skips))
}
