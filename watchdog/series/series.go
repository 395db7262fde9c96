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

// Flavors are all of them.
var Flavors = []string{mysql, mariadb}

var names = map[string]string{mysql: "MySQL", mariadb: "MariaDB"}

// SupportLevel is how it is known that a series works.
type SupportLevel int

// In the order of trust.
const (
	Tested   SupportLevel = iota // the tests run on it
	Reviewed                     // its manuals were read, and earlier releases have healed it
	// Unverified was read about, too, and at most tried by hand: a node's own drill must
	// show that a copy works before its data are touched.
	Unverified
)

type seriesInfo struct {
	flavor      string
	first, last int
	how         SupportLevel
}

// supported are the series that are let in, in their order; first and last are versions,
// 8.0.37 is 80037. After the last of a flavour come those that are not known yet.
var supported = []seriesInfo{
	{mysql, 80037, 80099, Unverified},
	{mysql, 80400, 80499, Reviewed},
	{mysql, 90000, 90699, Reviewed},
	{mysql, 90700, 90799, Tested},
	{mariadb, 100600, 101099, Reviewed},
	{mariadb, 101100, 101199, Tested},
	{mariadb, 110000, 110799, Reviewed},
	{mariadb, 110800, 110899, Tested},
	{mariadb, 120000, 120399, Reviewed},
}

// Versions has the first and the last version of each supported range of a flavour, in
// their order.
func Versions(flavor string) []int {
	var out []int
	for _, s := range supported {
		if s.flavor == flavor {
			out = append(out, s.first, s.last)
		}
	}
	return out
}

// Supported says that a version is of a series that is known.
func Supported(flavor string, version int) bool {
	return slices.ContainsFunc(supported, func(s seriesInfo) bool { return s.flavor == flavor && version >= s.first && version <= s.last })
}

// SupportOf is how a version is known, and what it is taken for where it is newer than all
// known series: 9.7 is 907, 0 where it is none.
func SupportOf(flavor string, version int) (how SupportLevel, takenFor int) {
	for _, s := range supported {
		if s.flavor == flavor && version >= s.first && version <= s.last {
			return s.how, 0
		}
	}
	if newest := slices.Max(append(Versions(flavor), 0)); version > newest {
		return Reviewed, newest / 100
	}
	return Unverified, 0 // it is not supported
}

// Engine is what people call a flavour.
func Engine(flavor string) string { return names[flavor] }

// Name is what people call a series, such as MySQL 8.0.
func Name(flavor string, version int) string {
	return fmt.Sprintf("%s %s", names[flavor], Number(version/100))
}

// Number writes 907 as 9.7.
func Number(series int) string { return fmt.Sprintf("%d.%d", series/100, series%100) }

// UnsupportedReason is why a version is not supported; empty where it is.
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
