package modeltest

import (
	"encoding/hex"
	"fmt"
	"strings"

	"resilver/watchdog/gtidset"
)

// UUID returns a valid server_uuid for a name of up to 16 bytes. The UUIDs sort as their names do.
func UUID(name string) string {
	var id [16]byte
	copy(id[:], name)
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// NameOf returns the name from which [UUID] made the given server_uuid.
func NameOf(uuid string) string {
	name, _ := hex.DecodeString(strings.ReplaceAll(uuid, "-", ""))
	return strings.TrimRight(string(name), "\x00")
}

// GTIDs turns a text such as "db1:1-5,db2:7" into a MySQL set, by replacing each name with its [UUID].
func GTIDs(named string) string {
	var elements []string
	for element := range gtidset.Elements(named) {
		name, intervals, _ := strings.Cut(element, ":")
		elements = append(elements, UUID(name)+":"+intervals)
	}
	return strings.Join(elements, ",")
}

// Position returns the GTID position, 0-1-n, of a MariaDB server that has written n transactions.
func Position(n int) string { return fmt.Sprint("0-1-", n) }

// Set parses a GTID set. It panics on malformed input, as do Subtract and Union.
func Set(text string) gtidset.Set {
	set, err := gtidset.Parse(text)
	if err != nil {
		panic(err)
	}
	return set
}

// Subtract returns the GTIDs of a that are not in b.
func Subtract(a, b string) string { return Set(a).Subtract(Set(b)).String() }

// Union returns the GTIDs that are in a or b.
func Union(a, b string) string { return Set(a).Union(Set(b)).String() }
